//! What the quick build (docs/decisions/0131) and `make check` rely on.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use crate::{complain, packages, root, sources};

/// Each package that has a feature enabled in the tests of this selection, with its features.
fn features(selection: &str) -> BTreeSet<String> {
    // Without a target, the tree confuses a dependency of a macro with the same one of the program.
    let arguments = ["tree", "--offline", "--target=host-tuple", "--prefix=none", "--format={p} [{f}]", selection];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    let lines = tree.lines().map(|line| line.trim_end_matches(" (*)"));
    lines.filter(|line| line.ends_with(']') && !line.ends_with("[]")).map(str::to_owned).collect()
}

#[test]
fn one_package_has_the_features_of_all_tests() {
    let (own, all) = (features("--package=all-features"), features("--workspace"));
    let differences = Vec::from_iter(all.difference(&own).cloned());
    complain("add the new dependency or feature to testing/features/Cargo.toml, or it is compiled twice", &differences);
}

#[test]
fn every_row_of_the_table_of_make_check_selects_tests() {
    let mut verify = Command::new(root().join("tools/test/affected"));
    let output = verify.arg("--verify").current_dir(root()).output().expect("python3 runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn debug_assertions_stand_only_where_they_are_checked() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest");
    let packages = packages(Path::new("Cargo.toml"));
    let is_checked = |file: &Path| {
        let manifests = file.ancestors().map(|dir| root().join(dir).join("Cargo.toml"));
        let mut owners =
            manifests.filter_map(|path| packages.iter().find(|it| it["manifest_path"].as_str() == path.to_str()));
        let name = owners.next().and_then(|owner| owner["name"].as_str());
        let mut settings = manifest.lines().filter(|line| line.contains("debug-assertions = true"));
        settings.any(|line| line.split([' ', '.']).next() == name)
    };
    let asserts = |text: &str| ["", "_eq", "_ne"].iter().any(|kind| text.contains(&format!("debug_assert{kind}!")));
    let unchecked = sources().into_iter().filter(|(name, text)| asserts(text) && !is_checked(name));
    let offences = Vec::from_iter(unchecked.map(|(name, _)| name.display().to_string()));
    complain("use `assert!`, or give the crate `debug-assertions` in the test profile", &offences);
}
