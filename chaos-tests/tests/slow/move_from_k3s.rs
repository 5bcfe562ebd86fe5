//! The flags that docs/how-to/move-from-k3s.md names. `../guides/move-from-k3s.sh` runs the page's commands.

use std::process::Command;

use chaos_tests::command::succeed;

use crate::program;

const PAGE: &str = include_str!("../../../docs/how-to/move-from-k3s.md");

/// Kontiki's flags, from the table's second column and from the list below it.
fn named_flags() -> Vec<&'static str> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with("Flags")).expect("the page has the heading");
    let texts = section.lines().filter_map(|line| line.strip_prefix("- ").or_else(|| line.split('|').nth(2)));
    let spans = texts.flat_map(|text| text.split('`').skip(1).step_by(2));
    spans.filter_map(|span| span.split([' ', '=']).next()).filter(|word| word.starts_with("--")).collect()
}

#[test]
fn the_flags_of_the_page_exist() {
    let commands = ["server --help", "agent --help", "install server --help"];
    let help = commands.map(|command| succeed(Command::new(program()).args(command.split(' ')))).concat();
    let flags = named_flags();
    assert!(flags.contains(&"--init") && flags.contains(&"--tls-san"), "{flags:?}");
    for flag in flags {
        assert!(help.split([' ', '\n', '[', '=']).any(|word| word == flag), "{flag}");
    }
}
