//! What release 0.2.0 and earlier ones need: their Rust items, and the forms in which they keep and exchange data.

pub(crate) mod acme_status;
