//! Finds and reads the log of a master or an agent.

use std::{
    fmt,
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

/// Where the logs are on a machine without systemd.
pub const LOG_DIR: &str = "/var/log/kontiki";
const BYTES_MAX: usize = 1 << 20;

/// Where a service's standard error goes.
pub enum ServiceLog {
    /// To this file.
    File(PathBuf),
    /// To the journal, as this unit.
    Journal(String),
}

impl ServiceLog {
    /// The log of the `server` or `agent` with this directory. In a local cluster it lies beside that.
    pub fn of(role: &str, dir: &Path) -> Self {
        let beside = dir.with_extension("log");
        if beside.is_file() { Self::File(beside) } else { Self::installed(role) }
    }

    /// The log of the `server` or `agent` that `kontiki install` has started.
    pub fn installed(role: &str) -> Self {
        match Path::new("/run/systemd/system").is_dir() {
            true => Self::Journal(format!("kontiki-{role}.service")),
            false => Self::File(format!("{LOG_DIR}/{role}.log").into()),
        }
    }

    /// The last lines, up to 1 MiB. It blocks.
    pub fn tail(&self) -> Result<String> {
        let bytes = self.read().with_context(|| format!("cannot read {self}"))?;
        let start = match bytes.len().checked_sub(BYTES_MAX) {
            Some(cut) => bytes[cut..].iter().position(|byte| *byte == b'\n').map_or(cut, |at| cut + at + 1),
            None => 0,
        };
        Ok(String::from_utf8_lossy(&bytes[start..]).into_owned())
    }

    fn read(&self) -> Result<Vec<u8>> {
        match self {
            Self::File(path) => {
                let mut file = File::open(path)?;
                let start = file.metadata()?.len().saturating_sub(BYTES_MAX as u64);
                file.seek(SeekFrom::Start(start))?;

                let mut bytes = Vec::new();
                file.take(BYTES_MAX as u64).read_to_end(&mut bytes)?;
                Ok(bytes)
            }
            Self::Journal(unit) => {
                let output = Command::new("journalctl").args(["--output=cat", "--lines=5000", "-u", unit]).output()?;
                ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
                Ok(output.stdout)
            }
        }
    }
}

impl fmt::Display for ServiceLog {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(formatter, "{}", path.display()),
            Self::Journal(unit) => write!(formatter, "`journalctl -u {unit}`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_loses_its_first_lines_and_a_short_one_none() {
        let host = tempfile::tempdir().unwrap();
        let tail = |text: &str| {
            std::fs::write(host.path().join("agent.log"), text).unwrap();
            ServiceLog::of("agent", &host.path().join("agent")).tail().unwrap()
        };

        assert_eq!(tail("first\nlast\n"), "first\nlast\n");
        assert_eq!(tail(&format!("{}\nlast\n", "x".repeat(BYTES_MAX))), "last\n");
    }
}
