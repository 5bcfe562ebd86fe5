//! Every name in Kontiki's domains is on the reference page, so that the API knows it and warns of no key that Kontiki reads.

use std::fs;

use crate::{complain, root, sources};

const PAGE: &str = "docs/reference/annotations.md";
const DOMAIN: &str = "kontiki.io/";

/// The string literals before a file's unit tests that consist of one such name. An image's name has a tag, so it is none.
fn names(source: &str) -> impl Iterator<Item = &str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "./-".contains(letter);
    let is_name = move |text: &&str| text.contains(DOMAIN) && text.chars().all(is_plain) && !text.ends_with(['/', '-']);
    source.split("\nmod tests {").take(1).flat_map(|code| code.split('"')).filter(is_name)
}

#[test]
fn every_name_in_our_domains_is_on_the_reference_page() {
    let page = fs::read_to_string(root().join(PAGE)).expect("the page is committed");
    let mut missing = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !path.to_string_lossy().contains("test")) {
        let unlisted = names(text).filter(|name| !page.contains(&format!("`{name}`")));
        missing.extend(unlisted.map(|name| format!("{}: {name}", path.display())));
    }
    complain("add these to api/src/annotations/table.rs, or to the other names on its page", &missing);
}

#[test]
fn a_new_name_is_found() {
    let source = "const A: &str = \"new.kontiki.io/key\"; run(\"kontiki.io/demo:1\");\nmod tests { \"kontiki.io/b\" }";
    assert_eq!(Vec::from_iter(names(source)), ["new.kontiki.io/key"]);
}
