//! Each benchmark starts under its released name, although they are one program.

use std::{fs, path::Path, process::Command};

const API: &str = env!("CARGO_BIN_EXE_kontiki-bench-api");
const BENCHMARKS: [(&str, &str); 11] = [
    ("kontiki-bench", "Kontiki's store"),
    ("kontiki-bench-api", "the Kubernetes API"),
    ("kontiki-bench-backups", "the backups of volumes"),
    ("kontiki-bench-cluster", "controllers and scheduler"),
    ("kontiki-bench-images", "the sharing of images"),
    ("kontiki-bench-ingress", "the ingress proxy"),
    ("kontiki-bench-network", "pod-to-pod throughput"),
    ("kontiki-bench-node", "a node against the kubelet"),
    ("kontiki-bench-rules", "how fast a node's rules"),
    ("kontiki-bench-soak", "the growth of masters"),
    ("kontiki-bench-volumes", "local volumes"),
];

/// Whether `--help` succeeds with only these variables, and all that it prints.
fn help(program: &Path, variables: &[(&str, &str)]) -> (bool, String) {
    let output = Command::new(program).arg("--help").env_clear().envs(variables.iter().copied()).output();
    let output = output.expect("the program starts");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn each_name_starts_its_own_benchmark() {
    for (name, subject) in BENCHMARKS {
        let (success, text) = help(&Path::new(API).with_file_name(name), &[]);
        assert!(success && text.starts_with(&format!("Benchmarks {subject}")), "{name}: {text}");
        assert!(text.contains(&format!("Usage: {name} ")), "{name}: {text}");
    }
}

#[test]
fn a_launcher_without_the_program_says_how_to_build_it() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let alone = dir.path().join("kontiki-bench-api");
    fs::hard_link(API, &alone).unwrap();
    let (success, text) = help(&alone, &[]);
    assert!(!success && text.contains("cargo build --release -p bench --bins"), "{text}");
}

#[test]
fn under_cargo_run_the_program_is_built_first() {
    let with_cargo = |cargo| help(Path::new(API), &[("CARGO", cargo), ("CARGO_PKG_NAME", "bench")]);
    let (success, text) = with_cargo("/bin/echo");
    assert!(success && text.starts_with("build --bin kontiki-bench ") && text.contains("Usage:"), "{text}");
    let (success, text) = with_cargo("/bin/false");
    assert!(!success && text.contains("cannot build kontiki-bench"), "{text}");
}

#[test]
fn every_benchmark_refuses_a_quick_build() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let write = "printf '#!/bin/sh\necho quick' | install -D /dev/stdin target/release/kontiki";
    assert!(Command::new("sh").args(["-c", write]).current_dir(&dir).status().unwrap().success());
    for (name, _) in BENCHMARKS {
        let output = Command::new(Path::new(API).with_file_name(name)).env_clear().current_dir(&dir).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains("quick build: run `make build`"), "{name}: {text}");
    }
}
