//! The served resources, and their objects in the store.

pub(crate) mod allocator;
pub(crate) mod memory;
pub(crate) mod random;
pub(crate) mod resource;
pub(crate) mod storage;
pub(crate) mod swept_map;
pub(crate) mod timeline;
