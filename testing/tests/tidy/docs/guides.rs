//! Checks that each guide begins with commands and their output, and that tests run what the guides show.

use super::{Tree, prose};
use crate::complain;

const SCRIPTS: &str = "chaos-tests/tests/guides/";
const SCRIPT_LIST: &str = "chaos-tests/tests/slow/guides.rs";
const GUIDES: [&str; 2] = ["tutorials/", "how-to/"];
/// This page is for contributors. Its blocks are Rust, and `testing/tests/how_to` compiles them.
const WITHOUT_COMMANDS: &str = "how-to/add-a-resource";
/// The tests must run every block of these pages, and the `console` blocks of the other guides.
const RECIPES: [&str; 9] = [
    "tutorials/",
    "how-to/back-up-and-restore",
    "how-to/crashing-masters",
    "how-to/full-disk",
    "how-to/lost-nodes",
    "how-to/masters",
    "how-to/node-loss",
    "how-to/restore-a-namespace",
    "how-to/volume-backups",
];
/// On the line above a block, this begins the reason why no test runs it.
const NOT_RUN: &str = "<!-- Not run, because ";

/// A tutorial or how-to page.
struct Guide<'a> {
    /// The path below `docs`, without the extension.
    name: &'a str,
    text: &'a str,
}

struct Block<'a> {
    /// What stands between the fences, from the language on.
    text: &'a str,
    /// The number of `##` headings above the block.
    section: usize,
    is_excused: bool,
}

impl Block<'_> {
    fn is_console(&self) -> bool {
        self.text.starts_with("console\n")
    }

    fn shows_output(&self) -> bool {
        let mut lines = self.text.lines().skip(1).map(str::trim);
        self.is_console() && lines.any(|line| !line.contains("$ ") && !matches!(line, "" | "..."))
    }
}

impl<'a> Guide<'a> {
    fn all(tree: &'a Tree) -> impl Iterator<Item = Self> {
        tree.files("md").filter_map(|(path, text)| {
            let name = path.strip_prefix("docs/")?.strip_suffix(".md")?;
            GUIDES.iter().any(|start| name.starts_with(start)).then_some(Self { name, text })
        })
    }

    fn blocks(&self) -> Vec<Block<'a>> {
        let parts = Vec::from_iter(self.text.split("```"));
        let mut section = 0;
        let mut blocks = Vec::new();
        for [above, text] in parts.as_chunks().0 {
            section += above.matches("\n## ").count();
            let is_excused = above.trim_end().lines().last().is_some_and(|line| line.contains(NOT_RUN));
            blocks.push(Block { text, section, is_excused });
        }
        blocks
    }

    /// The words by which the process tests choose blocks of this page, with `run_page` or `print_page`.
    fn chosen_words(&self, test_lines: &[&'a str]) -> Vec<&'a str> {
        let call = format!("_page {} '", self.name);
        test_lines.iter().filter_map(|line| line.split_once(&call)?.1.split('\'').next()).collect()
    }
}

/// Blocks that no test chooses, and words that do not choose exactly one block.
fn blocks_not_run(tree: &Tree) -> Vec<String> {
    let tests = tree.files("rs").chain(tree.files("sh")).filter(|(name, _)| name.starts_with("chaos-tests/tests/"));
    let lines = tests.flat_map(|(_, text)| text.lines()).filter(|line| !line.trim_start().starts_with(['#', '/']));
    let calls = Vec::from_iter(lines.filter(|line| line.contains("_page ")));

    let mut found = Vec::new();
    for guide in Guide::all(tree) {
        let page = guide.name;
        let is_recipe = RECIPES.iter().any(|start| page.starts_with(start));
        let chosen = guide.chosen_words(&calls);
        let blocks = guide.blocks();

        for block in blocks.iter().filter(|block| (is_recipe || block.is_console()) && !block.is_excused) {
            if !chosen.iter().any(|words| block.text.contains(words)) {
                found.push(format!("{page}: no test runs `{}`", block.text.lines().nth(1).unwrap_or_default().trim()));
            }
        }
        for words in chosen {
            let count = blocks.iter().filter(|block| block.text.contains(words)).count();
            found.extend((count != 1).then(|| format!("{page}: {count} blocks have `{words}`")));
        }

        let unfenced =
            prose(guide.text).filter(|line| line.starts_with("    ") || line.trim_start().starts_with("~~~"));
        found.extend(
            unfenced.filter(|_| is_recipe).map(|line| format!("{page}: put `{}` between backticks", line.trim())),
        );
    }
    found
}

/// How-to pages whose introduction and first section show no output, and tutorials that show none at all.
fn guides_that_show_nothing(tree: &Tree) -> Vec<String> {
    let shows_its_case = |guide: &Guide| {
        let is_early = |block: &&Block| block.section <= 1 || guide.name.starts_with("tutorials/");
        guide.blocks().iter().filter(is_early).any(|block| block.shows_output() || block.is_excused)
    };
    let guides = Guide::all(tree).filter(|guide| guide.name != WITHOUT_COMMANDS);
    guides.filter(|guide| !shows_its_case(guide)).map(|guide| guide.name.to_owned()).collect()
}

/// Scripts that no test starts.
fn unlisted_scripts(tree: &Tree) -> Vec<String> {
    let listed = Vec::from_iter(tree.text(SCRIPT_LIST).lines().map(|line| line.trim().replace('_', "-")));
    let names = tree.files("sh").filter_map(|(path, _)| path.strip_prefix(SCRIPTS)?.strip_suffix(".sh"));
    let names = names.filter(|name| !matches!(*name, "common" | "console" | "tls-server"));
    names.map(str::to_owned).filter(|name| !listed.contains(name)).collect()
}

#[test]
fn every_guide_shows_output_that_a_test_keeps_current() {
    let tree = Tree::tracked();
    for start in RECIPES {
        assert!(Guide::all(&tree).any(|guide| guide.name.starts_with(start)), "{start} is gone");
    }

    let fix = format!("run each block as {SCRIPTS}README.md says, or put `{NOT_RUN}... -->` above it");
    complain(&fix, &blocks_not_run(&tree));
    complain("begin with the usual case, in a `console` block with its output", &guides_that_show_nothing(&tree));
    complain(&format!("list these scripts in {SCRIPT_LIST}"), &unlisted_scripts(&tree));
}

#[test]
fn planted_blocks_that_are_not_run_are_found() {
    let with = |page: &str, added: &str| {
        let test = format!("run_page {page} 'up'\n# run_page {page} 'down'");
        let text = format!("```sh\nmake up\n```\n{added}");
        blocks_not_run(&Tree::of(&[(&format!("docs/{page}.md"), &text), ("chaos-tests/tests/a.sh", &test)]))
    };
    assert_eq!(with("tutorials/a", "<!-- Not run, because it is slow. -->\n```\nmake down\n```"), [""; 0]);
    assert_eq!(with("tutorials/a", "```\nmake down\n```"), ["tutorials/a: no test runs `make down`"]);
    assert_eq!(with("tutorials/a", "```\nkontiki up\n```"), ["tutorials/a: 2 blocks have `up`"]);
    assert_eq!(with("tutorials/a", "\n    make down"), ["tutorials/a: put `make down` between backticks"]);
    assert_eq!(with("how-to/a", "```\nmake down\n```"), [""; 0]);
    assert_eq!(with("how-to/a", "```console\n$ make down\n```"), ["how-to/a: no test runs `$ make down`"]);
}

#[test]
fn planted_guides_that_show_nothing_are_found() {
    let is_found = |text: &str| !guides_that_show_nothing(&Tree::of(&[("docs/how-to/a.md", text)])).is_empty();
    assert!(!is_found("# A\n## Use\n```console\n$ date\nMonday\n```"));
    assert!(is_found("# A\n## Use\n```console\n$ date\n...\n```"));
    assert!(is_found("# A\n## Use\n```\ndate\nMonday\n```"));
    assert!(is_found("# A\n## Limits\n## Use\n```console\n$ date\nMonday\n```"));
}

#[test]
fn a_planted_script_that_no_test_starts_is_found() {
    let tree = Tree::of(&[
        (SCRIPT_LIST, "guides! {\n    load_balancer\n}"),
        ("chaos-tests/tests/guides/load-balancer.sh", ""),
        ("chaos-tests/tests/guides/load.sh", ""),
    ]);
    assert_eq!(unlisted_scripts(&tree), ["load"]);
}
