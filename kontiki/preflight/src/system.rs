//! Checks for what Kontiki does not support on some distributions: SELinux and OpenRC.

use crate::{findings::Finding, host::Host, plan::Plan};

const START_SCRIPT: &str = "/etc/local.d/kontiki.start";

/// `None` unless SELinux is enforcing.
pub(crate) fn selinux(host: &Host) -> Option<Finding> {
    (host.read("/sys/fs/selinux/enforce").trim() == "1").then(|| {
        Finding::warning(
            "selinux",
            "SELinux is enforcing, but Kontiki does not confine containers with it, and rejects pods that have seLinuxOptions",
            "remove seLinuxOptions from your pods, or run `setenforce 0` and set SELINUX=permissive in /etc/selinux/config",
        )
    })
}

pub(crate) fn has_openrc(host: &Host) -> bool {
    host.exists("/run/openrc") && !host.exists("/run/systemd/system")
}

/// `None` unless the machine has booted with OpenRC, for which `kontiki install` writes no service.
pub(crate) fn openrc(host: &Host, plan: &Plan) -> Option<Finding> {
    if !has_openrc(host) {
        return None;
    }
    let services = host.list("/etc/runlevels/default");
    let has_script = host.exists(START_SCRIPT) && services.iter().any(|name| name == "local");
    if has_script || services.iter().any(|name| name.starts_with("kontiki")) {
        return Some(Finding::ok("openrc", "OpenRC has a script that starts Kontiki"));
    }
    let program = std::env::current_exe().unwrap_or_else(|_| "kontiki".into());
    let command = format!("{} install {}", program.display(), if plan.master { "server" } else { "agent" });
    let fix = format!(
        "run `printf '#!/bin/sh\\n{command}\\n' >{START_SCRIPT} && chmod +x {START_SCRIPT} && rc-update add local default`"
    );
    Some(Finding::warning("openrc", "Kontiki has no service for OpenRC, so nothing starts it after a reboot", fix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{findings::Level, host::fake};

    #[test]
    fn only_an_enforcing_selinux_is_reported() {
        let of = |files: &[(&str, &str)]| selinux(&fake(files).0);
        assert_eq!((of(&[]), of(&[("/sys/fs/selinux/enforce", "0")])), (None, None));
        of(&[("/sys/fs/selinux/enforce", "1")]).unwrap().assert(Level::Warning, &["seLinuxOptions", "setenforce 0"]);
    }

    #[test]
    fn openrc_is_reported_until_it_starts_kontiki() {
        let of = |paths: &[&str]| {
            let (host, _dir) = fake(&Vec::from_iter(paths.iter().map(|path| (*path, ""))));
            openrc(&host, &Plan::default())
        };
        let booted = "/run/openrc/softlevel";
        assert_eq!((of(&[]), of(&[booted, "/run/systemd/system/unit"])), (None, None));
        of(&[booted, START_SCRIPT]).unwrap().assert(Level::Warning, &["install agent", "rc-update add local"]);
        of(&[booted, START_SCRIPT, "/etc/runlevels/default/local"]).unwrap().assert(Level::Ok, &[]);
        of(&[booted, "/etc/runlevels/default/kontiki-agent"]).unwrap().assert(Level::Ok, &[]);
    }
}
