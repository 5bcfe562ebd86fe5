//! How this program was compiled.

/// Whether it is the barely optimised build of `make up` and the tests. Only their profile gives this crate debug assertions.
pub(crate) const IS_QUICK: bool = cfg!(debug_assertions);
