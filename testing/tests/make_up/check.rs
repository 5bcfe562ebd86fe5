//! `make check` chooses the tests that a change affects. Scripts stand in for the tests and the linters.

use crate::{Checkout, builds::workspace, contains};

const TABLE: &str = r#"
always = { tidy = ["*"] }
smoke = { processes = ["smoke::starts"] }
[paths]
"base/src/disk" = { processes = ["disks"] }
"#;
const SMOKE: &str = "(binary_id(=chaos-tests::processes) & test(/^(smoke::starts)(::|$)/))";

fn committed() -> Checkout {
    let checkout = workspace();
    checkout.add_python();
    checkout.script("run-tests", r#"echo "$*" >>calls; [ ! -e target/failing ]"#);
    checkout.script("make", r#"shift 3; echo "$*" >>calls"#);
    checkout.write(".config/check.toml", TABLE);
    checkout.write("testing/tests/tidy.rs", "");
    checkout.write("chaos-tests/tests/processes/main.rs", "mod disks;\nmod helper;\nmod smoke;\n");
    checkout.write("chaos-tests/tests/processes/disks.rs", "#[test]\nfn fills() {}\n");
    checkout.write("chaos-tests/tests/processes/helper.rs", "");
    checkout.write("chaos-tests/tests/processes/smoke.rs", "#[test]\nfn starts() {}\n");
    checkout.write("apart/tests/page.rs", r#"const _: &str = include_str!("../../docs/page.md");"#);
    checkout.write("base/src/advice.rs", r#"const ADVICE: &str = "see ADVICE.md";"#);
    checkout.write("base/src/disk.rs", "");
    checkout.write("base/tests/whole.rs", "");
    checkout.write(".gitignore", "calls\ntarget\n");
    checkout
        .sh("mv bin/run-tests tools && mv tools/build/no-warnings given && cp tools/bootstrap tools/build/no-warnings");
    checkout.sh("git init -qb main && git config user.name test && git config user.email test@example.com");
    checkout.sh("git add . && git commit -qm first && git checkout -qb work");
    checkout
}

/// The linters, and the one call of the test runner, after this change.
#[track_caller]
fn calls_after(checkout: &Checkout, change: &str) -> String {
    checkout.sh(&format!("git reset -q --hard main && git clean -qfd && {change}"));
    checkout.make(&["check"]).expect(change);
    checkout.calls()
}

#[test]
fn a_library_gets_its_tests_the_unit_tests_of_its_users_and_the_smoke_set() {
    let checkout = committed();
    contains(&checkout.make(&["check"]).unwrap(), &["only uncommitted changes", "nothing was tested"]);

    let built = "-p base -p chaos-tests -p kontiki -p testing --lib --test processes --test tidy --test whole";
    let run = format!("binary_id(=base) | binary_id(=base::whole) | {SMOKE} | binary_id(=kontiki)");
    let expected = format!("lint-format\n{built} -E {run} | binary_id(=testing::tidy)\n");
    for change in
        ["echo >>base/src/lib.rs", "echo >>base/src/lib.rs && git commit -qam second", "touch 'base/src/a b.rs'"]
    {
        assert_eq!(calls_after(&checkout, change), expected, "{change}");
    }
    assert_eq!(calls_after(&checkout, "echo >>base/src/disk.rs"), expected.replace("smoke::", "disks|smoke::"));
    contains(&calls_after(&checkout, "echo >>Cargo.lock"), &["lint-scripts lint-licences\n", "=apart::page", SMOKE]);
}

#[test]
fn a_test_or_a_page_gets_only_the_tests_that_have_it() {
    let checkout = committed();
    for (change, start) in [
        ("echo >>README.md", "-p testing --test tidy -E"),
        ("touch ADVICE.md", "-p base -p testing --lib --test tidy -E"),
        ("mkdir docs && touch docs/page.md", "-p apart -p testing --test page --test tidy -E"),
        ("echo >>base/tests/whole.rs", "lint-format\n-p base -p testing --test tidy --test whole -E"),
    ] {
        let calls = calls_after(&checkout, change);
        assert!(calls.starts_with(start), "{change}: {calls}");
    }
    contains(&calls_after(&checkout, "echo >>chaos-tests/tests/processes/disks.rs"), &["^(disks|smoke::starts)"]);
    contains(&calls_after(&checkout, "echo >>chaos-tests/tests/processes/helper.rs"), &[SMOKE]);
}

#[test]
fn it_says_what_it_left_out_and_fails_when_it_cannot_tell() {
    let checkout = committed();
    checkout.sh("echo >>base/src/lib.rs");
    let left = "Left to `make test`: the rest of chaos-tests::processes";
    contains(&checkout.make(&["list-check"]).unwrap(), &["lint-format", "base::whole", "smoke::starts", left]);
    assert_eq!(checkout.calls(), "");
    contains(&checkout.make(&["check", "CLUSTERS=no"]).unwrap(), &["Passed", "Left to", "chaos-tests::processes"]);
    assert!(!checkout.calls().contains("chaos-tests"));

    contains(&checkout.make(&["check", "CLUSTERS=0"]).unwrap_err(), &["yes or no"]);
    contains(&checkout.make(&["check", "SINCE=nothing"]).unwrap_err(), &["cannot compare with nothing"]);
    checkout.write("target/failing", "");
    assert!(!checkout.make(&["check"]).unwrap_err().contains("Passed"));
    checkout.sh("rm target/failing && echo broken >base/Cargo.toml");
    contains(&checkout.make(&["check"]).unwrap_err(), &["base/Cargo.toml"]);
}

#[test]
fn a_warning_in_the_unit_tests_that_were_built_fails_it() {
    let checkout = committed();
    checkout.write("docs/page.md", "");
    checkout.sh("cp given/no-warnings tools/build && git add . && git commit -qm second && git branch -f main");
    checkout.write("base/src/lib.rs", "pub fn one() -> u8 {\n    1\n}\n");
    contains(&checkout.make(&["check"]).unwrap(), &["Passed"]);

    checkout.write("base/src/lib.rs", "pub fn one() -> u8 {\n    return 1;\n}\n");
    contains(&checkout.make(&["check"]).unwrap_err(), &["unneeded `return`"]);
}

#[test]
fn a_row_that_selects_nothing_is_reported() {
    let checkout = committed();
    checkout.run("tools/test/affected", &["--verify"]).unwrap();
    for (current, stale, report) in [
        ("base/src/disk", "base/src/gone", "no file's path begins with base/src/gone"),
        ("tidy", "untidy", "no test program `untidy`"),
        ("smoke::starts", "smoke::start", "has no test in smoke::start"),
        ("disks", "helper", "has no test in helper"),
        (r#"["disks"]"#, "[]", "an empty list"),
    ] {
        checkout.write(".config/check.toml", &TABLE.replace(current, stale));
        contains(&checkout.run("tools/test/affected", &["--verify"]).unwrap_err(), &[report]);
    }
}
