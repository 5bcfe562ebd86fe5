//! Which build the commands make and start, and how it is compiled. The real cargo builds a tiny workspace.

use crate::{Checkout, contains};

const WORKSPACE: &str = r#"
[workspace]
resolver = "3"
members = ["kontiki", "all-features", "base", "testing", "chaos-tests", "apart"]
default-members = ["kontiki"]
[profile.dev]
incremental = false
"#;
const MAIN: &str = r#"
fn main() {
    let build = if cfg!(debug_assertions) { "quick" } else { "optimised" };
    if std::env::args().any(|word| word == "describe-build") { println!("{build}") } else { println!("the {build} one ran") }
}"#;

/// `kontiki` depends on `base`, the tests of `chaos-tests` on `kontiki`, and `apart` on `chaos-tests` alone.
pub(crate) fn workspace() -> Checkout {
    let checkout = Checkout::new();
    checkout.write("Cargo.toml", WORKSPACE);
    for (name, dependencies) in [
        ("kontiki", "[dependencies]\nbase.path = '../base'"),
        ("chaos-tests", "[dev-dependencies]\nkontiki.path = '../kontiki'"),
        ("apart", "[dependencies]\nchaos-tests.path = '../chaos-tests'"),
        ("all-features", "[lib]\ntest = false"),
        ("base", ""),
        ("testing", ""),
    ] {
        let manifest = format!(
            "[package]\nname = '{name}'\nedition = '2024'\n{dependencies}\n[lints.cargo]\nunused_dependencies = 'allow'\n"
        );
        checkout.write(&format!("{name}/Cargo.toml"), &manifest);
        checkout.write(&format!("{name}/src/lib.rs"), "");
    }
    checkout.write("kontiki/src/main.rs", MAIN);
    checkout.write(".cargo/config.toml", "build.rustc-workspace-wrapper = 'tools/rustc-wrapper'");
    // Without rustup, which needs the user's home directory.
    let toolchain = std::path::Path::new(env!("CARGO")).parent().expect("a directory");
    checkout.sh(&format!(
        "cd bin && for name in cargo rustc clippy-driver; do ln -sf {}/$name; done",
        crate::quoted(toolchain)
    ));
    checkout.sh("which ld | xargs ln -s -t system && echo '#!/bin/sh' >tools/bootstrap");
    checkout.run("bin/cargo", &["generate-lockfile"]).expect("the workspace is valid");
    checkout
}

#[test]
fn up_starts_the_optimised_build_while_it_is_current_and_never_compiles_it() {
    let checkout = workspace();
    let quick = ["Compiling the quick build", "the quick one ran", "is the quick build", "`make build`"];
    contains(&checkout.make(&["up"]).unwrap(), &quick);
    assert_eq!(checkout.sh("ls target/release && target/release/kontiki"), "kontiki\nthe quick one ran\n");
    contains(&checkout.run("tools/package", &[crate::PROGRAM, "out"]).unwrap_err(), &["quick build", "make dist"]);

    checkout.set_memory(100);
    contains(&checkout.make(&["up"]).unwrap(), &quick);
    checkout.set_memory(99000);

    checkout.make(&["build"]).unwrap();
    assert_eq!(checkout.sh("target/debug/kontiki"), "the quick one ran\n");
    // While `make build` is at work, and afterwards.
    contains(&checkout.run("system/flock", &["target/release/.cargo-lock", "make", "up"]).unwrap(), &quick);
    contains(&checkout.make(&["up"]).unwrap(), &["up to date", "the optimised one ran", "is the optimised build"]);

    checkout.write("base/src/lib.rs", "pub fn added() {}");
    contains(&checkout.make(&["up"]).unwrap(), &quick);
}

#[test]
fn a_warning_of_clippy_in_any_kind_of_target_fails_lint_each_time() {
    let checkout = workspace();
    checkout.make(&["lint-rust"]).unwrap();
    let files =
        ["base/src/lib.rs", "all-features/src/lib.rs", "kontiki/src/main.rs", "apart/build.rs", "apart/tests/it.rs"];
    for file in files {
        checkout.write(file, "pub fn main() { return; }");
    }
    for _ in 0..2 {
        let said = checkout.make(&["lint-rust"]).unwrap_err();
        for file in files {
            contains(&said, &[file, "needless_return"]);
        }
    }
}

#[test]
fn only_a_crate_that_is_compiled_again_is_incremental() {
    let checkout = workspace();
    let incremental = || {
        checkout.make(&["lint-rust"]).unwrap();
        checkout.sh("ls target/debug/incremental | cut -d- -f1 | sort -u")
    };
    assert_eq!(incremental(), "");
    checkout.sh("echo '# A comment' >>Cargo.toml && echo 'pub fn added() {}' >apart/src/lib.rs");
    assert_eq!(incremental(), "apart\n");
}

#[test]
fn lint_fails_on_a_build_that_clippy_has_not_seen() {
    let checkout = workspace();
    contains(
        &checkout.make(&["lint-rust", "RUSTC_WORKSPACE_WRAPPER="]).unwrap_err(),
        &["unset RUSTC_WORKSPACE_WRAPPER"],
    );
    checkout.sh("mv bin/clippy-driver .");
    checkout.make(&["up"]).unwrap();
    checkout.sh("mv clippy-driver bin");
    contains(&checkout.make(&["lint-rust"]).unwrap_err(), &["Clippy was missing", "remove target/debug"]);
    checkout.sh("rm -r target/debug");
    checkout.make(&["lint-rust"]).unwrap();
}

#[test]
fn cargo_settings_for_other_projects_do_not_move_the_build() {
    let words = ["CARGO_TARGET_DIR=elsewhere", "CARGO_BUILD_TARGET=wasm32-wasip2", "make", "up"];
    contains(&workspace().run("system/env", &words).unwrap(), &["the quick one ran"]);
}
