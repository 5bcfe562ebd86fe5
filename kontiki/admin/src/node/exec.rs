//! `kontiki node exec`: connects this process's streams and terminal to a program in a container.

use std::io::{self, Read as _, Write};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use futures_util::{SinkExt as _, StreamExt as _};
use http::Request;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::client::{Body, Connection};
use rustix::termios::{self, OptionalActions, Termios};
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use crate::local_service::LocalService;

const PIECE_BYTES: usize = 8192;

// The channels of the protocol `v5.channel.k8s.io`. Each message begins with one.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

#[derive(Args, Clone, Debug)]
pub(super) struct ProgramArgs {
    /// Pass the standard input to the program
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Give the program a terminal
    #[arg(short, long, requires = "stdin")]
    tty: bool,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

/// The program has exited with this code, which becomes the command's own.
#[derive(Debug, thiserror::Error)]
#[error("the program has exited with code {0}")]
pub struct ProgramFailed(pub u8);

/// `container` is `NAMESPACE/POD/CONTAINER`.
pub(super) async fn run(agent: LocalService, container: &str, args: &ProgramArgs) -> Result<()> {
    let _terminal = args.tty.then(RawTerminal::enter).transpose()?;
    let (mut to_agent, mut from_agent) = connect(agent, container, args).await?.into_stream().split();

    // A program may read no more until its output is taken, so a task of its own sends. kube's `exec` does both in one, and hangs.
    let (sender, mut messages) = mpsc::channel::<Vec<u8>>(1);
    tokio::spawn(async move {
        while let Some(message) = messages.recv().await {
            if to_agent.send(message.into()).await.is_err() {
                break;
            }
        }
    });
    if args.tty {
        forward_sizes(sender.clone())?;
    }
    if args.stdin {
        forward_input(sender);
    }

    while let Some(Ok(message)) = from_agent.next().await {
        if !message.is_binary() {
            continue;
        }
        match message.into_data().split_first() {
            Some((&STDOUT, piece)) => pass_on(piece, io::stdout())?,
            Some((&STDERR, piece)) => pass_on(piece, io::stderr())?,
            Some((&STATUS, status)) => return outcome(serde_json::from_slice(status)?),
            _ => {}
        }
    }
    bail!("the connection to the agent broke before the program exited")
}

fn outcome(status: Status) -> Result<()> {
    if status.status.as_deref() == Some("Success") {
        return Ok(());
    }

    let causes = status.details.and_then(|details| details.causes).unwrap_or_default();
    let exit = causes.into_iter().find(|cause| cause.reason.as_deref() == Some("ExitCode"));
    match exit.and_then(|cause| cause.message?.parse().ok()) {
        Some(code) => bail!(ProgramFailed(code)),
        None => bail!(status.message.unwrap_or_default()),
    }
}

async fn connect(agent: LocalService, container: &str, args: &ProgramArgs) -> Result<Connection> {
    let ProgramArgs { stdin, tty, command } = args;
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    let words = query.extend_pairs(command.iter().map(|word| ("command", word))).finish();
    let path = format!("/exec/{container}?input={stdin}&output=true&error=true&tty={tty}&{words}");

    let socket = tower::service_fn(move |request: Request<Body>| {
        let agent = agent.clone();
        async move { agent.send(request).await }
    });
    let request = Request::get(path).body(Vec::new())?;
    kube::Client::new(socket, "default").connect(request).await.map_err(|error| match error {
        kube::Error::Service(refusal) => anyhow!(refusal),
        other => other.into(),
    })
}

fn forward_sizes(messages: mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    let mut changes = signal(SignalKind::window_change())?;
    tokio::spawn(async move {
        while let Ok(size) = termios::tcgetwinsize(io::stdin()) {
            let size = json!({ "Width": size.ws_col, "Height": size.ws_row }).to_string();
            messages.send(message_on(RESIZE, size.as_bytes())).await.ok();
            changes.recv().await;
        }
    });
    Ok(())
}

/// A read of the standard input cannot be cancelled, so it has a thread for which nobody waits.
fn forward_input(messages: mpsc::Sender<Vec<u8>>) {
    std::thread::spawn(move || {
        let mut piece = [0; PIECE_BYTES];
        while let Ok(count @ 1..) = io::stdin().read(&mut piece) {
            messages.blocking_send(message_on(STDIN, &piece[..count]))?;
        }
        messages.blocking_send(message_on(CLOSE, &[STDIN]))
    });
}

fn message_on(channel: u8, content: &[u8]) -> Vec<u8> {
    [[channel].as_slice(), content].concat()
}

/// Passes each piece on as it arrives.
pub(super) async fn print(mut from: impl AsyncRead + Unpin) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    while let count @ 1.. = from.read(&mut piece).await? {
        pass_on(&piece[..count], io::stdout())?;
    }
    Ok(())
}

fn pass_on(piece: &[u8], mut to: impl Write) -> io::Result<()> {
    to.write_all(piece)?;
    to.flush()
}

/// Until it is dropped, every key goes to the program, even Ctrl-C. It holds the terminal's previous mode.
struct RawTerminal(Termios);

impl RawTerminal {
    fn enter() -> Result<Self> {
        let previous = termios::tcgetattr(io::stdin()).context("the standard input is no terminal: leave out -t")?;
        let mut raw = previous.clone();
        raw.make_raw();
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(previous))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0).ok();
    }
}
