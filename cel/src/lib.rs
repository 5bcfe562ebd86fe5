//! The Common Expression Language (CEL) as Kubernetes uses it. Everything is synchronous and does no I/O.
//!
//! An [`Environment`] declares variables and compiles text into a [`Program`]: it parses, checks types, estimates the
//! cost and resolves every name. A program evaluates to a [`Value`], which borrows from the objects that it reads and
//! from an [`Arena`]. Length, depth, CPU time and memory are all bounded: see [`limits`].

mod arena;
mod ast;
pub mod authorizer;
mod checker;
mod constants;
mod cost;
pub mod device;
mod environment;
mod error;
mod estimate;
mod evaluator;
mod function;
pub mod library;
pub mod limits;
mod parser;
mod program;
mod source;
mod standard;
mod time;
mod typed;
mod types;
mod value;

pub use arena::Arena;
pub use environment::Environment;
pub use error::{CompileError, Error, ErrorKind};
pub use function::{Estimate, Implementation, Library, Operand, Overload, Prepared, traversal_cost};
pub use program::{Outcome, Program};
pub use time::Timestamp;
pub use types::{Field, ListKind, ObjectType, RESERVED, Schema, Shape, Type, escape};
pub use value::{Activation, AnyEq, Context, List, Map, Opaque, Value};

#[cfg(test)]
mod tests;
