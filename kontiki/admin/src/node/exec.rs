//! `kontiki node exec`: connects this process's streams and terminal to a program in a container.

use std::io::{self, Read as _, Write};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use http::{Request, Uri};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, AttachParams, AttachedProcess, TerminalSize};
use rustix::termios::{self, OptionalActions, Termios};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    signal::unix::{SignalKind, signal},
};

use crate::local_service::LocalService;

const PIECE_BYTES: usize = 8192;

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
    let mut process = start(agent, container, args).await?;
    if let Some(input) = process.stdin() {
        forward_input(input);
    }
    if let Some(mut sizes) = process.terminal_size() {
        let mut changes = signal(SignalKind::window_change())?;
        tokio::spawn(async move {
            while let Ok(size) = termios::tcgetwinsize(io::stdin()) {
                sizes.try_send(TerminalSize { width: size.ws_col, height: size.ws_row }).ok();
                changes.recv().await;
            }
        });
    }

    let status = process.take_status().context("the program has no status")?;
    tokio::try_join!(print(process.stdout(), io::stdout()), print(process.stderr(), io::stderr()))?;
    let status = status.await.context("the connection to the agent broke before the program exited")?;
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

/// The agent speaks the protocol of `pods/exec`, so kube's client only needs the kubelet's path and parameters.
async fn start(agent: LocalService, container: &str, args: &ProgramArgs) -> Result<AttachedProcess> {
    let ProgramArgs { stdin, tty, command } = args;
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    let words = query.extend_pairs(command.iter().map(|word| ("command", word))).finish();
    let uri = Uri::try_from(format!("/exec/{container}?input={stdin}&output=true&error=true&tty={tty}&{words}"))?;

    let redirect = tower::service_fn(move |mut request: Request<kube::client::Body>| {
        *request.uri_mut() = uri.clone();
        let agent = agent.clone();
        async move { agent.send(request).await }
    });
    let pods: Api<Pod> = Api::default_namespaced(kube::Client::new(redirect, "default"));
    let streams = AttachParams::default().stdin(*stdin).tty(*tty).stderr(!tty);
    pods.exec("pod", command, &streams).await.map_err(|error| match error {
        kube::Error::Service(refusal) => anyhow!(refusal),
        other => other.into(),
    })
}

/// A read of the standard input cannot be cancelled, so it has a thread for which nobody waits.
fn forward_input(mut input: impl AsyncWrite + Unpin + Send + 'static) {
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        let mut piece = [0; PIECE_BYTES];
        while let Ok(count @ 1..) = io::stdin().read(&mut piece) {
            runtime.block_on(input.write_all(&piece[..count]))?;
        }
        runtime.block_on(input.shutdown())
    });
}

/// Passes each piece on as it arrives.
pub(super) async fn print(from: Option<impl AsyncRead + Unpin>, mut to: impl Write) -> io::Result<()> {
    let Some(mut from) = from else { return Ok(()) };
    let mut piece = vec![0; PIECE_BYTES];
    while let count @ 1.. = from.read(&mut piece).await? {
        to.write_all(&piece[..count])?;
        to.flush()?;
    }
    Ok(())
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
