//! AppArmor: whether the node has it, which profiles are loaded, and the runtime's default profile.

use std::{fs, io, path::Path, process::Stdio, sync::OnceLock, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use tokio::io::AsyncWriteExt;

use super::{AppArmor, Error, Runtime, StartError, StartReason};

const ENABLED: &str = "/sys/module/apparmor/parameters/enabled";
const PROFILES: &str = "/sys/kernel/security/apparmor/profiles";
const PARSERS: [&str; 2] = ["/sbin/apparmor_parser", "/usr/sbin/apparmor_parser"];
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Names the kernel features that the rules are written for. Without it a newer parser enforces other things.
const FEATURES: &str = "/etc/apparmor.d/abi/3.0";
const DEFAULT_NAME: &str = "kontiki-default";
/// Forbids mounts, the kernel's own settings, and signalling or tracing processes under another profile. It also
/// forbids the two address families that seccomp refuses, since a filter cannot see the arguments of socketcall(2).
const DEFAULT_PROFILE: &str = "
profile kontiki-default flags=(attach_disconnected, mediate_deleted) {
  capability,
  file,
  network,
  umount,
  signal (receive),
  signal (send) peer=kontiki-default,
  ptrace (readby, tracedby),
  ptrace (read, trace) peer=kontiki-default,

  deny mount,
  deny network alg,
  deny network vsock,
  deny /proc/{kcore,sysrq-trigger} rwklx,
  deny /proc/* w,
  deny /proc/{[^0-9s/]*,s,s[^y/]*,sy,sy[^s/]*,sys?*}/** w,
  deny /proc/sys/[^k]** wkl,
  deny /proc/sys/kernel/{[^s],s[^h],sh[^m]}** wkl,
  deny /sys/{[^f],f[^s]}*/** wklx,
  deny /sys/fs/{[^c],c[^g],cg[^r]}*/** wklx,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwklx,
}
";

/// Whether the kernel enforces AppArmor profiles.
pub fn is_enabled() -> bool {
    fs::read_to_string(ENABLED).is_ok_and(|text| text.starts_with('Y')) && Path::new(PROFILES).exists()
}

/// Whether the kernel has a profile of this name.
pub fn is_loaded(name: &str) -> bool {
    lists(&fs::read_to_string(PROFILES).unwrap_or_default(), name)
}

/// Each line is a name and a mode in parentheses.
fn lists(profiles: &str, name: &str) -> bool {
    profiles.lines().filter_map(|line| line.rsplit_once(" (")).any(|(listed, _)| listed == name)
}

/// The one load of the default profile. It outlives a container's start that times out: on a slow machine, a parser that began again
/// with each start would never finish.
#[derive(Debug, Default)]
pub(super) struct DefaultProfile(OnceLock<Shared<BoxFuture<'static, Result<(), String>>>>);

impl DefaultProfile {
    /// Only the first caller's `load` is run.
    async fn load_once(&self, load: impl Future<Output = Result<(), String>> + Send + 'static) -> Result<(), String> {
        self.0.get_or_init(|| load.boxed().shared()).clone().await
    }
}

impl Runtime {
    /// The name of the profile to apply. The default one is loaded at its first use.
    pub(super) async fn apparmor_profile(&self, wanted: &AppArmor, privileged: bool) -> Result<Option<String>, Error> {
        let failed = |message| Error::from(StartError { reason: StartReason::Create, message });
        match wanted {
            AppArmor::Localhost(name) if is_loaded(name) => Ok(Some(name.clone())),
            AppArmor::Localhost(name) => Err(failed(format!("AppArmor profile {name:?} is not loaded on this node"))),
            AppArmor::Unconfined => Ok(None),
            AppArmor::DefaultIfAvailable | AppArmor::RuntimeDefault if privileged => Ok(None),
            AppArmor::DefaultIfAvailable | AppArmor::RuntimeDefault => {
                match self.inner.default_apparmor.load_once(load_default()).await {
                    Ok(()) => Ok(Some(DEFAULT_NAME.to_owned())),
                    Err(_) if *wanted == AppArmor::DefaultIfAvailable => Ok(None),
                    Err(why) => Err(failed(format!("cannot apply the default AppArmor profile: {why}"))),
                }
            }
        }
    }
}

async fn load_default() -> Result<(), String> {
    if !is_enabled() {
        return Err("AppArmor is not enabled on the host".to_owned());
    }
    let loaded = tokio::time::timeout(LOAD_TIMEOUT, run_parser()).await.unwrap_or_else(|late| Err(late.into()));
    loaded.map_err(|error| {
        tracing::warn!(%error, "containers run without the default AppArmor profile");
        error.to_string()
    })
}

async fn run_parser() -> io::Result<()> {
    let parser = PARSERS.into_iter().find(|path| Path::new(path).exists());
    let missing = || io::Error::other("apparmor_parser is missing: install it and restart the agent");
    let mut child = tokio::process::Command::new(parser.ok_or_else(missing)?)
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        let features = if Path::new(FEATURES).exists() { "abi <abi/3.0>," } else { "" };
        stdin.write_all([features, DEFAULT_PROFILE].concat().as_bytes()).await?;
    }
    let output = child.wait_with_output().await?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("apparmor_parser: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the default profile of containerd 2.3.4 (`contrib/apparmor/template.go`) denies reading and writing.
    const CONTAINERD: &[(&str, &str)] = &[
        ("/proc/kcore", "rw"),
        ("/proc/sysrq-trigger", "rw"),
        ("/proc/mtrr", "w"),
        ("/proc/1/oom_score_adj", ""),
        ("/proc/12345/attr/current", ""),
        ("/proc/acpi/wakeup", "w"),
        ("/proc/bus/pci/a", ""),
        ("/proc/fs/nfsd/a", "w"),
        ("/proc/irq/1/smp_affinity", "w"),
        ("/proc/scsi/scsi", "w"),
        ("/proc/sysvipc/shm", "w"),
        ("/proc/sys/fs/file-max", "w"),
        ("/proc/sys/net/core/somaxconn", "w"),
        ("/proc/sys/user/max_user_namespaces", "w"),
        ("/proc/sys/vm/drop_caches", "w"),
        ("/proc/sys/kernel/core_pattern", "w"),
        ("/proc/sys/kernel/modprobe", "w"),
        ("/proc/sys/kernel/shmmax", ""),
        ("/proc/sys/kernel/sem", ""),
        ("/proc/sys/kernel/sysrq", ""),
        ("/sys/class/net/a", "w"),
        ("/sys/kernel/uevent_helper", "w"),
        ("/sys/firmware/efi/a", "rw"),
        ("/sys/fs/bpf/a", "w"),
        ("/sys/fs/cifs/a", "w"),
        ("/sys/fs/cgroup/a/cgroup.procs", ""),
        ("/sys/kernel/security/a", "rw"),
        ("/sys/devices/virtual/powercap/a", "rw"),
        ("/etc/hosts", ""),
    ];
    /// containerd's patterns for processes and for `shm*` let these be written too.
    const STRICTER: [&str; 3] = ["/proc/bus/pci/a", "/proc/sys/kernel/sem", "/proc/sys/kernel/sysrq"];

    #[tokio::test]
    async fn a_load_goes_on_after_the_start_that_began_it_is_given_up() {
        let (profile, (finish, finished)) = (DefaultProfile::default(), tokio::sync::oneshot::channel());
        let first = profile.load_once(async { finished.await.map_err(|error| error.to_string()) });
        assert_eq!(first.now_or_never(), None);
        finish.send(()).expect("the load was not dropped");
        assert_eq!(profile.load_once(async { Err("it began again".to_owned()) }).await, Ok(()));
    }

    #[test]
    fn the_same_paths_are_denied_as_by_containerd() {
        let syntax = [("**", "\0"), ("*", "[^/]*"), ("?", "[^/]"), ("\0", ".*"), ("{", "("), ("}", ")"), (",", "|")];
        let rules = Vec::from_iter(DEFAULT_PROFILE.lines().filter_map(|line| {
            let (glob, modes) = line.strip_prefix("  deny /")?.split_once(' ')?;
            let pattern = syntax.iter().fold(glob.to_owned(), |pattern, (from, to)| pattern.replace(from, to));
            Some((regex::Regex::new(&format!("^/{pattern}$")).unwrap(), modes))
        }));
        for (path, theirs) in CONTAINERD {
            let is_denied =
                |mode: &char| rules.iter().any(|(glob, modes)| modes.contains(*mode) && glob.is_match(path));
            let expected = if STRICTER.contains(path) { "w" } else { theirs };
            assert_eq!(String::from_iter("rw".chars().filter(is_denied)), expected, "{path}");
        }
    }

    #[test]
    fn profiles_are_found_by_their_whole_name() {
        let profiles = "web (enforce)\nwith (odd) name (complain)\n";
        assert!(lists(profiles, "web") && lists(profiles, "with (odd) name"));
        assert!(!lists(profiles, "we") && !lists(profiles, "with") && !lists(profiles, ""));
    }
}
