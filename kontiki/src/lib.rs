//! The `kontiki` binary: the command line, and `kontiki install`.
//!
//! Every other command lives in a crate in a directory beside this one's sources. They return their output, or pass it to a
//! callback, and this crate prints it.

// The crate is linked only if it is named.
use kontiki_allocator as _;

mod cli;
mod install;
mod profile;
#[cfg(test)]
mod released_formats;

pub use cli::main;
