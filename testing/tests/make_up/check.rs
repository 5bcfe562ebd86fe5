//! `make check` chooses the packages that a change affects. Scripts stand in for the tests and the linters.

use crate::{Checkout, builds::workspace, contains};

fn committed() -> Checkout {
    let checkout = workspace();
    checkout.script("run-tests", r#"echo "$*" | sed 's/-p //g; s/ --.*//' >>calls; [ ! -e target/failing ]"#);
    checkout.script("make", r#"shift; echo "$*" >>calls"#);
    checkout.write("apart/tests/page.rs", r#"const PAGE: &str = include_str!("../../docs/page.md");"#);
    checkout.write("base/src/advice.rs", r#"const ADVICE: &str = "see ADVICE.md";"#);
    checkout.write(".gitignore", "calls\ntarget\n");
    checkout.sh("mv bin/run-tests tools && cp tools/bootstrap tools/build/no-warnings");
    checkout.sh("ln -s \"$(python3 -c 'import sys; print(sys.executable)')\" system/python3");
    checkout.sh("git init -qb main && git config user.name test && git config user.email test@example.com");
    checkout.sh("git add . && git commit -qm first && git checkout -qb work");
    checkout
}

#[test]
fn the_changed_packages_come_first_and_whole_clusters_last() {
    let checkout = committed();
    contains(&checkout.make(&["check"]).unwrap(), &["only uncommitted changes", "nothing was tested"]);
    let library = "base\nlint-format\ntesting\nkontiki\nchaos-tests\n";
    for (change, rounds) in [
        ("echo >>base/src/lib.rs", library),
        ("echo >>base/src/lib.rs && git commit -qam second", library),
        ("touch 'base/src/new file.rs'", library),
        ("mkdir base/tests && touch base/tests/it.rs", "base\nlint-format\ntesting\n"),
        ("git rm -q apart/tests/page.rs", "apart\nlint-format\ntesting\n"),
        ("echo >>README.md", "testing\n"),
        ("touch ADVICE.md", "base\ntesting\n"),
        ("mkdir docs && touch docs/page.md", "apart\ntesting\n"),
        ("echo >>Cargo.lock", "apart base kontiki\nlint-scripts lint-licences\ntesting\nchaos-tests\n"),
    ] {
        checkout.sh(&format!("git reset -q --hard main && git clean -qfd && {change}"));
        checkout.make(&["check"]).unwrap();
        assert_eq!(checkout.calls(), rounds, "{change}");
    }
}

#[test]
fn it_says_what_it_left_out_and_fails_when_it_cannot_tell() {
    let checkout = committed();
    checkout.sh("echo >>base/src/lib.rs");
    contains(&checkout.make(&["check", "CLUSTERS=no"]).unwrap(), &["without the tests of chaos-tests"]);
    assert!(!checkout.calls().contains("chaos-tests"));
    contains(&checkout.make(&["check", "CLUSTERS=0"]).unwrap_err(), &["yes or no"]);
    contains(&checkout.make(&["check", "SINCE=nothing"]).unwrap_err(), &["cannot compare with nothing"]);
    checkout.write("target/failing", "");
    checkout.make(&["check"]).unwrap_err();
    assert_eq!(checkout.calls(), "base\n");
    checkout.sh("rm target/failing && echo broken >base/Cargo.toml");
    contains(&checkout.make(&["check"]).unwrap_err(), &["base/Cargo.toml"]);
}
