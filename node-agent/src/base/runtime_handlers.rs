//! The RuntimeClass handlers of this node. Programs are looked for at each use, so a runtime can be installed while the agent runs.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The handler of the agent's own runtime, and the word for that runtime in `--oci-runtime`.
const BUILT_IN: &str = "kontiki";
/// The handlers that need no flag, and their programs: those of k3s, gVisor and runc.
const KNOWN: [(&str, &str); 6] = [
    ("crun", "crun"),
    ("nvidia", "nvidia-container-runtime"),
    ("nvidia-cdi", "nvidia-container-runtime.cdi"),
    ("nvidia-experimental", "nvidia-container-runtime-experimental"),
    ("runc", "runc"),
    ("runsc", "runsc"),
];
/// They make ordinary containers, so the agent's own runtime can stand in for them.
const ORDINARY: [&str; 2] = ["crun", "runc"];
/// Where NVIDIA's GPU operator installs its runtime; it comes before the agent's `PATH`.
const OPERATOR_PATH: &str = "/usr/local/nvidia/toolkit";
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// What runs a pod's containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Handler {
    BuiltIn,
    /// The agent's own runtime, in place of this program, which is not installed.
    StandIn(&'static str),
    /// A program and its flags.
    Oci(Vec<String>),
}

/// Checks a value of `--oci-runtime`.
pub(crate) fn parse_flag(text: &str) -> Result<String, String> {
    let (name, command) = text.split_once('=').unwrap_or_default();
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_name = (1..=63).contains(&name.len()) && name.bytes().all(is_plain) && name != BUILT_IN;
    if is_name && (command.starts_with('/') || command == BUILT_IN) {
        return Ok(text.to_owned());
    }
    Err(format!("write HANDLER=/PATH/OF/PROGRAM or HANDLER={BUILT_IN}, with a handler in lower case"))
}

/// The handler with this name. `flags` are the values of `--oci-runtime`, of which the last for a name counts.
pub(crate) fn find(flags: &[String], name: &str) -> Option<Handler> {
    find_with(flags, name, installed)
}

/// All handlers, by name.
pub(crate) fn all(flags: &[String]) -> Vec<(String, Handler)> {
    let configured = flags.iter().filter_map(|flag| Some(flag.split_once('=')?.0));
    let names: BTreeSet<&str> = configured.chain(KNOWN.map(|(name, _)| name)).chain([BUILT_IN]).collect();
    names.into_iter().filter_map(|name| Some((name.to_owned(), find(flags, name)?))).collect()
}

fn find_with(flags: &[String], name: &str, installed: fn(&str) -> Option<PathBuf>) -> Option<Handler> {
    let configured = flags.iter().filter_map(|flag| flag.split_once('=')).rfind(|(handler, _)| *handler == name);
    match configured {
        Some((_, BUILT_IN)) => Some(Handler::BuiltIn),
        Some((_, command)) => Some(Handler::Oci(command.split_whitespace().map(str::to_owned).collect())),
        None if name == BUILT_IN => Some(Handler::BuiltIn),
        None => {
            let (_, program) = KNOWN.into_iter().find(|(handler, _)| *handler == name)?;
            match installed(program) {
                Some(path) => Some(Handler::Oci(vec![path.to_string_lossy().into_owned()])),
                None => ORDINARY.contains(&program).then_some(Handler::StandIn(program)),
            }
        }
    }
}

fn installed(program: &str) -> Option<PathBuf> {
    let own = std::env::var("PATH").unwrap_or_default();
    let search = format!("{OPERATOR_PATH}:{own}:{SYSTEM_PATH}");
    let directories = search.split(':').map(Path::new).filter(|directory| directory.is_absolute());
    let is_program =
        |path: &PathBuf| path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
    directories.map(|directory| directory.join(program)).find(is_program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_come_before_installed_programs_and_only_ordinary_runtimes_have_a_stand_in() {
        let flags = ["runc=/old", "runc=kontiki", "kvm=/opt/runsc --platform=kvm"].map(|it| parse_flag(it).unwrap());
        let oci = |words: &[&str]| Some(Handler::Oci(words.iter().map(|word| (*word).to_owned()).collect()));
        for (name, with_programs, without) in [
            ("kontiki", Some(Handler::BuiltIn), Some(Handler::BuiltIn)),
            ("runc", Some(Handler::BuiltIn), Some(Handler::BuiltIn)),
            ("kvm", oci(&["/opt/runsc", "--platform=kvm"]), oci(&["/opt/runsc", "--platform=kvm"])),
            ("crun", oci(&["/bin/crun"]), Some(Handler::StandIn("crun"))),
            ("runsc", oci(&["/bin/runsc"]), None),
            ("nvidia", oci(&["/bin/nvidia-container-runtime"]), None),
            ("sh", None, None),
        ] {
            assert_eq!(find_with(&flags, name, |program| Some(Path::new("/bin").join(program))), with_programs);
            assert_eq!(find_with(&flags, name, |_| None), without);
        }
        assert!(installed("sh").is_some() && all(&flags).iter().any(|(name, _)| name == "kvm"));
    }

    #[test]
    fn a_flag_needs_a_handler_and_an_absolute_path() {
        for text in ["", "crun", "crun=", "crun=crun", "=/bin/crun", "Crun=/bin/crun", "kontiki=/bin/crun"] {
            assert!(parse_flag(text).is_err(), "{text:?}");
        }
    }
}
