//! `make test` fails with any of its stages, and stops when it is told to. Scripts stand in for the stages.

use std::{fs, time::Duration};

use testing::eventually_blocking;

use crate::{Checkout, contains};

/// A checkout in which the tool that is called as `call` runs `action`, and all others succeed.
fn checkout_where(call: &str, action: &str) -> Checkout {
    let checkout = Checkout::new();
    for tool in ["bootstrap", "compile", "gate-report", "run-tests", "ui", "cargo", "make"] {
        checkout.script(tool, &format!("echo {tool} $1 >>calls\n[ \"{tool} $1\" != '{call}' ] || {{ {action}; }}"));
    }
    checkout.sh(
        "mv bin/bootstrap bin/run-tests bin/ui tools && mv bin/compile tools/build && mv bin/gate-report tools/test",
    );
    checkout.sh("which nice pgrep pkill sleep | xargs ln -sf -t system");
    checkout
}

#[test]
fn every_stage_can_fail_the_gate_and_only_the_first_two_end_it() {
    let said = checkout_where("nothing", "false").make(&["test"]).unwrap();
    contains(&said, &["CPU seconds", "\ninstall ", "\nbuild ", "\ntests ", "\nclusters ", "\ntotal "]);
    let calls = [
        "bootstrap test",
        "compile --workspace",
        "make --no-print-directory",
        "run-tests --partition",
        "ui test",
        "gate-report target/nextest/default/junit.xml",
    ];
    for (number, call) in calls.into_iter().enumerate() {
        let checkout = checkout_where(call, "false");
        contains(&checkout.make(&["test"]).unwrap_err(), &["FAILED"]);
        assert_eq!(checkout.calls().contains("ui test"), number >= 2, "{call}");
    }
}

#[test]
fn only_the_first_partition_has_lint_and_the_dashboard() {
    let checkout = checkout_where("run-tests --partition", "echo $2 >>calls");
    for (partition, is_first) in [("1/3", true), ("2/3", false), ("10/12", false)] {
        checkout.make(&["test", &format!("PARTITION={partition}")]).unwrap();
        let calls = checkout.calls();
        contains(&calls, &[&format!("hash:{partition}\n"), "gate-report"]);
        assert_eq!([calls.contains("make "), calls.contains("ui test")], [is_first; 2], "{calls}");
    }
    for wrong in ["PARTITION=2", "PARTITION=0/3", "PARTITION=4/3"] {
        contains(&checkout.make(&["test", wrong]).unwrap_err(), &["write it like 2/3"]);
    }
}

#[test]
fn a_signal_ends_the_gate_and_its_test_runner() {
    // nextest handles Ctrl-C itself, and then exits as after a failure.
    for action in ["kill -INT $gate; exit 100", "kill -TERM $gate; exec sleep 120 >/dev/null 2>&1"] {
        let checkout = checkout_where(
            "run-tests --partition",
            &format!("printf $$ >runner; gate=$(cut -d' ' -f4 /proc/$PPID/stat); {action}"),
        );
        // A shell cannot trap a signal that its caller ignores, as a job in the background does.
        checkout.run("system/env", &["--default-signal=INT", "tools/gate"]).unwrap_err();
        assert!(!checkout.calls().contains("ui test"), "{action}");
        let program = format!("/proc/{}/exe", checkout.sh("cat runner"));
        eventually_blocking(Duration::from_secs(60), || fs::read_link(&program).err().ok_or("the runner goes on"));
    }
}

#[test]
fn tests_that_run_through_sudo_keep_their_variables_and_get_the_home_directory_of_root() {
    let checkout = Checkout::new();
    checkout.script("sudo", r#"printf '%s\n' "sudo $*" >>~/calls"#);
    for name in ["cargo", "cargo-nextest", "rustc"] {
        checkout.script(name, "");
    }
    checkout.sh("mkdir -p ui/node_modules && touch ui/package-lock.json ui/node_modules/.installed");
    for (tool, words) in [("tools/run-tests", &[][..]), ("tools/ui", &["test", "given/kontiki"])] {
        checkout.run("system/env", &[&["KONTIKI_SLOW=1", "CARGO_REGISTRY_TOKEN=x", tool], words].concat()).unwrap();
        let calls = checkout.calls();
        assert!(calls.starts_with("sudo -H env ") && !calls.contains(" HOME="), "{calls}");
        assert!(calls.contains(" KONTIKI_SLOW=1 ") && !calls.contains("_TOKEN"), "{calls}");
    }
}
