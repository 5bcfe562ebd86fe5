//! Inside a crate, the top-level modules form layers, and a file imports only from its own layer and those below it.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::Peekable,
    path::PathBuf,
};

use crate::{complain, sources};

/// The top-level modules of each layered crate, from the top down. Tests may import from anywhere.
const LAYERS: &[(&str, &str)] = &[
    (
        "store",
        "fuzz start metrics service member maintenance restore membership consensus raft storage state_machine command mvcc \
         transport env error config",
    ),
    (
        "apiserver",
        "serve api_server controllers pipeline handlers rest server aggregation node_usage metrics audit discovery version admission quota \
         authentication authorization conversion watch response service_dialer registry flow_control request error config",
    ),
];

/// Words, `::` and single punctuation marks, without comment lines and the unit tests at the end.
fn tokens(text: &str) -> Vec<&str> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let mut tokens = Vec::new();
    for line in code.lines().filter(|line| !line.trim_start().starts_with("//")) {
        let mut rest = line.trim_start();
        while let Some(first) = rest.chars().next() {
            let word = rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(rest.len());
            let length = if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) };
            tokens.push(&rest[..length]);
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// A path, and the name that it is imported under.
type Import<'a> = (Vec<&'a str>, &'a str);

/// Reads one path, or a `use` tree of several.
fn read_tree<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>, mut path: Vec<&'a str>) -> Vec<Import<'a>> {
    while let Some(token) = tokens.next() {
        if token == "{" {
            let mut imports = Vec::new();
            while tokens.peek().is_some() && tokens.next_if_eq(&"}").is_none() {
                imports.extend(read_tree(tokens, path.clone()));
                tokens.next_if_eq(&",");
            }
            return imports;
        }
        path.extend((token != "self").then_some(token));
        if tokens.next_if_eq(&"::").is_none() {
            break;
        }
    }
    let name = tokens.next_if_eq(&"as").and_then(|_| tokens.next()).or(path.last().copied()).unwrap_or_default();
    vec![(path, name)]
}

/// The names at the crate root that a file uses. `depth` is the length of its module path.
fn root_names(text: &str, depth: usize) -> BTreeSet<&str> {
    let mut tokens = tokens(text).into_iter().peekable();
    let mut names = BTreeSet::new();
    while tokens.peek().is_some() {
        let Some(first) = tokens.next_if(|token| matches!(*token, "crate" | "super")) else {
            tokens.next();
            continue;
        };
        if tokens.next_if_eq(&"::").is_none() {
            continue;
        }
        for (path, _) in read_tree(&mut tokens, vec![first]) {
            let up = path.iter().take_while(|part| matches!(**part, "crate" | "super")).count();
            if first == "crate" || up >= depth {
                names.extend(path.get(up));
            }
        }
    }
    names
}

/// What `lib.rs` imports or re-exports, and from which module or crate.
fn reexports(lib: &str) -> BTreeMap<&str, &str> {
    let mut tokens = tokens(lib).into_iter().peekable();
    let mut names = BTreeMap::new();
    while tokens.any(|token| token == "use") {
        for (path, name) in read_tree(&mut tokens, Vec::new()) {
            names.extend(path.into_iter().find(|part| *part != "crate").map(|module| (name, module)));
        }
    }
    names
}

/// The violations among `files`, whose names are relative to `src`.
fn violations(layers: &str, files: &[(PathBuf, String)]) -> Vec<String> {
    let layer = |module: &str| layers.split_whitespace().position(|layer| layer == module);
    let module = |file: &PathBuf| -> Vec<String> {
        file.with_extension("").iter().map(|part| part.to_string_lossy().into_owned()).collect()
    };
    let lib = files.iter().find(|(file, _)| module(file) == ["lib"]).map_or("", |(_, text)| text);
    let reexports = reexports(lib);
    let mut found = Vec::new();
    for (file, text) in files {
        let path = module(file);
        if path == ["lib"] || path.iter().any(|part| part == "tests") {
            continue;
        }
        let Some(own) = layer(&path[0]) else {
            found.push(format!("{}: {} is not in the table of layers", file.display(), path[0]));
            continue;
        };
        for name in root_names(text, path.len()) {
            let source = reexports.get(name).copied();
            // What is re-exported from another crate is below all layers; what lib.rs defines itself is above them.
            let used = layer(name).or_else(|| source.map(|source| layer(source).unwrap_or(usize::MAX)));
            if used.is_none_or(|used| used < own) {
                found.push(format!("{} imports crate::{name}", file.display()));
            }
        }
    }
    found
}

#[test]
fn modules_import_only_downwards() {
    let sources = sources();
    let mut offences = Vec::new();
    for (name, layers) in LAYERS {
        let within = |(file, text): &(PathBuf, String)| {
            Some((file.strip_prefix(format!("{name}/src")).ok()?.to_owned(), text.clone()))
        };
        let files: Vec<_> = sources.iter().filter_map(within).collect();
        assert!(!files.is_empty(), "{name} has no sources");
        offences.extend(violations(layers, &files).into_iter().map(|offence| format!("{name}/src/{offence}")));
    }
    complain(
        "move the code down, or pass in what it needs (the layers are in testing/tests/tidy/layers.rs)",
        &offences,
    );
}

#[test]
fn planted_upward_imports_are_found() {
    let lib = "pub use high::{deep::{self, Handle as Store}, Other};\npub use low::Error;\npub use proto::pb;\npub struct Own;";
    let check = |file: &str, text: &str| {
        violations("high middle low", &[("lib.rs".into(), lib.to_owned()), (file.into(), text.to_owned())])
    };
    for (file, text, name) in [
        ("middle.rs", "use crate::high::Thing;", "high"),
        ("middle.rs", "use crate::{\n    low::{a, b},\n    high::{self},\n};", "high"),
        ("middle.rs", "fn f() { crate::high::g::<u8>(); }", "high"),
        ("middle.rs", "use super::high;", "high"),
        ("middle/a.rs", "use super::{b, super::high::Thing};", "high"),
        ("middle/a.rs", "use crate::{Error, Store};", "Store"),
        ("middle/a.rs", "use crate::deep::Handle;", "deep"),
        ("middle/a.rs", "use crate::Own;", "Own"),
        ("middle/a.rs", "use crate::*;", "*"),
    ] {
        assert_eq!(check(file, text), [format!("{file} imports crate::{name}")], "{text}");
    }
    assert_eq!(check("new.rs", ""), ["new.rs: new is not in the table of layers"]);
    for (file, text) in [
        ("middle.rs", "pub(crate) use crate::{Error, low::Thing, middle::a, pb};"),
        ("middle/a.rs", "pub(super) use super::high;"),
        ("middle.rs", "/// See [`crate::Store`].\n#[cfg(test)]\nmod tests {\n    use crate::high;\n}"),
        ("middle/tests.rs", "use crate::high;"),
    ] {
        assert_eq!(check(file, text), [""; 0], "{text}");
    }
}
