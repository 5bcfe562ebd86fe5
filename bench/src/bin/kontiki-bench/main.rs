//! All benchmarks in one program, which is linked once. The name that it is started under selects one of them.

mod api;
mod backups;
mod cluster;
mod images;
mod ingress;
mod network;
mod node;
mod rules;
mod store;
mod volumes;

use std::{ffi::OsStr, path::PathBuf};

fn main() -> anyhow::Result<()> {
    let started_as = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    match started_as.file_name().and_then(OsStr::to_str) {
        Some("kontiki-bench-api") => api::main(),
        Some("kontiki-bench-backups") => backups::main(),
        Some("kontiki-bench-cluster") => cluster::main(),
        Some("kontiki-bench-images") => images::main(),
        Some("kontiki-bench-ingress") => ingress::main(),
        Some("kontiki-bench-network") => network::main(),
        Some("kontiki-bench-node") => node::main(),
        Some("kontiki-bench-rules") => rules::main(),
        Some("kontiki-bench-soak") => bench::soak::main(),
        Some("kontiki-bench-volumes") => volumes::main(),
        _ => store::main(),
    }
}
