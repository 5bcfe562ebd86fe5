//! Opens a link in the user's browser; under `sudo`, as the user who called it.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    process::Stdio,
};

use nix::unistd::{Uid, User};

pub(super) struct Browser {
    program: OsString,
    /// Who called `sudo`.
    caller: Option<User>,
    /// What `sudo` has removed from the environment of the desktop session.
    session: Vec<(&'static str, OsString)>,
}

impl Browser {
    /// `None` without a display, unless `BROWSER` names a program.
    pub(super) fn find() -> Option<Self> {
        let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        let caller =
            variable("SUDO_UID").and_then(|id| id.to_str()?.parse().ok()).filter(|_| Uid::effective().is_root());
        let caller = caller.and_then(|id| User::from_uid(Uid::from_raw(id)).ok()?);
        let runtime = caller.as_ref().map(|user| PathBuf::from(format!("/run/user/{}", user.uid)));
        let session = runtime.map_or_default(|dir| session(&dir));
        let has = |name: &str| variable(name).is_some() || session.iter().any(|(restored, _)| *restored == name);
        let has_display = ["DISPLAY", "WAYLAND_DISPLAY", "WSL_DISTRO_NAME"].into_iter().any(has);
        let program = variable("BROWSER").or_else(|| has_display.then(|| "xdg-open".into()))?;
        Some(Self { program, caller, session })
    }

    /// Whom it runs as.
    pub(super) fn user(&self) -> u32 {
        self.caller.as_ref().map_or_else(Uid::effective, |user| user.uid).as_raw()
    }

    pub(super) fn open(&self, link: &str) -> io::Result<()> {
        let mut command = tokio::process::Command::new(&self.program);
        // In its own process group, Ctrl-C does not end it.
        command.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        if let Some(user) = &self.caller {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw()).envs(self.session.clone());
            command.env("HOME", &user.dir).env("USER", &user.name).env("LOGNAME", &user.name).current_dir("/");
        }
        command.spawn().map(drop).map_err(|error| io::Error::other(format!("{}: {error}", self.program.display())))
    }
}

/// The variables of a desktop session, from its runtime directory.
fn session(runtime: &Path) -> Vec<(&'static str, OsString)> {
    let bus = format!("unix:path={}/bus", runtime.display());
    let candidates: [(_, _, OsString); 3] = [
        ("XDG_RUNTIME_DIR", "", runtime.into()),
        ("DBUS_SESSION_BUS_ADDRESS", "bus", bus.into()),
        ("WAYLAND_DISPLAY", "wayland-0", "wayland-0".into()),
    ];
    candidates
        .into_iter()
        .filter(|(_, file, _)| runtime.join(file).exists())
        .map(|(name, _, value)| (name, value))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_is_found_in_the_runtime_directory() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("wayland-0"), "").unwrap();
        let names: Vec<&str> = session(dir.path()).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["XDG_RUNTIME_DIR", "WAYLAND_DISPLAY"]);
        assert!(session(&dir.path().join("none")).is_empty());
    }
}
