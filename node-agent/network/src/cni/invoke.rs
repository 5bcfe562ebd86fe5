//! Executes one plugin, with limits on its time and its output.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use apimachinery::view::View as _;
use rustix::process::{Pid, PidfdFlags, Signal};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use super::config::{Plugin, type_of};
use super::documents::Failure;

const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const OUTPUT_MAX: u64 = 1 << 20;
/// How much of a plugin's words a message quotes.
const QUOTE_MAX: usize = 600;
pub(super) const CONTAINER_ID: &str = "CNI_CONTAINERID";

/// One command, for each plugin of a list.
pub(super) struct Call<'a> {
    pub(super) command: &'static str,
    pub(super) bin_dirs: &'a [PathBuf],
    /// Those that name an attachment.
    pub(super) variables: Vec<(&'static str, String)>,
    pub(super) timeout: Duration,
}

/// A plugin's process. It is killed with its children if this is dropped before it has been waited for.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(pid) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            rustix::process::kill_process_group(pid, Signal::KILL).ok();
        }
    }
}

pub(super) fn find(name: &str, bin_dirs: &[PathBuf]) -> Result<PathBuf, String> {
    bin_dirs.iter().map(|dir| dir.join(name)).find(|path| path.is_file()).ok_or_else(|| {
        format!("the plugin {name:?} is not in {}: install it there, or set --cni-bin-dir", joined(bin_dirs))
    })
}

fn joined(dirs: &[PathBuf]) -> String {
    dirs.iter().map(|dir| dir.to_string_lossy()).collect::<Vec<_>>().join(":")
}

impl Call<'_> {
    /// Returns the result of ADD, and null for the other commands.
    pub(super) async fn run(&self, request: Plugin) -> Result<Value, String> {
        let name = type_of(&request).to_owned();
        let failed = |why: String| format!("plugin type={name:?} failed ({}): {why}", self.command.to_lowercase());
        let program = find(&name, self.bin_dirs).map_err(failed)?;
        let ended = tokio::time::timeout(self.timeout, self.execute(&program, Value::from(request).to_string())).await;
        let ended =
            ended.map_err(|_| failed(format!("it did not finish within {:?}, and was killed", self.timeout)))?;
        let (status, output, log) = ended.map_err(|error| failed(error.to_string()))?;
        let said = serde_json::from_slice::<Value>(&output).ok().filter(Value::is_object);
        match (status.success(), said) {
            (true, _) if self.command != "ADD" => Ok(Value::Null),
            (true, Some(result)) => Ok(result),
            (true, None) => Err(failed(format!("it printed no result, but {:?}", quote(&output)))),
            (false, Some(error)) if Failure::of(&error).message().is_some() => {
                let error = Failure::of(&error);
                let parts = error.message().into_iter().chain(error.details());
                Err(failed(quote(parts.collect::<Vec<_>>().join("; ").as_bytes())))
            }
            (false, _) => Err(failed(format!("{status}: {}", quote(if log.is_empty() { &output } else { &log })))),
        }
    }

    /// Returns its status, its output, and the end of its log.
    async fn execute(&self, program: &Path, input: String) -> io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
        let path = std::env::var("PATH").map_or_else(|_| SYSTEM_PATH.to_owned(), |own| format!("{own}:{SYSTEM_PATH}"));
        let mut command = Command::new(program);
        // The agent's own variables may hold its token.
        command.env_clear().env("PATH", path).env("CNI_COMMAND", self.command).env("CNI_PATH", joined(self.bin_dirs));
        command.envs(self.variables.clone()).current_dir("/").process_group(0);
        let mut group = Group(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?);
        let pipes = group.0.stdin.take().zip(group.0.stdout.take()).zip(group.0.stderr.take());
        let ((mut stdin, stdout), stderr) = pipes.ok_or_else(|| io::Error::other("it has no pipes"))?;
        let write = async move {
            // A plugin that needs no input may have ended.
            stdin.write_all(input.as_bytes()).await.ok();
            io::Result::Ok(())
        };
        let read = async move {
            let mut output = Vec::new();
            match stdout.take(OUTPUT_MAX + 1).read_to_end(&mut output).await? as u64 {
                0..=OUTPUT_MAX => Ok(output),
                _ => Err(io::Error::other("it printed more than 1 MiB, and was killed")),
            }
        };
        let ((), output, log) = tokio::try_join!(write, read, end_of(stderr))?;
        Ok((group.0.wait().await?, output, log))
    }
}

async fn end_of(mut stream: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let (mut end, mut piece) = (Vec::new(), vec![0; 8192]);
    loop {
        match stream.read(&mut piece).await? {
            0 => return Ok(end),
            length => end.extend_from_slice(&piece[..length]),
        }
        end.drain(..end.len().saturating_sub(QUOTE_MAX));
    }
}

/// The beginning of a plugin's words, on one line.
fn quote(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(QUOTE_MAX)]);
    let words = text.split(|it: char| it.is_whitespace() || it.is_control()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ")
}

/// Kills the plugins that a dead agent started for these attachments: one that went on could take an address after its DEL. The IDs
/// are random, so no other process has one in its environment. Blocks.
pub(super) fn kill_strays(ids: &[String]) {
    let marks: Vec<String> = ids.iter().map(|id| format!("{CONTAINER_ID}={id}")).collect();
    let kill_if_marked = |entry: std::fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        // Opened first, so that the signal cannot reach a later process with this number.
        let process = rustix::process::pidfd_open(pid, PidfdFlags::empty()).ok()?;
        let variables = std::fs::read(entry.path().join("environ")).ok()?;
        variables.split(|byte| *byte == 0).find(|variable| marks.iter().any(|mark| mark.as_bytes() == *variable))?;
        rustix::process::pidfd_send_signal(process, Signal::KILL).ok()
    };
    let killed = std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(kill_if_marked).count();
    if killed > 0 {
        tracing::info!(killed, "killed CNI plugins of the last agent");
    }
}
