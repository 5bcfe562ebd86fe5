//! What every command needs from the machine: durable files, names and addresses, processes, signals and systemd.

pub mod clock_offset;
pub mod config_file;
pub mod files;
pub mod flags;
pub mod machine;
pub mod memory;
pub mod networks;
pub mod process;
pub mod release;
pub mod runtime;
pub mod shutdown;
pub mod systemd;
pub mod text;
