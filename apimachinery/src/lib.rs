//! What all Kubernetes objects share, whatever their kind: schema tables, values, codecs, selectors and scalar types.
//!
//! Reading order: [`schema`] (what types exist), [`value`] (a value of such a type), [`object`] (a value with its
//! envelope), [`view`] (its fields, by type), [`codec`] (its wire formats), [`stored`] (its storage format). Everything is synchronous and does no I/O.
//! The rules of each kind are in the `api` crate, so that changing one rebuilds no client of the API.

pub mod back_off;
pub mod cidr;
pub mod clock;
pub mod codec;
pub mod collect;
pub mod cron;
pub mod duration;
pub mod env;
pub mod facts;
pub mod int_or_string;
pub mod meta;
mod model;
pub mod names;
pub mod object;
pub mod percent;
pub mod pod_resources;
pub mod quantity;
pub mod selector;
pub mod size;
pub mod stored;
pub mod structural;
pub mod text;
pub mod time;
pub mod validation;
pub mod view;

pub use model::{schema, value};
pub use object::Object;
pub use value::{Map, Node, Struct};
