//! Runs the master and the agent as systemd units or, on a machine without systemd, as detached processes.

use std::{
    fs::{self, OpenOptions},
    os::unix::{
        fs::{MetadataExt as _, OpenOptionsExt as _},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
pub(super) use kontiki_access::service_log::LOG_DIR;
use kontiki_access::service_log::ServiceLog;
use kontiki_config::{Config, Service};
use kontiki_host::{
    files::{self, PathContext as _},
    process::Process,
};
use kontiki_local_cluster::program;
use kontiki_master::ServerArgs;
use kontiki_upgrade::settings::keeper;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

const SERVER_UNIT: &str = include_str!("../../../packaging/systemd/kontiki-server.service");
const AGENT_UNIT: &str = include_str!("../../../packaging/systemd/kontiki-agent.service");
const PACKAGED_PROGRAM: &str = "/usr/bin/kontiki";
const PACKAGED_UNITS: [&str; 2] = ["/usr/lib/systemd/system", "/lib/systemd/system"];
const OWN_UNITS: &str = "/etc/systemd/system";
/// The first line of the units that `install` writes. It replaces and removes no others.
const MARK: &str = "# Written by `kontiki install`; change it with `systemctl edit`.\n";
/// Without systemd: where the process IDs are.
pub(super) const RUN_DIR: &str = "/run/kontiki";
/// How long a process may take to exit after a signal, and the pause between two checks.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_PAUSE: Duration = Duration::from_millis(20);
const LOG_LINES: usize = 8;

/// What a service is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Not started, or waiting for its turn to start.
    Inactive,
    /// It has not yet told systemd that it is ready.
    Starting,
    Active,
    Exited,
}

impl State {
    pub(super) fn is_running(self) -> bool {
        matches!(self, Self::Starting | Self::Active)
    }

    /// From the output of `systemctl show`.
    fn of_unit(properties: &str) -> Self {
        let value = |name: &str| properties.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        match value("ActiveState=") {
            _ if value("SubState=").contains("auto-restart") => Self::Exited,
            "active" | "reloading" => Self::Active,
            "activating" | "deactivating" => Self::Starting,
            "failed" => Self::Exited,
            _ => Self::Inactive,
        }
    }
}

pub(super) struct Manager {
    pub(super) has_systemd: bool,
    pub(super) program: PathBuf,
    /// The `--shutdown-delay-duration` of the installed master.
    shutdown_delay: Duration,
}

impl Manager {
    pub(super) fn of_this_machine() -> Result<Self> {
        let program = std::env::current_exe().context("cannot find this program's executable")?;
        // The test of sd_booted(3).
        let has_systemd = Path::new("/run/systemd/system").is_dir();

        // A mistake in the file is reported by whoever needs the rest of it.
        let file = Config::read(Path::new(kontiki_host::config_file::PATH)).ok().flatten();
        let master = file.and_then(|(_, config)| config.args_of::<ServerArgs>(Service::Server).ok());
        let inherited = |args: &ServerArgs| keeper::inherited(&args.dir, "shutdown-delay-duration");
        let inherited = master.as_ref().and_then(inherited).and_then(|text| apimachinery::duration::parse(&text).ok());
        let shutdown_delay = inherited.or(master.map(|args| args.shutdown_delay_duration)).unwrap_or_default();
        Ok(Self { has_systemd, program, shutdown_delay })
    }

    /// A text that changes when the program is replaced.
    pub(super) fn program_identity(&self) -> Result<String> {
        let file = fs::metadata(&self.program).cannot("read", &self.program)?;
        Ok(format!("{} {} {}.{}", self.program.display(), file.len(), file.mtime(), file.mtime_nsec()))
    }

    /// Whether [`Self::install`] can work.
    pub(super) fn check(&self, service: Service) -> Result<()> {
        if !self.has_systemd {
            return Ok(());
        }
        let own = own_unit(service);
        ensure!(
            fs::read_to_string(&own).ok().is_none_or(|text| text.starts_with(MARK)),
            "`kontiki install` did not write {own}: stop that service, move its flags to /etc/kontiki/config.yaml, and remove the file"
        );
        if is_packaged(service) {
            ensure!(
                self.program == Path::new(PACKAGED_PROGRAM),
                "the kontiki package is installed: run {PACKAGED_PROGRAM}, or remove the package"
            );
        }
        unit_text(service, &self.program).map(drop)
    }

    /// Makes the service start at boot.
    pub(super) fn install(&self, service: Service) -> Result<()> {
        if !self.has_systemd {
            return Ok(());
        }
        if is_packaged(service) {
            remove_own_unit(service)?;
        } else {
            super::write(&own_unit(service), &unit_text(service, &self.program)?, 0o644)?;
        }
        // This also makes systemd read the units again.
        systemctl(&["enable", &unit(service)]).map(drop)
    }

    /// Stops the service and undoes [`Self::install`]. The units of the package stay, disabled.
    pub(super) async fn remove(&self, service: Service) -> Result<()> {
        self.stop(service).await?;
        if self.has_unit(service) {
            systemctl(&["disable", &unit(service)])?;
            remove_own_unit(service)?;
            systemctl(&["daemon-reload"])?;
            if let Err(error) = systemctl(&["reset-failed", &unit(service)]) {
                tracing::debug!(%error, "the unit had not failed");
            }
        }
        Ok(())
    }

    fn has_unit(&self, service: Service) -> bool {
        self.has_systemd && (is_packaged(service) || Path::new(&own_unit(service)).exists())
    }

    pub(super) fn state(&self, service: Service) -> Result<State> {
        if self.has_systemd {
            return Ok(State::of_unit(&systemctl(&["show", "--property=ActiveState,SubState", &unit(service)])?));
        }
        let is_alive = Process::load(&pid_file(service)).is_some_and(|process| process.is_alive());
        Ok(if is_alive { State::Active } else { State::Exited })
    }

    /// Starts a new process of the service, after the present one has exited.
    pub(super) async fn restart(&self, service: Service) -> Result<()> {
        self.stop(service).await?;
        if self.has_systemd {
            if self.state(service)? == State::Exited {
                systemctl(&["reset-failed", &unit(service)])?;
            }
            return systemctl(&["start", "--no-block", &unit(service)]).map(drop);
        }
        files::private_folder(Path::new(LOG_DIR))?;
        fs::create_dir_all(RUN_DIR).with_context(|| format!("cannot create {RUN_DIR}"))?;
        let log = OpenOptions::new().create(true).append(true).mode(0o600).open(log_file(service))?;
        let mut command = Command::new(&self.program);
        command.arg(service.name()).envs(super::Proxies::stored().0).current_dir("/").process_group(0);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // Their values are in the configuration file now, except for the token.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"KONTIKI_")) {
            command.env_remove(name);
        }
        let child = command.spawn().cannot("start", &self.program)?;
        if service == Service::Server {
            // As its unit would. The agent protects itself.
            node_agent_runtime::runtime::protect_from_oom_killer(child.id());
        }
        Process::find(i32::try_from(child.id())?).map_or(Ok(()), |process| process.save(&pid_file(service)))
    }

    pub(super) async fn stop(&self, service: Service) -> Result<()> {
        if self.has_unit(service) {
            systemctl(&["stop", &unit(service)])?;
        }
        let Some(process) = Process::load(&pid_file(service)) else { return Ok(()) };
        let delay = if service == Service::Server { self.shutdown_delay } else { Duration::ZERO };
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            process.signal(signal)?;
            let deadline = Instant::now() + delay + STOP_TIMEOUT;
            while process.is_alive() && Instant::now() < deadline {
                sleep(STOP_PAUSE).await;
            }
        }
        process.await_release();
        files::remove_durably(&pid_file(service))
    }

    /// Where the service's log is, and its last lines.
    pub(super) fn log(&self, service: Service) -> String {
        let place = ServiceLog::installed(service.name());
        let text = place.tail().unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        format!("The end of its log ({place}):\n  {}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n  "))
    }
}

fn unit(service: Service) -> String {
    format!("kontiki-{}.service", service.name())
}

fn own_unit(service: Service) -> String {
    format!("{OWN_UNITS}/{}", unit(service))
}

fn is_packaged(service: Service) -> bool {
    PACKAGED_UNITS.iter().any(|dir| Path::new(dir).join(unit(service)).exists())
}

fn remove_own_unit(service: Service) -> Result<()> {
    let path = own_unit(service);
    let is_ours = fs::read_to_string(&path).is_ok_and(|text| text.starts_with(MARK));
    if is_ours { files::remove_durably(Path::new(&path)) } else { Ok(()) }
}

fn unit_text(service: Service, program: &Path) -> Result<String> {
    let is_plain = |path: &&str| path.chars().all(|it| it.is_ascii_alphanumeric() || "/._-+@".contains(it));
    let Some(program) = program.to_str().filter(is_plain) else {
        bail!("a unit cannot name {}: copy it to /usr/local/bin/kontiki, and run that", program.display());
    };
    let template = if service == Service::Server { SERVER_UNIT } else { AGENT_UNIT };
    Ok(format!("{MARK}{}", template.replace(PACKAGED_PROGRAM, program)))
}

fn pid_file(service: Service) -> PathBuf {
    Path::new(RUN_DIR).join(format!("{}.pid", service.name()))
}

fn log_file(service: Service) -> String {
    format!("{LOG_DIR}/{}.log", service.name())
}

fn systemctl(arguments: &[&str]) -> Result<String> {
    let output = Command::new("systemctl").args(arguments).output().context("cannot run systemctl")?;
    program::stdout(&output, &format!("`systemctl {}` failed", arguments.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_names_this_program_unless_systemd_would_misread_its_path() {
        for service in Service::ALL {
            let text = unit_text(service, Path::new("/opt/bin/kontiki")).unwrap();
            assert!(text.contains(&format!("\nExecStart=/opt/bin/kontiki {}\n", service.name())), "{text}");
        }
        for path in ["/my tools/kontiki", "/a%h/kontiki", "/a\nUser=x"] {
            assert!(unit_text(Service::Agent, Path::new(path)).is_err(), "{path}");
        }
    }

    #[test]
    fn a_unit_that_waits_for_its_restart_has_exited() {
        for (active, sub, state) in [
            ("activating", "auto-restart", State::Exited),
            ("activating", "start", State::Starting),
            ("active", "running", State::Active),
            ("failed", "failed", State::Exited),
            ("inactive", "dead", State::Inactive),
        ] {
            assert_eq!(State::of_unit(&format!("ActiveState={active}\nSubState={sub}\n")), state);
        }
    }
}
