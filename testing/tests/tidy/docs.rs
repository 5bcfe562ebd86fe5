//! Checks the Markdown files: links, anchors and repository paths exist, and the indexes are complete.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
};

use crate::{complain, root};

mod guides;

const INDEX: &str = "docs/README.md";
const DECISIONS: &str = "docs/decisions/";
const DECISION_INDEX: &str = "docs/decisions/README.md";
/// Pages that hold measurements only, and their maximum length.
const SHORT_PAGES: [&str; 2] = ["docs/explanation/performance.md", "docs/explanation/evidence.md"];
const SHORT_PAGE_LINES_MAX: usize = 180;

/// Every tracked file by path, with its text if it is Markdown, Rust or shell.
struct Tree(BTreeMap<String, String>);

impl Tree {
    fn tracked() -> Self {
        let listed = Command::new("git").arg("ls-files").current_dir(root()).output().expect("git runs");
        let names = String::from_utf8(listed.stdout).expect("file names are UTF-8");
        let read = |name: &str| match extension(name) {
            "md" | "rs" | "sh" => fs::read_to_string(root().join(name)).expect("source files are UTF-8"),
            _ => String::new(),
        };
        let present = names.lines().filter(|name| root().join(name).is_file());
        let tree = Self(present.map(|name| (name.to_owned(), read(name))).collect());
        assert!(tree.0.contains_key("README.md"), "git lists the files of the repository");
        tree
    }

    fn of(files: &[(&str, &str)]) -> Self {
        Self(files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect())
    }

    fn files(&self, wanted: &'static str) -> impl Iterator<Item = (&str, &str)> {
        let all = self.0.iter().map(|(name, text)| (name.as_str(), text.as_str()));
        all.filter(move |(name, _)| extension(name) == wanted)
    }

    fn text(&self, path: &str) -> &str {
        self.0.get(path).map_or("", String::as_str)
    }

    fn has_directory(&self, path: &str) -> bool {
        let prefix = format!("{}/", path.trim_end_matches('/'));
        self.0.range(prefix.clone()..).next().is_some_and(|(name, _)| name.starts_with(&prefix))
    }

    fn has(&self, path: &str) -> bool {
        self.0.contains_key(path) || self.has_directory(path)
    }

    /// The files that a page links to.
    fn linked_from(&self, page: &str) -> BTreeSet<String> {
        links(self.text(page)).into_iter().filter_map(|link| resolve(page, link.split('#').next()?)).collect()
    }
}

fn extension(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(_, extension)| extension)
}

/// The lines outside fenced code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut fenced = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        fenced ^= is_fence;
        !fenced && !is_fence
    })
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    prose(text).flat_map(|line| line.split('`').skip(1).step_by(2))
}

/// The targets of relative links.
fn links(text: &str) -> Vec<&str> {
    let outside_code = prose(text).flat_map(|line| line.split('`').step_by(2));
    let targets = outside_code.flat_map(|part| part.split("](").skip(1));
    targets.filter_map(|rest| rest.split([')', ' ']).next()).filter(|target| !target.contains(':')).collect()
}

/// The anchors that GitHub generates for the headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(text).filter(|line| line.starts_with('#')) {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let slug: String = title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect();
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// The repository path of a link's target; `None` if it leaves the repository.
fn resolve(page: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.split('/').collect();
    if !target.is_empty() {
        parts.pop();
    }
    for part in target.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

fn broken_links(tree: &Tree) -> Vec<String> {
    let mut broken = Vec::new();
    for (page, text) in tree.files("md") {
        for link in links(text) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = resolve(page, path).filter(|target| tree.has(target));
            if !target.is_some_and(|target| anchor.is_empty() || anchors(tree.text(&target)).contains(anchor)) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    broken
}

/// Code spans that name a missing file. A span counts as a path if it starts with a top-level directory, or if it is a
/// Rust file, which may be given by the end of its path.
fn missing_paths(tree: &Tree) -> Vec<String> {
    let is_plain = |span: &&str| span.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    let mut missing = Vec::new();
    for (page, text) in tree.files("md") {
        for span in code_spans(text).filter(is_plain) {
            let exists = match span.split_once('/') {
                _ if extension(span) == "rs" => tree.files("rs").any(|(name, _)| ends_with_path(name, span)),
                // Not paths: `--runtime-config` has these values.
                Some(("api", "all" | "ga" | "beta" | "alpha" | "legacy")) => true,
                Some((top, _)) if tree.has_directory(top) => tree.has(span),
                _ => true,
            };
            if !exists {
                missing.push(format!("{page}: {span}"));
            }
        }
    }
    missing
}

fn ends_with_path(name: &str, end: &str) -> bool {
    name.strip_suffix(end).is_some_and(|start| start.is_empty() || start.ends_with('/'))
}

/// Decisions that their index does not link to, and other pages that the index of the docs does not link to.
fn unlisted_pages(tree: &Tree) -> Vec<String> {
    let (decisions, others) = (tree.linked_from(DECISION_INDEX), tree.linked_from(INDEX));
    let pages = tree.files("md").map(|(name, _)| name);
    let pages = pages.filter(|name| name.starts_with("docs/") && !name.ends_with("/README.md"));
    let listed = |name: &str| if name.starts_with(DECISIONS) { &decisions } else { &others }.contains(name);
    pages.filter(|name| !listed(name)).map(str::to_owned).collect()
}

/// Decisions whose number is used twice, or differs between file name and title.
fn misnumbered_decisions(tree: &Tree) -> Vec<String> {
    let mut used = BTreeSet::new();
    let mut misnumbered = Vec::new();
    for (page, text) in tree.files("md").filter(|(name, _)| *name != DECISION_INDEX) {
        let Some(name) = page.strip_prefix(DECISIONS) else { continue };
        let number = name.split('-').next().and_then(|digits| digits.parse::<u32>().ok());
        if !number.is_some_and(|number| used.insert(number) && text.starts_with(&format!("# {number}. "))) {
            misnumbered.push(page.to_owned());
        }
    }
    misnumbered
}

/// Code spans that look like a test's name (five or more words in snake_case) but appear in no Rust file.
fn missing_tests(tree: &Tree, page: &str) -> Vec<String> {
    let is_name = |span: &&str| span.split('_').count() >= 5 && span.chars().all(|c| c.is_alphanumeric() || c == '_');
    let defined = |call: String| tree.files("rs").any(|(_, text)| text.contains(&call));
    let names = code_spans(tree.text(page)).filter(is_name);
    names.filter(|name| !defined(format!("fn {name}("))).map(str::to_owned).collect()
}

#[test]
fn links_and_anchors_exist() {
    complain("broken links", &broken_links(&Tree::tracked()));
}

#[test]
fn repository_paths_exist() {
    complain("the docs name paths that do not exist", &missing_paths(&Tree::tracked()));
}

#[test]
fn indexes_are_complete() {
    let tree = Tree::tracked();
    complain("add these pages to docs/README.md or to docs/decisions/README.md", &unlisted_pages(&tree));
    complain("a decision needs a unique number, and the title `# NUMBER. Title`", &misnumbered_decisions(&tree));
}

#[test]
fn the_tests_of_found_bugs_exist() {
    let (tree, page) = (Tree::tracked(), "docs/explanation/found-by-simulation.md");
    assert!(tree.has(page));
    complain("the list of bugs names tests that do not exist", &missing_tests(&tree, page));
}

#[test]
fn every_advisory_that_applies_names_tests_that_exist() {
    let (tree, page) = (Tree::tracked(), "docs/reference/advisories.md");
    let rows = Vec::from_iter(tree.text(page).lines().filter(|line| line.starts_with("| ")).skip(1));
    assert!(!rows.is_empty(), "{page} has a table");
    let is_test = |name: &&str| tree.files("rs").any(|(_, text)| text.contains(&format!("fn {name}()")));
    let is_proven = |row: &&str| {
        let names = Vec::from_iter(code_spans(row.rsplit('|').nth(1).unwrap_or_default()));
        !names.is_empty() && names.iter().all(is_test)
    };
    let unproven = Vec::from_iter(rows.into_iter().filter(|row| !is_proven(row)).map(str::to_owned));
    complain("the last cell of these rows must name tests that exist", &unproven);
}

#[test]
fn pages_of_measurements_are_short() {
    let tree = Tree::tracked();
    for page in SHORT_PAGES {
        let lines = tree.text(page).lines().count();
        assert!((1..=SHORT_PAGE_LINES_MAX).contains(&lines), "{page} has {lines} lines: keep one table per topic");
    }
}

#[test]
fn planted_broken_links_are_found() {
    let good = "# Top\n[a](b.md#kontiki-up-again) [b](b.md#twice-1) [c](#top) [d](../src) [e](https://example.com/x)\n\
                `[code](x.md)`\n```\n[fenced](x.md)\n```\n";
    let bad = "[a](c.md) [`b`](b.md#fenced) [c](#bottom) [d](../../docs/b.md) [e](../sr) [f](b.md#twice-2)";
    let target = "## `kontiki up`, again\n# Twice\n# Twice\n```\n# fenced\n```\n";
    let tree = |page: &str| Tree::of(&[("docs/a.md", page), ("docs/b.md", target), ("src/lib.rs", "")]);
    assert_eq!(broken_links(&tree(good)), [""; 0]);
    let planted = ["c.md", "b.md#fenced", "#bottom", "../../docs/b.md", "../sr", "b.md#twice-2"];
    assert_eq!(broken_links(&tree(bad)), planted.map(|link| format!("docs/a.md: {link}")));
}

#[test]
fn planted_broken_links_of_the_site_are_found() {
    let site = tempfile::tempdir().expect("a directory");
    fs::write(site.path().join("a.html"), "<h1 id='top'>A</h1>").expect("a file");
    let check = |index: &str| {
        fs::write(site.path().join("index.html"), index).expect("a file");
        Command::new(root().join("tools/docs")).arg("--check").arg(site.path()).output().expect("tools/docs runs")
    };
    assert!(check("<a href='a.html#top'></a><a href='https://example.com/x'></a>").status.success());
    let ran = check("<a href='#top'></a><a href='a.html#end'></a><a href='a.md'></a><img src='b.svg'>");
    assert!(!ran.status.success());
    let planted = ["#top", "a.html#end", "a.md", "b.svg"].map(|link| format!("index.html: {link}"));
    assert_eq!(Vec::from_iter(String::from_utf8_lossy(&ran.stderr).lines().skip(1)), planted);
}

#[test]
fn planted_missing_paths_are_found() {
    let tree = |page: &str| Tree::of(&[("a.md", page), ("api/src/kinds.rs", "")]);
    let good = "`api/src` `api/src/` `api/src/kinds.rs` `src/kinds.rs` `kinds.rs` `apps/v1` `api/beta` `/api/v1`";
    assert_eq!(missing_paths(&tree(good)), [""; 0]);
    for planted in ["api/src/kind.rs", "api/tests", "api/sr", "inds.rs", "gone/src/kinds.rs"] {
        assert_eq!(missing_paths(&tree(&format!("See `{planted}`."))), [format!("a.md: {planted}")]);
    }
}

#[test]
fn planted_gaps_in_indexes_are_found() {
    let tree = Tree::of(&[
        ("README.md", "[b](docs/b.md)"),
        (INDEX, "[a](a.md#top) [2](decisions/0002-b.md)"),
        ("docs/a.md", ""),
        ("docs/b.md", ""),
        (DECISION_INDEX, "[1](0001-a.md) [1](0001-c.md)"),
        ("docs/decisions/0001-a.md", "# 1. A"),
        ("docs/decisions/0001-c.md", "# 1. C"),
        ("docs/decisions/0002-b.md", "# 20. B"),
    ]);
    assert_eq!(unlisted_pages(&tree), ["docs/b.md", "docs/decisions/0002-b.md"]);
    assert_eq!(misnumbered_decisions(&tree), ["docs/decisions/0001-c.md", "docs/decisions/0002-b.md"]);
}

#[test]
fn a_planted_missing_test_is_found() {
    let page = "`this_test_is_still_there` `this_test_is_long_gone` `max_unavailable`";
    let tree = Tree::of(&[("a.md", page), ("a.rs", "fn this_test_is_still_there() {} // this_test_is_long_gone")]);
    assert_eq!(missing_tests(&tree, "a.md"), ["this_test_is_long_gone"]);
}
