//! Unloads the AppArmor profile that the agent loads for containers.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

const PROFILE: &str = "kontiki-default";

/// The profile stays for the containers of another agent, such as one of `kontiki up`. `root` is `/`, except in tests.
pub(super) fn unload(root: &Path) -> Result<()> {
    let (dir, named) = (root.join("sys/kernel/security/apparmor"), format!("{PROFILE} ("));
    let names_it =
        |file: &Path| fs::read_to_string(file).is_ok_and(|text| text.lines().any(|it| it.starts_with(&named)));
    let needs_it = |process: fs::DirEntry| {
        let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
        let name = fs::read(process.path().join("comm")).unwrap_or_default();
        let is_agent =
            name.starts_with(b"kontiki") && line.split(|byte| *byte == 0).nth(1) == Some(b"agent".as_slice());
        is_agent || names_it(&process.path().join("attr/current"))
    };
    if !names_it(&dir.join("profiles")) || fs::read_dir(root.join("proc"))?.flatten().any(needs_it) {
        return Ok(());
    }
    fs::write(dir.join(".remove"), PROFILE).with_context(|| format!("cannot unload the AppArmor profile {PROFILE}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_profile_is_unloaded_once_nothing_uses_it() {
        let root = tempfile::tempdir().unwrap();
        let (dir, process) = (root.path().join("sys/kernel/security/apparmor"), root.path().join("proc/7/attr"));
        for (dir, file) in [(&dir, "profiles"), (&process, "current")] {
            fs::create_dir_all(dir).unwrap();
            fs::write(dir.join(file), "kontiki-default (enforce)\n").unwrap();
        }
        unload(root.path()).unwrap();
        assert!(!dir.join(".remove").exists());
        fs::remove_dir_all(process).unwrap();
        unload(root.path()).unwrap();
        assert_eq!(fs::read_to_string(dir.join(".remove")).unwrap(), PROFILE);
    }
}
