//! Faults on an installed cluster, through a command of the operator such as ssh.
//!
//! The command gets a shell script on its standard input. That script detaches a process which makes the fault and undoes it, so
//! the fault's end depends on nothing outside its machine.

use std::{
    io::{self, IsTerminal as _},
    path::Path,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::text::printable;
use kontiki_access::{
    api_access::ApiAccess,
    connection::{Connection, TargetArgs},
};
use kontiki_host::shutdown;
use tokio::{
    io::AsyncWriteExt as _,
    process::Command,
    time::{sleep, timeout},
};

use self::inventory::{Inventory, Victim};
use crate::{
    args::FaultArgs,
    usage::{Usage, quoted},
};

mod inventory;

const SCRIPT: &str = include_str!("installed/fault.sh");
const DEFAULT_LENGTH: Duration = Duration::from_secs(30);
const SECONDS_MAX: u64 = 3600;
/// More than the script's own limit of two minutes.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
const RETURN_TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);

/// What is done to the machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Kill,
    Pause,
    Cut,
}

impl Kind {
    /// Its name in the script, and its description for the operator.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Kill => ("kill", "kills Kontiki's services on"),
            Self::Pause => ("pause", "pauses Kontiki's services on"),
            Self::Cut => ("cut", "drops the packets between the other machines and"),
        }
    }
}

/// Asks, makes the fault, and waits until the machine is back.
pub(crate) async fn run(kind: Kind, args: &FaultArgs, via: &str, say: &mut dyn FnMut(&str)) -> Result<()> {
    let seconds = seconds(args.single.length.unwrap_or(DEFAULT_LENGTH))?;
    ensure!(!via.trim().is_empty(), Usage("--via is empty: write it like 'ssh root@{address}'".into()));
    ensure!(
        !args.victim.victim.starts_with("zone/"),
        Usage("--via hits one machine: name one, or rehearse the loss of a zone with `kontiki up --zones`".into())
    );
    let access = connect(args)?;
    let inventory = Inventory::read(&access).await?;
    let victim = inventory.victim(&args.victim.victim)?;
    let rules = if kind == Kind::Cut { inventory.cut_rules(&victim, seconds)? } else { String::new() };
    let (remote, Victim { name, address }, (fault, does)) = (Remote::new(via, &victim), &victim, kind.words());
    say(&format!("This {does} {name} ({address}) for {seconds} s, through `{}`.", remote.command));
    if !inventory.has_quorum_without(name) {
        say("Warning: the masters have no quorum meanwhile, so the API takes no writes.");
    }
    if !args.yes {
        confirm(say)?;
    }
    let stop = shutdown::on_signal();
    let arguments = [fault, &seconds.to_string(), &address.to_string(), &rules, SCRIPT];
    let last_step = match stop.run_until_cancelled(remote.step("start", &arguments)).await {
        Some(Ok(())) => {
            say(&format!("The fault has begun. {name} ends it by itself after {seconds} s; Ctrl-C ends it now."));
            stop.run_until_cancelled(sleep(Duration::from_secs(seconds))).await;
            "end"
        }
        // Ctrl-C also ends the operator's command, and that may be noticed first.
        Some(Err(error)) if timeout(PAUSE, stop.cancelled()).await.is_err() => {
            return Err(error.context(format!("cannot {fault} {name}")));
        }
        Some(Err(_)) | None => {
            say(&format!(
                "The fault may have begun, so it is cancelled. At the latest, {name} ends it after {seconds} s."
            ));
            "cancel"
        }
    };
    let finish = async {
        let ended = remote.step(last_step, &[]).await;
        ended.with_context(|| format!("cannot confirm that the fault on {name} has ended"))?;
        say("The fault has ended.");
        let back = timeout(RETURN_TIMEOUT, async {
            while !Inventory::read(&access).await.is_ok_and(|inventory| inventory.works(name)) {
                sleep(PAUSE).await;
            }
        });
        back.await.with_context(|| format!("{name} is not back: `kontiki status` shows more"))
    };
    shutdown::on_signal().run_until_cancelled(finish).await.context("it was interrupted")??;
    say(&format!("{name} is back."));
    Ok(())
}

fn seconds(length: Duration) -> Result<u64, Usage> {
    let is_allowed = length.subsec_nanos() == 0 && length.as_secs() <= SECONDS_MAX;
    is_allowed.then_some(length.as_secs()).ok_or_else(|| Usage("--for takes whole seconds from 1s to 1h".into()))
}

fn connect(args: &FaultArgs) -> Result<ApiAccess> {
    // The flag's default is that of a local cluster.
    let dir = Some(args.victim.folder.dir.clone()).filter(|dir| dir != Path::new(".kontiki"));
    let connection =
        Connection::find(&TargetArgs { dir, kubeconfig: args.kubeconfig.clone(), context: args.context.clone() })?;
    ensure!(
        !matches!(connection, Connection::Local(..)),
        Usage("this is a cluster of `kontiki up`: leave --via out, or name an installed one with --kubeconfig".into())
    );
    connection.api()
}

fn confirm(say: &mut dyn FnMut(&str)) -> Result<()> {
    ensure!(
        io::stdin().is_terminal(),
        Usage("nothing was done, because there is no terminal to ask at: add --yes".into())
    );
    ensure!(kontiki_host::text::confirm(say)?, "nothing was done");
    Ok(())
}

/// The way to one fault on its machine.
struct Remote {
    command: String,
    id: u32,
}

impl Remote {
    fn new(via: &str, victim: &Victim) -> Self {
        let via = via.trim().replace("{name}", &victim.name).replace("{address}", &victim.address.to_string());
        Self { command: format!("{via} sh"), id: rand::random() }
    }

    /// Runs a step of the script. Its arguments go with it, because ssh would split those of a command line again.
    async fn step(&self, step: &str, arguments: &[&str]) -> Result<()> {
        let arguments = Vec::from_iter(arguments.iter().map(|text| quoted(text))).join(" ");
        // A shell runs nothing of a group whose end has not arrived.
        let input = format!("{{ exec sh -c {} fault.sh {step} {} {arguments}; }}\n", quoted(SCRIPT), self.id);
        let mut shell = Command::new("sh");
        shell.args(["-c", &self.command]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = shell.kill_on_drop(true).spawn().context("cannot run sh")?;
        let mut stdin = child.stdin.take().context("a pipe was asked for")?;
        let send = async move { stdin.write_all(input.as_bytes()).await };
        let ended = timeout(COMMAND_TIMEOUT, async { tokio::join!(send, child.wait_with_output()) }).await;
        let (sent, output) = ended.with_context(|| format!("`{}` does not end", self.command))?;
        let output = output?;
        let complaint = printable(&String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; "));
        ensure!(output.status.success(), "`{}` failed ({}): {complaint}", self.command, output.status);
        ensure!(
            sent.is_ok()
                && String::from_utf8_lossy(&output.stdout).contains(&format!("kontiki-chaos: {step} succeeded")),
            "`{}` did not run the script: --via must pass on its standard input and output, as `ssh root@{{address}}` does",
            self.command
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_step_counts_only_if_the_whole_script_has_run() {
        let victim = Victim { name: "m2".into(), address: [127, 0, 0, 2].into() };
        // Ending a fault that does not exist changes nothing.
        let end =
            async |via| Remote::new(via, &victim).step("end", &["it's $(exit 1)"]).await.map_err(|why| why.to_string());
        end("test {name}@{address} = m2@127.0.0.2 &&").await.unwrap();
        assert!(end("true").await.unwrap_err().contains("must pass on its standard input"));
        assert!(end("head -c -3 |").await.unwrap_err().contains("failed (exit status: 2)"));
        assert!(end("echo no route >&2; false").await.unwrap_err().ends_with("): no route"));
    }

    #[test]
    fn a_fault_lasts_whole_seconds_and_at_most_an_hour() {
        let allowed = [500, 1000, 3_600_000, 3_601_000].map(|millis| seconds(Duration::from_millis(millis)).ok());
        assert_eq!(allowed, [None, Some(1), Some(3600), None]);
    }
}
