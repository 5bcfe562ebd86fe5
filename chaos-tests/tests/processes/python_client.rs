//! The Python client `kubernetes`, with the generated kubeconfig.

use std::{path::Path, process::Command};

use chaos_tests::{Cluster, command::run};

use crate::streaming;

/// Where `tools/bootstrap test` lays Python with the package.
pub(crate) const PYTHON: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tools/python/bin/python");
/// What it runs.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/client.py");

pub(crate) fn the_python_client_is_served_like_kubectl(cluster: &Cluster) {
    assert!(Path::new(PYTHON).exists(), "{PYTHON} is missing: run tools/bootstrap test");
    streaming::start_pods(cluster);
    let home = cluster.dir().join("home");
    let mut python = Command::new(PYTHON);
    python.arg(SCRIPT).env("KUBECONFIG", cluster.dir().join("kubeconfig")).env("HOME", home);
    let said = run(&mut python);
    assert!(said.success, "{}", said.all());
    eprint!("{}", said.out);
}
