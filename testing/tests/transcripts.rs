//! Plants outdated output in a page, to prove that the guides' tests find it and that an update mends it.

use std::{fs, process::Command};

const STEPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../chaos-tests/tests");

/// The page was not followed to its end.
#[derive(Debug)]
struct Failed {
    stderr: String,
}

/// Runs a page with this `console` block in a copy of the tree, and returns the block as it is afterwards.
fn follow(block: &str, variables: &str) -> Result<String, Failed> {
    let tree = tempfile::tempdir().expect("a directory");
    let page = tree.path().join("docs/page.md");
    fs::create_dir(tree.path().join("docs")).expect("a directory");
    fs::write(&page, format!("```console\n{block}```\n")).expect("the page is written");

    let script = format!(
        "mkdir -p a/b/guides a/b/volumes
        cp {STEPS}/guides/console.sh {STEPS}/guides/transcript.py a/b/guides
        cp {STEPS}/volumes/steps.sh a/b/volumes
        . a/b/volumes/steps.sh
        trap - ERR
        {variables} run_page page '$ ' TOKEN secret"
    );
    let mut bash = Command::new("bash");
    let output = bash.current_dir(&tree).env_remove("UPDATE_EXPECT").args(["-c", &script]).output().expect("bash runs");
    if !output.status.success() {
        return Err(Failed { stderr: String::from_utf8_lossy(&output.stderr).into_owned() });
    }

    let text = fs::read_to_string(page).expect("the page is there");
    Ok(text.replace("```console\n", "").replace("```\n", ""))
}

#[test]
fn output_may_differ_only_in_what_varies_between_runs() {
    let command = "$ printf 'web-5d8f7c9b4d-x2k9q 1/1 Running 3s 10.1.0.7 w2\\ndb-0 1/1 Running\\n'\n";
    for (shown, agrees) in [
        ("db-0   1/1 Running\nweb-7c6b8d5f9-hq4zt 1/1 Running 2m5s 10.1.1.12 w1\n", true),
        ("db-0 1/1 Running\n...\n", true),
        ("db-0 1/1 Running\nweb-7c6b8d5f9-hq4zt 1/1 ...\n", true),
        ("db-0 1/1 Running\n", false),
        ("db-0 0/1 Running\n...\n", false),
        ("db-1 1/1 Running\n...\n", false),
        ("db-0 1/1 Pending\n...\n", false),
        ("db-0 1/1 Running\ndb-0 1/1 Running\n...\n", false),
        ("", false),
    ] {
        let result = follow(&format!("{command}{shown}"), "");
        assert_eq!(result.is_ok(), agrees, "{shown}: {result:?}");
    }
}

#[test]
fn identifiers_are_ignored_whatever_digits_they_have() {
    let command = "$ echo 8e20250101c4f2ab 2031-05-06T07-08-09Z.tar pvc-20250101-aaaa-bbbb-cccc-0123456789ab\n";
    let shown = "deadbeefdeadbeef 2030-01-01T11-44-08Z.tar pvc-0f1e2d3c-1111-2222-3333-abcdefabcdef\n";
    follow(&format!("{command}{shown}"), "").unwrap();
}

#[test]
fn a_command_that_fails_is_never_written_into_the_page_unless_it_should_fail() {
    let block = "$ echo refused; false\n";
    assert!(follow(block, "UPDATE_EXPECT=1").unwrap_err().stderr.contains("this has failed"));
    assert_eq!(follow(block, "UPDATE_EXPECT=1 FAILS=refused").unwrap(), format!("{block}refused\n"));
}

#[test]
fn an_update_keeps_examples_and_excerpts() {
    let unchanged = "$ word=TOKEN\n$ tr a b <<EOF\n$word\nEOF\n";
    let excerpt = "$ printf 'first\\n3 masters serve\\n'\n...\n";
    let updated = follow(&format!("{unchanged}{excerpt}2 masters serve\n"), "UPDATE_EXPECT=1");
    assert_eq!(updated.unwrap(), format!("{unchanged}TOKEN\n{excerpt}3 masters serve\n"));
}
