//! Rules for the source tree that the compiler cannot check: dependencies, file length and forbidden code.

mod build;
mod edges;
mod formats;
mod guards;
mod imports;
mod layers;
mod mechanisms;
mod names;
mod untyped;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

mod docs;

/// The longest a source file may grow before its unit tests.
const FILE_LINES_MAX: usize = 600;

/// Generated code, which has no limit on its length and no `//!` line. A test of `proto` allows no other file here.
const GENERATED: &str = "proto/src/generated";

/// Crates that may not be in the lock file: AWS-LC and ring are the only crypto providers.
const FORBIDDEN_CRATES: &[&str] = &["openssl-sys", "native-tls", "rsa"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace is above this crate").to_owned()
}

/// The files in git that match a pattern.
fn tracked(pattern: &str) -> Vec<PathBuf> {
    let listed = Command::new("git").args(["ls-files", pattern]).current_dir(root()).output().expect("git runs");
    String::from_utf8(listed.stdout).expect("file names are UTF-8").lines().map(PathBuf::from).collect()
}

fn sources() -> Vec<(PathBuf, String)> {
    let read = |name: PathBuf| fs::read_to_string(root().join(&name)).ok().map(|text| (name, text));
    tracked("*.rs").into_iter().filter_map(read).collect()
}

/// The packages of a manifest's workspace, as `cargo metadata` describes them.
fn packages(manifest: &Path) -> Vec<serde_json::Value> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let arguments = ["metadata", "--format-version", "1", "--no-deps", "--offline", "--manifest-path"];
    let output = Command::new(cargo).args(arguments).arg(root().join(manifest)).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON");
    metadata["packages"].as_array().expect("a list of packages").clone()
}

fn complain(rule: &str, offences: &[String]) {
    assert!(offences.is_empty(), "{rule}:\n  {}", offences.join("\n  "));
}

#[test]
fn no_further_crypto_provider_is_built_in() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).expect("Cargo.lock is committed");
    let named = |name: &&str| lock.contains(&format!("name = \"{name}\"\n"));
    let found: Vec<String> = FORBIDDEN_CRATES.iter().filter(|n| named(n)).map(|n| (*n).to_owned()).collect();
    complain("Cargo.lock names a crate that may not be built in", &found);
}

#[test]
fn the_descriptions_come_from_the_k8s_openapi_in_use() {
    let read = |name: &str| fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    let data: serde_json::Value =
        serde_json::from_str(&read("apiserver/descriptions/descriptions.json")).expect("JSON");
    let (version, feature) = (&data["source"]["version"], &data["source"]["feature"]);
    let has_feature = |line: &str| line.starts_with("k8s-openapi = ") && line.contains(&feature.to_string());
    assert!(
        read("Cargo.lock").contains(&format!("name = \"k8s-openapi\"\nversion = {version}\n"))
            && read("Cargo.toml").lines().any(has_feature),
        "the descriptions are from k8s-openapi {version} with {feature}: put the workspace's version and feature in \
         apiserver/descriptions/Cargo.toml, and run `make descriptions`"
    );
}

#[test]
fn every_file_says_what_it_is_for_and_can_be_read_in_one_sitting() {
    // Tests may be as long as their stories.
    let is_test = |name: &Path| name.ends_with("tests.rs") || name.components().any(|part| part.as_os_str() == "tests");
    let mut offences = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| !name.starts_with(GENERATED)) {
        let lines = text.lines().take_while(|line| *line != "#[cfg(test)]").count();
        if lines > FILE_LINES_MAX && !is_test(&name) {
            offences.push(format!("{}: {lines} lines before its tests", name.display()));
        }
        if !text.starts_with("//!") && !name.ends_with("tests.rs") {
            offences.push(format!("{}: does not begin with //!", name.display()));
        }
    }
    complain("a file begins with its purpose and is short", &offences);
}

#[test]
fn nothing_is_left_over() {
    // Written in two halves, so that this file does not name what it forbids.
    let forbidden =
        [("to", "do!("), ("unimpl", "emented!("), ("#[ign", "ore"), ("TO", "DO"), ("FIX", "ME"), ("XX", "X:")];
    let mut offences = Vec::new();
    for (name, text) in sources() {
        for (number, line) in text.lines().enumerate() {
            if forbidden.iter().any(|(a, b)| line.contains(&format!("{a}{b}"))) {
                offences.push(format!("{}:{}: {}", name.display(), number + 1, line.trim()));
            }
        }
    }
    complain("a left-over: finish it or remove it", &offences);
}

#[test]
fn unsafe_code_stands_only_where_the_kernel_is_called() {
    let allowed = |name: &Path| name.starts_with("sys") || name.starts_with("node-agent/shim");
    let mut offences = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| !allowed(name) && !name.starts_with("testing")) {
        let is_unsafe = |line: &&str| !line.trim_start().starts_with("//") && line.contains("unsafe ");
        offences.extend(text.lines().filter(is_unsafe).map(|line| format!("{}: {}", name.display(), line.trim())));
    }
    complain("unsafe code outside sys and the shim", &offences);
}
