//! Who is calling, what they may do, and the record of what they did.

pub(crate) mod audit;
pub(crate) mod authentication;
pub(crate) mod authorization;
pub(crate) mod fields;
