//! `make test-slow` chooses, records and resumes its stages. Scripts stand in for the tests, the installer and QEMU.

use crate::{Checkout, contains};

const COMMIT: &str =
    "git add -A && git -c user.name=Test -c user.email=test@example.com commit -q --no-gpg-sign -m Test";

/// A clone whose commit passes for the previous release, and that commit. A stand-in tool ends by running `bin/after-TOOL`, if that exists.
fn repository() -> (Checkout, String) {
    let checkout = Checkout::new();
    checkout.add_python();
    for tool in ["bootstrap", "run-tests", "vm-test", "systemd-test", "storage-test", "wireguard-test", "check-arm64"] {
        let record = format!("echo {tool} \"$@\" $KONTIKI_RELEASED $KONTIKI_OPTIMISED $KONTIKI_CASES_ON >>calls");
        checkout.script(tool, &format!("{record}\n[ ! -e bin/after-{tool} ] || after-{tool}"));
        checkout.sh(&format!("mv bin/{tool} tools"));
    }
    checkout.sh("mv tools/check-arm64 tools/build");
    checkout.sh("echo '#!/bin/sh' | tee tools/test/container-test tools/vm/vm-arm64 tools/vm/vm-suite");
    checkout.script("cargo", "echo cargo >>~/calls && install -D ~/given/kontiki target/debug/kontiki");
    checkout.sh(&format!("printf '/%s\\n' bin system calls text target .cache >.gitignore && git init -q && {COMMIT}"));
    checkout.sh("git update-ref refs/tags/eb119c09 HEAD && mkdir -p testing/fixtures/eb119c09");
    let commit = checkout.sh("git rev-parse --short=8 HEAD").trim().to_owned();
    (checkout, commit)
}

/// The calls of a run that passes.
#[track_caller]
fn run(checkout: &Checkout, variables: &[&str]) -> String {
    checkout.make(&[&["test-slow"], variables].concat()).expect("the stages pass");
    checkout.calls()
}

#[test]
fn a_run_goes_on_after_a_failure_and_the_next_repeats_only_that() {
    let (checkout, commit) = repository();
    checkout.script("after-vm-test", "false");
    contains(&checkout.make(&["test-slow"]).unwrap_err(), &["== arm64", "FAILED", "STAGES='vm-runtime'"]);
    let calls = checkout.calls();
    contains(&calls, &["binary(simulation)", "binary(how_to)", "binary(node) stock", "vm-test", "check-arm64"]);
    let optimised: Vec<_> = calls.lines().filter(|line| line.ends_with("/target/release/kontiki")).collect();
    assert!(matches!(optimised[..], [call] if call.contains("^machines::")), "{calls}");

    // One stage excludes exactly the modules that the others run.
    let modules = |start: &str| {
        let patterns = calls.lines().filter_map(|line| line.split_once(start)?.1.split_once("::/)"));
        let mut names: Vec<_> = patterns.flat_map(|(it, _)| it.trim_matches(['(', ')']).split('|')).collect();
        names.sort_unstable();
        names
    };
    assert!(modules("& test(/^").contains(&"volumes"), "{calls}");
    assert_eq!(modules("& test(/^"), modules("& not test(/^"));

    contains(&checkout.make(&["list-slow", "STAGES=arm64"]).unwrap(), &["arm64", "passed", &commit, " 20"]);
    contains(&checkout.make(&["list-slow", "STAGES=vm-runtime"]).unwrap(), &["vm-runtime", "due", " - "]);
    checkout.script("after-vm-test", "true");
    assert_eq!(run(&checkout, &[]), "bootstrap build protoc vm\nvm-test\n");
}

#[test]
fn a_pass_counts_only_for_the_source_that_it_ran_on() {
    let (checkout, _) = repository();
    let (stage, ran) = ("STAGES=arm64", "bootstrap arm64\ncheck-arm64\n");
    for change in ["true", "echo >>Makefile", "touch new", "echo >new", "chmod +x new", "rm LICENSE"] {
        checkout.sh(change);
        assert_eq!(run(&checkout, &[stage]), ran, "{change}");
    }
    contains(&checkout.make(&["list-slow", stage]).unwrap(), &["passed", "+changes"]);
    checkout.sh(COMMIT);
    assert_eq!(run(&checkout, &[stage]), "");
    assert_eq!(run(&checkout, &[stage, "KONTIKI_CASES=one"]), ran);
    assert_eq!(run(&checkout, &[stage]), ran);

    checkout.script("after-check-arm64", "false");
    checkout.make(&["test-slow", stage, "AGAIN=1"]).unwrap_err();
    checkout.script("after-check-arm64", "touch edited");
    contains(&checkout.make(&["test-slow", stage]).unwrap(), &["not recorded"]);
    checkout.sh("rm edited");
    contains(&checkout.make(&["list-slow", stage]).unwrap(), &["due"]);
}

#[test]
fn a_page_or_a_slow_module_counts_only_for_the_stages_that_read_it() {
    let (checkout, _) = repository();
    let slow = "chaos-tests/tests/slow";
    checkout.write(&format!("{slow}/coredns.rs"), "use crate::{helper::ask, program};");
    checkout.write(&format!("{slow}/helper.rs"), r#"const PAGE: &str = include_str!("../../../docs/dns.md");"#);
    checkout.write(&format!("{slow}/slow_links.rs"), "use crate::volume_steps::steps;");
    let in_tests = "#[cfg(test)]\nmod tests {\n    const PAGE: &str = include_str!(\"../../docs/tested.md\");\n}\n";
    checkout
        .write("kontiki/src/lib.rs", &format!("const HELP: &str = include_str!(\"../../docs/help.md\");\n{in_tests}"));
    let stages = "STAGES=coredns,links,how-to";
    run(&checkout, &[stages]);

    for (file, expected) in [
        ("docs/reference/results.md", ""),
        ("docs/tested.md", ""),
        ("chaos-tests/tests/slow/overload.rs", ""),
        ("chaos-tests/tests/slow/helper.rs", "coredns"),
        ("docs/dns.md", "coredns"),
        ("docs/how-to/other.md", "links"),
        ("docs/how-to/add-a-resource.md", "links how-to"),
        ("docs/help.md", "coredns links how-to"),
        ("docs/examples/app.yaml", "coredns links how-to"),
        ("chaos-tests/tests/slow/main.rs", "coredns links how-to"),
    ] {
        checkout.sh(&format!("mkdir -p $(dirname {file}) && echo >>{file}"));
        let said = checkout.make(&["test-slow", stages]).unwrap();
        let ran: Vec<&str> = said.lines().filter_map(|line| line.strip_prefix("== ")?.split(':').next()).collect();
        assert_eq!(ran.join(" "), expected, "{file}");
    }
}

#[test]
fn a_release_needs_a_pass_of_every_stage_that_is_not_named() {
    let (checkout, _) = repository();
    checkout.sh("echo '#!/bin/sh' >tools/release");
    run(&checkout, &["STAGES=simulations"]);

    let refusal = checkout.make(&["release", "UNTESTED=vm"]).unwrap_err();
    contains(&refusal, &["have not passed", " faults ", " arm64. ", "make test-slow", "UNTESTED="]);
    assert!(!refusal.contains("simulations") && !refusal.contains("vm-"), "{refusal}");
    assert_eq!(checkout.calls(), "");

    checkout.make(&["release", "UNTESTED=all"]).unwrap();
    assert_eq!(checkout.calls(), "bootstrap release\n");
}

#[test]
fn an_unknown_stage_or_a_failed_installation_runs_no_test() {
    let (checkout, _) = repository();
    contains(&checkout.make(&["test-slow", "STAGES=arm64,fault"]).unwrap_err(), &["unknown stage fault", "faults"]);
    checkout.script("after-bootstrap", "false");
    contains(&checkout.make(&["test-slow", "STAGES=arm64"]).unwrap_err(), &["FAILED"]);
    assert_eq!(checkout.calls(), "bootstrap arm64\n");
}

#[test]
fn a_release_is_built_once_and_outlives_the_target_directory() {
    let (checkout, _) = repository();
    let first = run(&checkout, &["STAGES=upgrade"]);
    contains(&first, &["cargo\n", "^upgrade::", "/.cache/kontiki/releases/", "kontiki-eb119c09"]);
    checkout.sh("rm -r target");
    assert_eq!(run(&checkout, &["STAGES=upgrade"]), first.replace("cargo\n", ""));
}

#[test]
fn kvm_is_used_only_if_it_boots_the_kernel() {
    let checkout = Checkout::new();
    let denied = "echo Could not access KVM kernel module: Permission denied >&2; exit 1";
    for (qemu, choice) in [("echo VFS: Unable to mount root fs", "kvm\n"), ("true", "tcg\n"), (denied, "tcg\n")] {
        checkout.script("qemu-system-x86_64", qemu);
        assert_eq!(checkout.sh("PATH=bin:$PATH tools/vm/vm-accelerator kernel"), choice, "{qemu}");
    }
}
