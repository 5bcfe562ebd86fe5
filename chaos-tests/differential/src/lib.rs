//! Sends generated requests to Kontiki and to kube-apiserver, and compares what they allow, store and reveal.
//!
//! Reading order: `case`, `generate`, `execute`, `compare`, `peer`. The README says how to run it, and what to do with a finding.
//! [`histories`] does the same for the controllers.

mod case;
mod catalog;
mod compare;
mod confinement;
mod error;
mod execute;
mod finding;
mod generate;
pub mod histories;
mod http;
mod normalize;
mod peer;
mod recording;
mod report;
mod roles;
mod server;
mod shrink;
mod start;
mod users;
mod world;

pub use confinement::confine;
pub use error::Error;
pub use generate::fresh_seed;
pub use peer::{compare, rerun};
pub use recording::{record, replay};
pub use report::Report;
