//! The access log: one line of JSON for each request. A slow reader loses lines and never delays a request.

use std::{
    fmt::{self, Write as _},
    io::{self, Write},
    mem,
    sync::{Arc, mpsc},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::oneshot;

const BUFFER_BYTES_MAX: usize = 4 << 20;
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer texts are cut.
const TEXT_BYTES_MAX: usize = 1024;

pub(super) struct AccessLog {
    buffer: Arc<Mutex<String>>,
    /// Asks the writing thread to write now. The thread ends when this is dropped.
    flushes: mpsc::SyncSender<oneshot::Sender<()>>,
}

impl AccessLog {
    pub(super) fn start(mut output: Box<dyn Write + Send>) -> io::Result<Self> {
        let buffer = Arc::<Mutex<String>>::default();
        let (flushes, asked) = mpsc::sync_channel::<oneshot::Sender<()>>(1);
        let filled = Arc::clone(&buffer);
        std::thread::Builder::new().name("access-log".to_owned()).spawn(move || {
            loop {
                let waiter = asked.recv_timeout(WRITE_INTERVAL);
                let lines = mem::take(&mut *filled.lock());
                if let Err(error) = output.write_all(lines.as_bytes()).and_then(|()| output.flush()) {
                    tracing::warn!(%error, "cannot write the access log");
                }
                if matches!(waiter, Err(mpsc::RecvTimeoutError::Disconnected)) {
                    return;
                }
            }
        })?;
        Ok(Self { buffer, flushes })
    }

    /// Returns whether there was room for the line.
    pub(super) fn append(&self, line: &str) -> bool {
        let mut buffer = self.buffer.lock();
        let has_room = buffer.len() + line.len() <= BUFFER_BYTES_MAX;
        if has_room {
            buffer.push_str(line);
        }
        has_room
    }

    /// Waits a moment for the lines so far to be written.
    pub(super) async fn flush(&self) {
        let (waiter, dropped) = oneshot::channel();
        if self.flushes.try_send(waiter).is_ok() {
            tokio::time::timeout(FLUSH_TIMEOUT, dropped).await.ok();
        }
    }
}

/// A client's bytes as a JSON string of printable ASCII, so that they can neither forge a line nor steer a terminal.
pub(super) struct Text<'a>(pub(super) &'a [u8]);

impl fmt::Display for Text<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy(&self.0[..self.0.len().min(TEXT_BYTES_MAX)]);
        let is_plain = |character: char| matches!(character, ' '..='~') && !matches!(character, '"' | '\\');
        formatter.write_char('"')?;
        if text.chars().all(is_plain) {
            formatter.write_str(&text)?;
        } else {
            for unit in text.encode_utf16() {
                match char::from_u32(unit.into()).filter(|character| is_plain(*character)) {
                    Some(character) => formatter.write_char(character)?,
                    None => write!(formatter, "\\u{unit:04x}")?,
                }
            }
        }
        formatter.write_char('"')
    }
}
