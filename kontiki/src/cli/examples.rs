//! The examples at the end of each command's help and man page.

use clap::Command;

/// Each line is shown with the command that it starts. A test parses them all, and checks that no visible command lacks one.
const EXAMPLES: &str = "\
sudo kontiki up
sudo kontiki up --masters 1 --workers 3
sudo kontiki up --masters 5 --zones a,b,c
sudo kontiki up --publish 8080:80 --registry 5001
sudo kontiki stop
sudo kontiki down
kontiki list
kontiki use
sudo kontiki save seeded
sudo kontiki reset seeded
kontiki status --wait 2m
kontiki why
kontiki why deployment/web -n shop
kontiki doctor
sudo kontiki doctor --role agent
sudo kontiki node pods
sudo kontiki node logs web -n shop --previous
sudo kontiki node exec -it web -- sh
sudo kontiki node stop web -c proxy
kontiki support-bundle
kontiki ui --port 8001 --no-browser
kontiki history deployment/web -n shop
kontiki store status -o json
kontiki monitoring values > kontiki-values.yaml
kontiki monitoring rules > kontiki-rules.yaml
sudo kontiki install server --init
sudo kontiki install server --join https://10.0.0.1:6443 --token @master.token
sudo kontiki install agent --join https://10.0.0.1:6443 --token @node.token
sudo kontiki upgrade kontiki.deb
sudo kontiki upgrade --commit
kontiki config show
kontiki config diff
kontiki config get audit-policy-file
kontiki config set audit-policy-file=audit.yaml audit-log-maxage=30
kontiki config unset audit-log-maxage
kontiki reboot
kontiki reboot --cancel
kontiki restart m1 w2
sudo kontiki uninstall
kontiki master list
kontiki master remove m3
kontiki master lead m2
kontiki master promote m4
sudo kontiki leave
sudo kontiki image import web.tar
sudo kontiki image list
sudo kontiki image prune
kontiki network encryption always
sudo kontiki token create --role node --uses 3 > node.token
kontiki token list --kubeconfig admin.yaml
sudo kontiki token delete @node.token
sudo kontiki kubeconfig --user alice --group dev --lifetime 30d > alice.yaml
sudo kontiki revoke node w2
sudo kontiki revoke user alice
sudo kontiki revoke certificate alice.yaml
sudo kontiki revoke master m3
sudo kontiki revoke list
sudo kontiki rotate secrets-key
sudo kontiki rotate service-account-key
sudo kontiki rotate ca
sudo kontiki rotate wireguard-keys
sudo kontiki renew-authorities
sudo kontiki backup key > recovery.key
sudo kontiki backup save
sudo kontiki backup list
sudo kontiki backup verify --recovery-key recovery.key
sudo kontiki backup rehearse --every 7d
sudo kontiki backup restore /mnt/backups --recovery-key recovery.key
sudo kontiki backup restore-namespace shop --as shop-copy --recovery-key recovery.key
kontiki backup take-over
kontiki backup add-key old-recovery.key
kontiki backup remove-keys
kontiki volume list
kontiki volume backup data -n shop
kontiki volume backups data -n shop
kontiki volume restore data -n shop
kontiki volume move data -n shop --to w2
kontiki volume trash
kontiki volume recover shop/data
kontiki volume erase shop/data
kontiki volume adopt pvc-0b5e7c1a-4f2d-4c8e-9a36-d17f20e8b954
sudo kontiki volume password data -n shop
kontiki volume enable-snapshots
kontiki snapshot save before.snapshot
kontiki snapshot verify before.snapshot
sudo kontiki snapshot restore before.snapshot --keys-from keys-m1 --name m1
sudo kontiki recover
sudo kontiki chaos run --faults kill-leader,one-way --for 2m
sudo kontiki chaos run -f scenario.yaml --report report.html
sudo kontiki chaos shrink -f scenario.yaml
sudo kontiki chaos inject pod-loss pod/db-0 -n shop --percent 20 --for 30s
kontiki chaos list
sudo kontiki chaos kill leader
sudo kontiki chaos pause follower --for 10s
sudo kontiki chaos cut w1 --for 30s
sudo kontiki chaos cut zone/a
sudo kontiki chaos power-off w2
sudo kontiki chaos power-on w2
sudo kontiki chaos heal
kontiki simulate nodes 1000
kontiki simulate remove
kontiki envtest bin/kontiki
sudo kontiki server --init
sudo kontiki agent --join https://10.0.0.1:6443 --token @node.token
kontiki proxy --idle-minutes 0
kontiki credential --dir .kontiki
kontiki completions bash > ~/.local/share/bash-completion/completions/kontiki
kontiki version";

/// Ends the help of each command that has examples with them.
pub(super) fn attach(program: Command) -> Command {
    attach_below(program, "")
}

/// `parents` has the names of the commands above this one, each with a space behind it.
fn attach_below(command: Command, parents: &str) -> Command {
    let path = format!("{parents}{}", command.get_name());
    if command.has_subcommands() {
        let parents = format!("{path} ");
        return command.mut_subcommands(|below| attach_below(below, &parents));
    }
    let starts_it = |line: &&str| {
        let rest = line.trim_start_matches("sudo ").strip_prefix(path.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let lines = Vec::from_iter(EXAMPLES.lines().filter(starts_it));
    let title = match lines.len() {
        0 => return command,
        1 => "Example",
        _ => "Examples",
    };
    let heading = *command.get_styles().get_header();
    command.after_help(format!("{heading}{title}:{heading:#}\n  {}", lines.join("\n  ")))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::cli::Cli;

    fn check_examples_below(command: &Command) {
        for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
            let has_example = below.has_subcommands() || below.get_after_help().is_some();
            assert!(has_example, "add an example of `{} {}`", command.get_name(), below.get_name());
            check_examples_below(below);
        }
    }

    #[test]
    fn every_visible_command_has_an_example() {
        check_examples_below(&attach(Cli::command()));
    }

    #[test]
    fn every_example_is_accepted() {
        for line in EXAMPLES.lines() {
            let words = line.trim_start_matches("sudo ").split(' ').take_while(|word| *word != ">");
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn a_command_does_not_get_the_examples_of_a_longer_name() {
        let program = attach(Cli::command());
        let backup = program.find_subcommand("volume").unwrap().find_subcommand("backup").unwrap();
        assert_eq!(backup.get_after_help().unwrap().to_string(), "Example:\n  kontiki volume backup data -n shop");
    }
}
