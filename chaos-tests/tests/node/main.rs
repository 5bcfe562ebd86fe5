//! Node behaviour as seen through kubectl: one table of cases that runs on Kontiki and on the real kubelet.
//!
//! README.md in this directory describes the table and the variables that choose cases and cluster.

mod runner;
mod table;
#[cfg(target_arch = "x86_64")]
mod world;

use std::{
    env,
    path::{Path, PathBuf},
};

use test_cluster::{Cluster, offline, stock::Stock};

use crate::{
    runner::{Kind, Runner},
    table::Case,
};

/// A case with a wrong expectation. It also makes the node unpack both images before any other case's deadline runs.
const PLANTED: &str = r#"
- name: planted
  about: The runner reports a wrong expectation.
  run: |
    pod planted-pod <<'E'
    restartPolicy: Never
    initContainers: [{name: i, image: "debian:12", command: ["true"]}]
    containers: [{name: c, image: "busybox:1", command: [echo, right]}]
    E
    output planted-pod 180
  expect: wrong
"#;

/// This directory.
fn directory() -> PathBuf {
    let package = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&package).join("tests/node")
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

#[test]
fn the_node_passes_every_case() {
    let all = table::load(&directory().join("cases"));
    let cases = table::select(all, variable("KONTIKI_CASES").as_deref(), variable("KONTIKI_CASES_SLOW").is_some());
    assert!(!cases.is_empty(), "no case matches KONTIKI_CASES");
    with_cluster(&["busybox", "debian"], |runner, origin| match origin {
        Origin::Started => check_new_cluster(runner, &cases),
        Origin::Given => check(runner, &cases),
    });
}

/// Where a test's cluster comes from.
enum Origin {
    Started,
    Given,
}

/// Runs `test` on the cluster that the variables choose. A new Kontiki cluster gets these images of `tools/test-images`.
fn with_cluster(images: &[&str], test: impl FnOnce(&Runner, Origin)) {
    let program = variable("KONTIKI_CASES_PROGRAM").unwrap_or_else(|| env!("CARGO_BIN_EXE_kontiki-under-test").into());
    let program = std::path::absolute(program).expect("a working directory");
    match variable("KONTIKI_CASES_ON").as_deref() {
        None | Some("kontiki") => {
            offline::close_network();
            let cluster = Cluster::up(&program, &["--masters", "1", "--workers", "1"]);
            images.iter().for_each(|name| offline::add_image(&cluster, name));
            test(&Runner::new(Kind::Kontiki, &cluster.dir().join("kubeconfig"), &program), Origin::Started);
        }
        Some("stock") => {
            let stock = Stock::up();
            test(&Runner::new(Kind::Stock, &stock.dir().join("kubeconfig"), &program), Origin::Started);
        }
        Some(kubeconfig) => {
            let kubeconfig = std::path::absolute(kubeconfig).expect("a working directory");
            assert!(kubeconfig.is_file(), "KONTIKI_CASES_ON must be kontiki, stock or the path of a kubeconfig");
            let kind = if kubeconfig.with_file_name("cluster.json").exists() { Kind::Kontiki } else { Kind::Stock };
            test(&Runner::new(kind, &kubeconfig, &program), Origin::Given);
        }
    }
}

fn check_new_cluster(runner: &Runner, cases: &[Case]) {
    let report = runner.run(&table::parse("runner", PLANTED)[0]).expect_err("a wrong expectation passes");
    for part in ["expected: wrong", "seen:     right", "planted-pod", "Scheduled"] {
        assert!(report.contains(part), "the report of the planted failure lacks `{part}`:\n{report}");
    }
    check(runner, cases);
}

fn check(runner: &Runner, cases: &[Case]) {
    let failed = runner.run_all(cases);
    assert!(failed.is_empty(), "{} cases failed: {}", failed.len(), failed.join(","));
}
