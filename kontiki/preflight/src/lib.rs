//! Checks of the machine, shared by `up`, `install` and `doctor`. They change nothing, and every problem names its fix.

mod checks;
mod clock;
mod disk;
mod findings;
mod firewalls;
mod host;
mod kernel;
mod modules;
mod plan;
mod ports;
mod restic;
mod system;

pub use checks::{check, free_port, load_modules, machine};
pub use findings::{Finding, Findings, Level};
pub use plan::Plan;
pub use ports::{Port, master_ports, node_ports};
