//! The global allocator of every program that links this crate.
//!
//! The allocator's entry points are compiled in the crate that declares it. This one can be optimised while the command line is
//! not, and no library waits for jemalloc's build.

/// A master allocates for every request, and its versions of the key space live long: the system's allocator took a sixth of the
/// store's CPU time.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
