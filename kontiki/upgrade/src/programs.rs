//! The binaries that a service keeps, each as `upgrade/<SHA-256>/kontiki` in its directory.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    pin::pin,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use kontiki_host::files;
use sha2::{Digest as _, Sha256};
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};
use tokio_util::io::ReaderStream;

use crate::protocol::{DESCRIBE_COMMAND, Description, Digest, PROGRAM_BYTES_MAX};

/// The running program, even after its file was replaced.
pub(crate) const OWN_FILE: &str = "/proc/self/exe";
const PIECE_BYTES: usize = 256 << 10;
/// A single flush of the whole file would hold up the flushes of the Raft log.
const FLUSH_BYTES: u64 = 4 << 20;
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a binary was not stored.
#[derive(Debug)]
pub enum ReceiveError {
    /// The sender failed, or sent something else.
    Transfer(anyhow::Error),
    /// This machine's disk failed.
    Disk(anyhow::Error),
}

/// A file that is deleted unless it was renamed.
struct Unfinished(PathBuf);

impl Drop for Unfinished {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}

/// The content of a file, in pieces.
pub async fn read(path: &Path) -> io::Result<ReaderStream<tokio::fs::File>> {
    Ok(ReaderStream::with_capacity(tokio::fs::File::open(path).await?, PIECE_BYTES))
}

/// The `upgrade` directory of a master or an agent.
#[derive(Clone, Debug)]
pub struct Programs {
    pub(crate) dir: PathBuf,
}

impl Programs {
    /// Those of the service with this directory.
    pub fn of(service_dir: &Path) -> Self {
        Self { dir: service_dir.join("upgrade") }
    }

    /// Where a binary is, if it is kept. Its name is that of the process.
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.dir.join(digest.to_string()).join("kontiki")
    }

    /// The digest of the running program, if that is one of these and not the installed one.
    pub(crate) fn running(&self) -> Option<Digest> {
        let own = std::env::current_exe().ok()?;
        let folder = own.parent().filter(|folder| folder.parent() == self.dir.canonicalize().ok().as_deref())?;
        folder.file_name()?.to_str()?.to_owned().try_into().ok()
    }

    /// Stores a binary. It gets its name only when it is complete, durable, and has this digest.
    pub async fn receive(
        &self,
        digest: &Digest,
        pieces: impl Stream<Item = Result<Bytes>>,
    ) -> Result<(), ReceiveError> {
        let on_disk = |error: io::Error| {
            ReceiveError::Disk(anyhow!("cannot write to {}: {error}; check the disk's free space", self.dir.display()))
        };
        files::private_folder(&self.dir).map_err(ReceiveError::Disk)?;
        let unfinished = Unfinished(self.dir.join(format!("{:016x}.unfinished", rand::random::<u64>())));
        let mut file = tokio::fs::File::create(&unfinished.0).await.map_err(on_disk)?;
        let (mut pieces, mut hasher, mut size, mut flushed) = (pin!(pieces), Sha256::new(), 0, 0);
        let stalled = |_| ReceiveError::Transfer(anyhow!("the transfer has stalled"));
        while let Some(piece) = timeout(STALL_TIMEOUT, pieces.next()).await.map_err(stalled)? {
            let piece = piece.map_err(ReceiveError::Transfer)?;
            size += piece.len() as u64;
            if size > PROGRAM_BYTES_MAX {
                return Err(ReceiveError::Transfer(anyhow!("the binary is larger than 1 GiB")));
            }
            hasher.update(&piece);
            file.write_all(&piece).await.map_err(on_disk)?;
            if size - flushed >= FLUSH_BYTES {
                file.flush().await.and(file.sync_data().await).map_err(on_disk)?;
                flushed = size;
            }
        }
        if Digest::finish(hasher) != *digest {
            return Err(ReceiveError::Transfer(anyhow!("the binary does not have the checksum {digest}")));
        }
        let path = self.path(digest);
        let finish = async {
            file.flush().await?;
            file.set_permissions(fs::Permissions::from_mode(0o700)).await?;
            file.sync_all().await?;
            drop(file);
            let folder = self.dir.join(digest.to_string());
            tokio::fs::create_dir_all(&folder).await?;
            tokio::fs::rename(&unfinished.0, &path).await?;
            for changed in [folder, self.dir.clone(), self.dir.join("..")] {
                tokio::fs::File::open(changed).await?.sync_all().await?;
            }
            Ok(())
        };
        finish.await.map_err(on_disk)
    }

    /// Keeps a copy of the running program: the package manager may replace the installed one.
    pub(crate) async fn keep_own(&self, digest: &Digest) -> Result<()> {
        if self.path(digest).exists() {
            return Ok(());
        }
        let pieces = read(Path::new(OWN_FILE)).await?.map_err(anyhow::Error::from);
        self.receive(digest, pieces).await.map_err(|(ReceiveError::Transfer(it) | ReceiveError::Disk(it))| it)
    }

    /// Runs a binary, and asks it which one it is.
    pub(crate) async fn describe(&self, digest: &Digest) -> Result<Description> {
        let mut command = Command::new(self.path(digest));
        command.arg(DESCRIBE_COMMAND).stdin(Stdio::null()).kill_on_drop(true);
        let output = loop {
            match timeout(DESCRIBE_TIMEOUT, command.output()).await.context("the new binary hangs at its start")? {
                // A child process that was forked during the download holds the file open until it executes its own.
                Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                    tokio::time::sleep(Duration::from_millis(50)).await
                }
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    bail!("{} allows no programs: mount it without noexec, or upgrade by hand", self.dir.display())
                }
                output => break output.context("the new binary does not run on this machine")?,
            }
        };
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "the new binary does not run here, or is older than `kontiki upgrade`: {} ({})",
            said.lines().next().unwrap_or("it said nothing"),
            output.status
        );
        serde_json::from_slice(&output.stdout).context("the new binary is not Kontiki: name another package")
    }

    /// Deletes all binaries but these, and what interrupted transfers have left.
    pub(crate) async fn remove_except(&self, kept: &[&Digest]) -> Result<()> {
        let Ok(entries) = fs::read_dir(&self.dir) else { return Ok(()) };
        for entry in entries {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if name.ends_with(".unfinished") {
                tokio::fs::remove_file(&path).await?;
            } else if Digest::try_from(name).is_ok_and(|digest| !kept.contains(&&digest)) {
                tokio::fs::remove_dir_all(&path).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    async fn store(programs: &Programs, content: &'static str) -> Digest {
        let digest = Digest::finish(Sha256::new_with_prefix(content));
        programs.receive(&digest, stream::iter([Ok(content.into())])).await.unwrap();
        digest
    }

    #[tokio::test]
    async fn a_changed_or_interrupted_transfer_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (programs, digest) = (Programs::of(dir.path()), Digest::finish(Sha256::new_with_prefix("whole")));
        for pieces in [vec![Ok("other".into())], vec![Ok("who".into()), Err(anyhow!("reset"))]] {
            assert!(matches!(programs.receive(&digest, stream::iter(pieces)).await, Err(ReceiveError::Transfer(_))));
            assert_eq!(fs::read_dir(&programs.dir).unwrap().count(), 0);
        }
    }

    #[tokio::test]
    async fn a_binary_must_describe_itself() {
        let dir = tempfile::tempdir().unwrap();
        let programs = Programs::of(dir.path());
        let good = "#!/bin/sh\necho '{\"version\":\"9.0.0\",\"lowestFeatureLevel\":1,\"featureLevel\":4,\"new\":0}'";
        let good = store(&programs, good).await;
        assert_eq!(programs.describe(&good).await.unwrap().feature_level, 4);
        for (script, why) in [("#!/bin/sh\necho no libc >&2; exit 1", "no libc"), ("#!/bin/sh\n", "is not Kontiki")] {
            let refusal = programs.describe(&store(&programs, script).await).await.unwrap_err().to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
        programs.remove_except(&[&good]).await.unwrap();
        assert!(programs.path(&good).exists() && fs::read_dir(&programs.dir).unwrap().count() == 1);
    }
}
