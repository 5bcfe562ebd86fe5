//! What the commands do on a machine that lacks programs or disk space.

use crate::{Checkout, contains};

const UP: [&str; 2] = ["up", "KONTIKI=given/kontiki"];
/// Answers every download with the file `served`.
const CURL: &str = r#"while [ "$1" != --output ]; do shift; done; echo "curl $3" >>calls; cp served "$2""#;

#[test]
fn a_missing_program_ends_both_commands_with_the_fix() {
    for command in ["up", "test"] {
        let checkout = Checkout::new();
        checkout.sh("rm bin/apt-get bin/curl");
        let fix = if command == "up" { "package manager: curl" } else { "Debian or Ubuntu" };
        contains(&checkout.make(&[command]).unwrap_err(), &["apt-get is missing", fix]);
        checkout.script("sudo", "false");
        contains(&checkout.make(&[command]).unwrap_err(), &["sudo refused", "usermod -aG sudo"]);
        checkout.sh("rm bin/sudo");
        contains(&checkout.make(&[command]).unwrap_err(), &["sudo is missing", "apt-get install sudo"]);
        assert_eq!(checkout.calls(), "");
    }
}

#[test]
fn too_little_disk_ends_both_commands_and_what_is_built_counts() {
    let checkout = Checkout::new();
    checkout.script("df", "echo Avail; echo 1100");
    for command in ["up", "test"] {
        contains(&checkout.make(&[command]).unwrap_err(), &["too little disk", "1100 MiB are free", "larger disk"]);
    }
    assert_eq!(checkout.calls(), "");
    checkout.script("du", "echo 99000");
    contains(&checkout.make(&["up"]).unwrap(), &["kontiki ran up"]);
    checkout.script("df", "echo Avail; echo 24");
    contains(&checkout.make(&["up"]).unwrap_err(), &["Free 1000 MiB"]);
}

#[test]
fn the_memory_decides_how_many_compilers_run() {
    let checkout = Checkout::new();
    checkout.script("nproc", "echo 8");
    checkout.script("cargo", &crate::CARGO.replace("cargo $*", "jobs $CARGO_BUILD_JOBS"));
    checkout.set_memory(900);
    for command in ["up", "build"] {
        contains(
            &checkout.make(&[command]).unwrap_err(),
            &["too little memory", "900 MiB are available", "KONTIKI=FILE"],
        );
    }
    assert_eq!(checkout.calls(), "");
    checkout.make(&["build", "CARGO_BUILD_JOBS=1"]).unwrap();
    checkout.set_memory(5000);
    contains(&checkout.make(&["build"]).unwrap(), &["Using 2 of 8 cores"]);
    assert_eq!(checkout.calls(), "jobs 1\njobs 2\n");
}

#[test]
fn sudo_is_kept_from_asking_again_during_the_build() {
    let checkout = Checkout::new();
    checkout.sh("mkfifo renewals");
    checkout.script("sudo", r#"[ "$1" = -n ] || exec env "$@"; echo "sudo $*" 1<>renewals"#);
    // The build lasts for three renewals, and the pause between them takes no time.
    checkout.script("timeout", r#"[ "$1" = --foreground ] || exec system/timeout "$@""#);
    let build = "timeout 60 head -n 3 <>renewals >calls && install -D given/kontiki target/debug/kontiki";
    checkout.script("cargo", &format!("[ $1 = build ] || exec echo cargo 999.0.0\n{build}"));
    checkout.make(&["up"]).unwrap();
    assert_eq!(checkout.calls(), "sudo -n -v\n".repeat(3));
}

#[test]
fn up_provides_a_kubectl_and_leaves_the_users_own_alone() {
    let checkout = Checkout::new();
    checkout.script("curl", CURL);
    checkout.sh("mv bin/kubectl recent");
    contains(&checkout.make(&UP).unwrap(), &["kontiki ran up", "The cluster runs, but kubectl", "kubernetes.io"]);

    checkout.sh("mv recent served");
    contains(&checkout.make(&UP).unwrap(), &["kontiki ran up", "kubectl is now installed"]);
    contains(&checkout.sh("bin/kubectl"), &["34"]);
    contains(&checkout.calls(), &["https://dl.k8s.io/v1.34"]);

    checkout.script("kubectl", r#"echo '"minor": "20"'"#);
    contains(&checkout.make(&UP).unwrap(), &["kontiki ran up", "export PATH=", "/target/tools/bin:$PATH"]);
    contains(&checkout.sh("bin/kubectl"), &["20"]);
    assert_eq!(checkout.calls(), "");
}

#[test]
fn an_old_node_gets_a_recent_one_beside_the_build_once() {
    let checkout = Checkout::new();
    checkout.script("node", "echo v20.19.2");
    checkout.script("curl", "false");
    contains(&checkout.make(&["build"]).unwrap_err(), &["cannot download Node.js", "install Node.js 26"]);

    checkout.script("recent", "echo v26.10.0");
    let install = r#"while [ $1 != -p ]; do shift; done; echo "$5" >>calls; install -D bin/recent "$2/bin/node""#;
    checkout.script("micromamba", install);
    checkout.script("cargo", &crate::CARGO.replace("cargo $*", "built with $(node --version)"));
    checkout.make(&["build"]).unwrap();
    checkout.make(&["build"]).unwrap();
    assert_eq!(checkout.calls(), "nodejs=26\nbuilt with v26.10.0\nbuilt with v26.10.0\n");
}

#[test]
fn apt_is_asked_for_chromium_only_where_it_has_it() {
    let checkout = Checkout::new();
    // Its failure ends the installation before the downloads.
    checkout.script("apt-get", r#"echo "$*" >>calls; [ $1 != install ]"#);
    for (candidate, is_asked) in [("140.0-1", true), ("(none)", false)] {
        checkout.script("apt-cache", &format!("echo '  Candidate: {candidate}'"));
        contains(&checkout.run("tools/bootstrap", &["test"]).unwrap_err(), &["apt failed"]);
        let calls = checkout.calls();
        assert_eq!(calls.matches("install -y").count(), 1, "{calls}");
        assert_eq!(calls.contains("chromium"), is_asked, "{calls}");
    }
}

#[test]
fn servers_are_disabled_while_their_packages_are_installed_and_only_then() {
    let checkout = Checkout::new();
    checkout.script("apt-cache", "");
    checkout.script("apt-get", "[ $1 != install ] || { cat system-preset/* >>calls; false; }");
    contains(&checkout.run("tools/bootstrap", &["test"]).unwrap_err(), &["apt failed"]);
    contains(&checkout.calls(), &["disable docker-registry.*\n", "disable etcd.*\n"]);
    assert_eq!(checkout.sh("ls system-preset"), "");
}

#[test]
fn nextest_comes_from_the_first_source_that_has_it() {
    let checkout = Checkout::new();
    let installed = || {
        checkout.run("tools/bootstrap", &["nextest"]).unwrap();
        checkout.sh("cat target/tools/bin/cargo-nextest && rm -r target")
    };
    let installer = |flag: &str, text: &str| {
        format!("while [ $1 != {flag} ]; do shift; done; echo {text} | install -D /dev/stdin \"$2/bin/cargo-nextest\"")
    };
    checkout.script("cargo-nextest", "echo cargo-nextest 0.9.99");
    checkout.script("curl", CURL);
    checkout
        .script("cargo", &format!("[ $1 = install ] || exec echo cargo 999.0.0\n{}", installer("--root", "source")));
    // Nothing is compiled for a run that fails anyway.
    let said = checkout.run("tools/install/install-programs", &["cargo-nextest", "weed"]).unwrap_err();
    assert!(said.contains("at target/tools/bin/weed") && !said.contains("compiling"), "{said}");
    assert_eq!(installed(), "source\n");
    checkout.sh("echo makers >given/cargo-nextest && tar -czf served given");
    checkout.script("micromamba", "false");
    assert_eq!(installed(), "makers\n");
    checkout.script("micromamba", &installer("-p", "conda"));
    assert_eq!(installed(), "conda\n");
    checkout.script("cargo-nextest", "echo cargo-nextest 0.9.100");
    contains(&installed(), &["0.9.100"]);
}
