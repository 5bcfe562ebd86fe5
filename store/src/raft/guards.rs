//! Guards against faults of openraft 0.10.0-alpha.37 that 0.10.2 corrects (docs/decisions/0040).
//!
//! Each can go when openraft is upgraded. Their tests show the fault on openraft alone where they can, and so fail once it is gone.

pub(crate) mod failed_transfer;
pub(crate) mod log_reversion;
pub(crate) mod snapshot_install;
