//! Runs the tests of the scripts that record the benchmarks and write their pages.

use std::{path::Path, process::Command};

use test_cluster::command::succeed;

#[test]
fn the_report_passes_its_tests() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("report/tests.py");
    succeed(Command::new("python3").arg("-B").arg(tests));
}
