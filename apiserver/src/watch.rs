//! The watch cache: each event is built once and shared by all watchers.
//!
//! [`hub`] turns store changes into events, [`audience`] filters them by selector, [`frame`] encodes them, and
//! [`source`] feeds in-process caches. [`quorum`] ends client watches when this master loses the quorum.

pub(crate) mod audience;
pub(crate) mod frame;
pub(crate) mod hub;
pub(crate) mod hubs;
pub(crate) mod quorum;
mod ring_space;
pub(crate) mod source;
