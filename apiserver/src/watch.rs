//! Changes of a resource, as they happen: made once, shared by everyone who looks.
//!
//! [`hub`] turns the store's rows into events, [`audience`] tells them to those whom they concern, [`frame`] turns them into bytes, [`source`] hands them to caches
//! inside this process. [`quorum`] ends the watches of clients when this master can no longer learn of changes.

pub(crate) mod audience;
pub(crate) mod frame;
pub(crate) mod hub;
pub(crate) mod hubs;
pub(crate) mod quorum;
pub(crate) mod source;
