//! The text of `kontiki --help`, with the commands in groups.
//!
//! clap lists all commands under one heading. So the page's template gets a list that is made here from the commands' own
//! descriptions, and completions and man pages still see every command.

use std::fmt::Write as _;

use clap::Command;

/// Each heading with its commands. A test checks that every visible command is in exactly one.
const GROUPS: [(&str, &str); 7] = [
    ("Local cluster commands", "up stop down list use save reset"),
    ("Inspection commands", "status why doctor ui history store monitoring node support-bundle"),
    ("Machine commands", "install upgrade config reboot restart uninstall master leave image network"),
    ("Access commands", "token kubeconfig revoke rotate renew-authorities"),
    ("Backup commands", "backup volume snapshot recover"),
    ("Testing commands", "chaos simulate envtest"),
    ("Other commands", "server agent proxy credential completions version"),
];

/// Gives the program's own help page the groups. The pages of its commands stay as they are.
pub(super) fn in_groups(program: Command) -> Command {
    let (heading, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let width = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).map(str::len).max().unwrap_or(0);
    let mut page = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (title, names) in GROUPS {
        writeln!(page, "\n{heading}{title}:{heading:#}").ok();
        for command in names.split(' ').filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map_or_default(ToString::to_string);
            writeln!(page, "  {literal}{:<width$}{literal:#}  {about}", command.get_name()).ok();
        }
    }
    write!(page, "\n{heading}Options:{heading:#}\n{{options}}\n\n`kontiki COMMAND --help` describes a command.").ok();
    program.help_template(page)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_visible_command_is_on_the_page_once_with_its_description() {
        let program = Cli::command();
        let visible = Vec::from_iter(program.get_subcommands().filter(|command| !command.is_hide_set()));
        let page = in_groups(program.clone()).render_help().to_string();
        for command in &visible {
            let (start, about) = (format!("  {} ", command.get_name()), command.get_about().unwrap().to_string());
            let lines = page.lines().filter(|line| line.starts_with(&start) && line.ends_with(&about));
            assert_eq!(lines.count(), 1, "put {start} in one group:\n{page}");
        }
        assert_eq!(GROUPS.iter().flat_map(|(_, names)| names.split(' ')).count(), visible.len());
        assert!(page.contains("--version"), "{page}");
    }
}
