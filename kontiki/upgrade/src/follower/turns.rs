//! A service's part in a rollout: it reports, receives the cluster's settings, and restarts or reboots in its turn.

use std::{env, fs, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use kontiki_host::systemd::SOCKET_VARIABLE;
use tokio::{
    process::Command,
    time::{Instant, sleep, timeout},
};

use super::{EXCHANGE_TIMEOUT, Link, PAUSE, prove_ready};
use crate::{
    launcher::check_restart,
    protocol::failure_text,
    rollout::{Action, Report, Task},
    settings::{
        Wanted,
        keeper::{Keeper, Standing},
    },
};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// A reboot command that still runs after this time is left running.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns when the service is to restart.
pub(super) async fn run<L: Link>(link: &L, keeper: &Keeper, reboot_command: Option<&str>) {
    if let Some(limit) = keeper.trial() {
        if timeout(limit, prove_ready(link, false)).await.is_err() {
            keeper.fail_turn(&format!("it was not ready after {} s with the new settings", limit.as_secs()));
            return;
        }
        keeper.pass_trial();
    }

    let boot = fs::read_to_string(BOOT_ID).unwrap_or_default().trim().to_owned();
    let reboot_command = reboot_command.or_else(|| is_service_of_systemd().then_some("systemctl reboot"));
    let mut wanted = Wanted::default();
    loop {
        let is_outdated = wanted.revision != 0 && !keeper.follow(&wanted.values);
        let Standing { turn, failure, edited, overridden } = keeper.standing();
        let report = Report {
            is_ready: link.is_ready(),
            boot: boot.clone(),
            can_reboot: reboot_command.is_some() && !boot.is_empty(),
            revision: wanted.revision,
            is_outdated,
            edited,
            overridden,
            turn,
            failure,
        };

        let sent = Instant::now();
        let order =
            timeout(EXCHANGE_TIMEOUT, link.check_in(&report)).await.ok().and_then(Result::ok).unwrap_or_default();
        if let Some(settings) = order.settings {
            wanted = settings;
            continue;
        }

        // An order that reaches a paused process may have been cancelled since.
        let is_due = |task: &Task| task.turn != turn && sent.elapsed() < EXCHANGE_TIMEOUT;
        if let Some(task) = order.task.filter(is_due) {
            let reboot_command = reboot_command.filter(|_| task.boot == boot);
            match take_turn(&task, keeper, &wanted, reboot_command).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    keeper.fail_turn(&failure_text(&error));
                }
            }
        }
        sleep(if order.is_moving { PAUSE } else { L::IDLE_PAUSE }).await;
    }
}

/// True if the service is to restart. `reboot_command` is `None` if the machine has rebooted since the turn began.
async fn take_turn(task: &Task, keeper: &Keeper, wanted: &Wanted, reboot_command: Option<&str>) -> Result<bool> {
    keeper.begin_turn(task.turn)?;
    tracing::info!("it is this service's turn in a {}", task.action);
    match (task.action, reboot_command) {
        (Action::Configure, _) if !keeper.apply(&wanted.values, task.timeout_seconds)? => Ok(false),
        (Action::Configure | Action::Restart, _) => check_restart().map(|()| true),
        (Action::Reboot, Some(command)) => {
            check_restart()?;
            reboot(command).await.map(|()| false)
        }
        (Action::Reboot, None) => Ok(false),
    }
}

/// Whether the systemd that manages this machine has started this very process.
///
/// A host of `kontiki up` sees the real machine's systemd, and may have inherited its variables. It must never reboot that machine.
fn is_service_of_systemd() -> bool {
    env::var("SYSTEMD_EXEC_PID") == Ok(std::process::id().to_string())
        && std::os::unix::process::parent_id() == 1
        && fs::read_to_string("/proc/1/comm").is_ok_and(|name| name.trim() == "systemd")
        && Path::new("/run/systemd/system").is_dir()
}

async fn reboot(line: &str) -> Result<()> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]).env_remove(SOCKET_VARIABLE).stdin(Stdio::null()).process_group(0);
    let Ok(status) = timeout(COMMAND_TIMEOUT, command.status()).await else { return Ok(()) };

    // The shutdown itself may end the command with a signal.
    let status = status.context("cannot start the reboot command")?;
    ensure!(
        status.code().is_none_or(|code| code == 0),
        "the reboot command has failed ({status}); see the service's log"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_systemd_did_not_start_has_no_way_to_reboot() {
        assert!(!is_service_of_systemd());
    }

    #[tokio::test]
    async fn a_turn_is_on_the_disk_before_its_command_runs_and_a_failure_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let keeper = Keeper::new(dir.path());
        let task = Task { turn: 41, action: Action::Reboot, boot: String::new(), timeout_seconds: 1 };
        let finds_turn = format!("grep -q 41 {}/settings/state.json", dir.path().display());
        assert!(!take_turn(&task, &keeper, &Wanted::default(), Some(&finds_turn)).await.unwrap());
        assert!(take_turn(&task, &keeper, &Wanted::default(), Some("exit 3")).await.is_err());
    }
}
