//! Shell completions and man pages, generated from the command line's definition.

use std::{fs, path::Path};

use anyhow::Result;
use clap::{Arg, Command, CommandFactory as _, builder::PossibleValuesParser};
use clap_complete::Shell;
use kontiki_chaos::suggestions;
use kontiki_host::files::PathContext as _;

use super::{Cli, examples};

/// The completion script for a shell.
pub(super) fn completions(shell: Shell) -> String {
    let with_suggestions = |chaos: Command| chaos.mut_subcommands(|command| command.mut_args(suggest));
    let mut program = Cli::command().mut_subcommand("chaos", with_suggestions);
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "kontiki", &mut script);
    if shell == Shell::Fish {
        script.extend(fish_arguments(&program).into_bytes());
    }
    with_clusters(shell, &String::from_utf8_lossy(&script)).trim_end().to_owned()
}

/// Lets `--dir @` complete the names of the clusters that exist then.
fn with_clusters(shell: Shell, script: &str) -> String {
    const NAMES: &str = "kontiki list 2>/dev/null | awk 'NR > 1 { print \"@\" $1 }'";
    match shell {
        Shell::Bash => {
            // Bash may take the @ for the end of a word.
            let names = format!("COMPREPLY=($(compgen -W \"$({NAMES})\" -- \"@${{COMP_LINE##*@}}\"))");
            let without_at = "[[ $2 = @* ]] || COMPREPLY=(\"${COMPREPLY[@]#@}\")";
            let branch = format!("if [[ $COMP_LINE =~ --dir\\ @[^\\ ]*$ ]]; then {names}; {without_at}; return; fi");
            script.replacen("_kontiki() {\n", &format!("_kontiki() {{\n    {branch}\n"), 1)
        }
        Shell::Zsh => {
            let function = format!("_kontiki_dir() {{ compadd -- $({NAMES}); _files; }}\n\n_kontiki() {{\n");
            script.replace(":DIR:_files'", ":DIR:_kontiki_dir'").replacen("_kontiki() {\n", &function, 1)
        }
        Shell::Fish => format!(
            "{script}\nfunction __kontiki_clusters; {NAMES}; end\ncomplete -c kontiki -l dir -r -a '(__kontiki_clusters)'"
        ),
        _ => script.to_owned(),
    }
}

/// Gives an argument of `chaos` its usual values. Only the generator sees them, so the parser still accepts others.
fn suggest(argument: Arg) -> Arg {
    let words = suggestions(argument.get_id().as_str());
    if words.is_empty() { argument } else { argument.value_parser(PossibleValuesParser::new(words)) }
}

/// The generator for fish knows only flags, so these lines add the faults and the victims.
fn fish_arguments(program: &Command) -> String {
    let mut lines = Vec::new();
    for command in program.find_subcommand("chaos").into_iter().flat_map(Command::get_subcommands) {
        let name = command.get_name();
        let words = Vec::from_iter(command.get_positionals().flat_map(|it| suggestions(it.get_id().as_str())));
        if !words.is_empty() {
            let condition = format!("__fish_kontiki_using_subcommand chaos; and __fish_seen_subcommand_from {name}");
            lines.push(format!("complete -c kontiki -n '{condition}' -f -a '{}'", words.join(" ")));
        }
    }
    lines.join("\n")
}

/// Writes a man page for the program and for each command.
pub(super) fn write_pages(dir: &Path) -> Result<()> {
    let program = examples::attach(Cli::command());
    let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program, dir));
    written.cannot("write the man pages to", dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_have_faults_and_hosts() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = completions(shell);
            assert!(script.contains("pod-kill pod-loss") && script.contains("leader follower m1"), "{shell}");
        }
    }

    #[test]
    fn bash_completes_the_name_of_a_cluster() {
        let list = r"kontiki() { printf 'NAME STATE\nblog running\nshop stopped\n'; }";
        let complete = "COMP_LINE='kontiki stop --dir @sh'; _kontiki kontiki @sh --dir; echo ${COMPREPLY[@]}";
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, format!("{}\n{list}\n{complete}\n", completions(Shell::Bash))).unwrap();

        let output = std::process::Command::new("bash").arg(file.path()).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "@shop\n");
    }

    #[test]
    fn completions_and_pages_have_the_flags_of_commands() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            assert!(completions(shell).contains("advertise-address"), "{shell}");
        }
        let dir = tempfile::tempdir().unwrap();
        write_pages(dir.path()).unwrap();
        let page = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        assert!(page("kontiki.1").contains(r"kontiki\-server(1)"));
        assert!(page("kontiki-server.1").contains(r"\-\-advertise\-address"));
        assert!(page("kontiki-why.1").contains("kontiki why deployment/web"));
    }
}
