//! The top-level modules of every crate import each other without a cycle. In some crates they also have a fixed order.
//!
//! Tests may import from anywhere.

use std::{
    collections::{BTreeSet, VecDeque},
    fs,
    path::{Path, PathBuf},
};

use crate::{
    complain,
    imports::{Graph, ROOT},
    packages, root, tracked,
};

/// The top-level modules of the crates that have a fixed order, from the top down. Other crates need no entry.
const LAYERS: &[(&str, &str)] = &[
    ("node-agent", "run server pod_workers node devices volumes pod base"),
    (
        "store",
        "fuzz start metrics service member maintenance restore membership consensus raft storage state_machine command \
         mvcc transport polls env error config",
    ),
    (
        "apiserver",
        "start controllers pipeline handlers rest server admission access remote discovery watch response \
         registry request error config",
    ),
];

/// The root file of every library and program in the repository, also of the packages outside the workspace.
fn crate_roots() -> BTreeSet<PathBuf> {
    let mut all = packages(Path::new("Cargo.toml"));
    for manifest in tracked("*/Cargo.toml") {
        if !all.iter().any(|package| package["manifest_path"].as_str() == root().join(&manifest).to_str()) {
            all.extend(packages(&manifest));
        }
    }
    let targets = all.iter().flat_map(|package| package["targets"].as_array().expect("a list of targets"));
    let is_product = |kind: Option<&str>| !matches!(kind, Some("test" | "bench" | "example" | "custom-build"));
    let files = targets.filter(|target| is_product(target["kind"][0].as_str()));
    let files = files.map(|target| Path::new(target["src_path"].as_str().expect("a path")));
    files.map(|file| file.strip_prefix(root()).expect("a file of this repository").to_owned()).collect()
}

fn graph(crate_root: &Path) -> Graph {
    Graph::of(crate_root, &|file| fs::read_to_string(root().join(file)).ok())
}

/// The shortest way from a module back to itself, with the module at both ends.
fn shortest_cycle<'a>(graph: &'a Graph, start: &'a str) -> Option<Vec<&'a str>> {
    let (mut ways, mut seen) = (VecDeque::from([vec![start]]), BTreeSet::new());
    while let Some(way) = ways.pop_front() {
        for (_, to) in graph.edges.keys().filter(|(from, _)| way.last() == Some(&from.as_str())) {
            let longer = [&way[..], &[to.as_str()]].concat();
            if to == start {
                return Some(longer);
            }
            ways.extend(seen.insert(to).then_some(longer));
        }
    }
    None
}

/// Enough cycles to name every module that is in one, with an import for each edge.
fn cycles(graph: &Graph) -> Vec<String> {
    let (mut found, mut named) = (Vec::new(), BTreeSet::new());
    for module in &graph.modules {
        let Some(cycle) = shortest_cycle(graph, module).filter(|_| !named.contains(module.as_str())) else { continue };
        let imports = cycle.windows(2).map(|edge| graph.edges[&(edge[0].to_owned(), edge[1].to_owned())].as_str());
        found.push(format!("{}\n    {}", cycle.join(" -> "), Vec::from_iter(imports).join("\n    ")));
        named.extend(cycle);
    }
    found
}

/// The imports against the order of `layers`. The root's own items are above all layers.
fn violations(layers: &str, graph: &Graph) -> Vec<String> {
    let layer = |module: &str| [ROOT].into_iter().chain(layers.split_whitespace()).position(|layer| layer == module);
    let unlisted = graph.modules.iter().filter(|module| layer(module).is_none());
    let upwards = graph.edges.iter().filter(|((from, to), _)| layer(to).is_some() && layer(to) < layer(from));
    let unlisted = unlisted.map(|module| format!("{module} is not in the table of layers"));
    unlisted.chain(upwards.map(|(_, import)| import.clone())).collect()
}

#[test]
fn no_crate_has_an_import_cycle() {
    let roots = crate_roots();
    for known in ["store/src/lib.rs", "kontiki/src/main.rs", "node-agent/shim/src/main.rs"] {
        assert!(roots.contains(Path::new(known)), "{known} is not among {roots:?}");
    }
    let offences = Vec::from_iter(roots.iter().flat_map(|file| cycles(&graph(file))));
    complain("top-level modules import each other: move the shared code down, or pass in what it needs", &offences);
}

#[test]
fn modules_import_only_downwards() {
    let of_crate = |(name, layers): &(&str, &str)| violations(layers, &graph(&Path::new(name).join("src/lib.rs")));
    complain(
        "move the code down, or pass in what it needs (the layers are in testing/tests/tidy/layers.rs)",
        &Vec::from_iter(LAYERS.iter().flat_map(of_crate)),
    );
}

/// The graph of a crate with these files. The first is its root, and any other file is empty.
fn planted(files: &[(&str, &str)]) -> Graph {
    let text = |wanted: &Path| files.iter().find(|(file, _)| Path::new(file) == wanted).map_or("", |(_, text)| text);
    Graph::of(Path::new(files[0].0), &|file| Some(text(file).to_owned()))
}

#[test]
fn a_planted_cycle_is_shown_with_an_import_for_each_edge() {
    let graph = planted(&[
        ("sys/lib.rs", "mod a; mod b; mod c; mod d; pub use c::Thing;"),
        ("sys/a.rs", "mod deep; use crate::d::Leaf;"),
        ("sys/a/deep.rs", "use super::super::b::B;"),
        ("sys/b.rs", "use crate::Thing;"),
        ("sys/c.rs", "fn f() { assert!(crate::a::is::<u8>()); }"),
    ]);
    let expected = "a -> b -> c -> a
    sys/a/deep.rs imports crate::b::B
    sys/b.rs imports crate::Thing
    sys/c.rs imports crate::a::is";
    assert_eq!(cycles(&graph), [expected]);
}

#[test]
fn planted_cycles_are_found_however_they_are_written() {
    // `b` always imports from `a`.
    let check = |lib: &str, a: &str| {
        let lib = format!("mod a; mod b; {lib}");
        let files = [("lib.rs", &*lib), ("a.rs", a), ("b.rs", "use crate::a::A;"), ("other.rs", "use crate::b::B;")];
        let found = cycles(&planted(&files));
        Vec::from_iter(found.iter().filter_map(|cycle| cycle.lines().next())).join("; ")
    };
    let (direct, through_root) = ("a -> b -> a", "a -> (crate root) -> b -> a");
    for (lib, a, expected) in [
        ("", "pub use crate::b::B;", direct),
        ("", "use super::*;", direct),
        ("", "mod inner { use super::super::b; }", direct),
        ("", "#[path = \"other.rs\"] mod inner;", direct),
        ("", "macro_rules! m { () => { $crate::b::f() }; }", direct),
        ("", "#[cfg(test)] mod tests; use crate::b::B;", direct),
        ("", "#[cfg(not(test))] use crate::b::B;", direct),
        ("pub use b::*;", "use crate::B;", direct),
        ("pub use b::deep; pub use deep::B as C;", "use crate::C;", direct),
        ("mod c { use crate::b::B; }", "use crate::c;", "a -> c -> b -> a"),
        ("pub static ALL: &[&B] = &[&b::ONE];", "use crate::ALL;", through_root),
        ("pub use b::B; pub struct Own(B);", "use crate::Own;", through_root),
        ("use b::Trait; fn own() {}", "fn f() { super::own() }", through_root),
        ("pub use b::B; pub struct Own;", "use crate::Own;", ""),
        ("pub use other_crate::B;", "use crate::B;", ""),
        ("", "mod inner { use super::b; }", ""),
        ("", "/// [`crate::b`]\nconst A: &str = \"crate::b\"; // crate::b", ""),
        ("", "#[cfg(test)] mod tests { use crate::b; }", ""),
        ("#[cfg(test)] mod other;", "#[cfg(test)] use crate::{b, other};", ""),
    ] {
        assert_eq!(check(lib, a), expected, "{lib} and {a}");
    }
}

#[test]
fn planted_upward_imports_are_found() {
    let lib = "mod high; mod middle; mod low;
        pub use high::{deep::{self, Handle as Store}, Other}; pub use low::Error; pub use proto::pb; pub struct Own;";
    let check = |file: &str, text: &str| {
        violations("high middle low", &planted(&[("lib.rs", lib), (file, text), ("middle.rs", "mod a;")]))
    };
    for (file, text, path) in [
        ("middle.rs", "use crate::high::Thing;", "high::Thing"),
        ("middle.rs", "use crate::{\n    low::{a, b},\n    high::{self},\n};", "high"),
        ("middle.rs", "fn f() { crate::high::g::<u8>(); }", "high::g"),
        ("middle.rs", "use super::high;", "high"),
        ("middle/a.rs", "use super::{b, super::high::Thing};", "high::Thing"),
        ("middle/a.rs", "use crate::{Error, Store};", "Store"),
        ("middle/a.rs", "use crate::deep::Handle;", "deep::Handle"),
        ("middle/a.rs", "use crate::Own;", "Own"),
    ] {
        assert_eq!(check(file, text), [format!("{file} imports crate::{path}")], "{text}");
    }
    assert!(check("middle/a.rs", "use crate::*;").contains(&"middle/a.rs imports crate::*".to_owned()));
    assert_eq!(violations("old", &planted(&[("lib.rs", "mod new;")])), ["new is not in the table of layers"]);
    for (file, text) in [
        ("middle.rs", "pub(crate) use crate::{Error, low::Thing, middle::a, pb};"),
        ("middle/a.rs", "pub(super) use super::high;"),
        ("middle.rs", "/// See [`crate::Store`].\n#[cfg(test)]\nmod tests {\n    use crate::high;\n}"),
    ] {
        assert_eq!(check(file, text), [""; 0], "{text}");
    }
}
