//! Writes checkpoints and snapshots, and loads the state at start.
//!
//! ```text
//! <dir>/state/           the checkpoint in sled: a little behind, so that a restart replays little
//! <dir>/state.fresh/     the next one, while it is written anew
//! <dir>/state.snapshot   the snapshot file: complete in itself, behind by as much log as is kept
//! ```
//! sled never gives space back. So when the checkpoint takes much more of it than the state does, it is written anew beside the
//! old one, and takes its place.
//!
//! The log is purged up to the snapshot file at most. So the file and the log always hold everything, and a checkpoint that
//! cannot be read is set aside at no loss.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use parking_lot::Mutex;

use crate::{
    config::Owner,
    env::{
        Disk, Env, Threads,
        engine::EngineError,
        throttle::{RateLimit, RateLimitedLock},
    },
    error::storage::{CheckpointError, Damage, LoadError, StateError},
    state_machine::{Position, StateMachine, View},
    storage::{
        checkpoint::{self, Checkpoint, Outline},
        snapshot::{self, Check},
        verify::{Findings, READ_PAUSE},
        wal::Wal,
    },
};

pub(crate) mod incoming;

use incoming::Received;

/// What sled may need to open its files.
const ROOM_TO_OPEN: u64 = 16 << 20;
/// More than the log grows by while a checkpoint or a snapshot file rests.
const ROOM_TO_REST: u64 = 2 << 30;
/// sled needs about 1.2 times what its rows hold; with so many times more than the state, and a good deal besides, it is
/// written again.
const SPARSE_FACTOR: u64 = 3;

const SNAPSHOT_FILE: &str = "state.snapshot";

/// The state of one member on disk.
pub(crate) struct Persistence {
    env: Env,
    pub(crate) snapshot: PathBuf,
    owner: Owner,
    /// The directory of the checkpoint.
    pub(crate) rows: PathBuf,
    checkpoint: RateLimitedLock<Rows>,
    /// Bytes that the checkpoint takes.
    size_on_disk: AtomicU64,
    /// What the snapshot file holds.
    saved: Mutex<Option<Position>>,
    /// Held by whoever puts another snapshot file in place.
    naming: RateLimitedLock<()>,
    incoming: incoming::Slot,
    pub(crate) findings: Mutex<Findings>,
}

/// The checkpoint, as far as there is one.
enum Rows {
    Open(Box<Checkpoint>),
    /// It is outdated, or could not be written or opened. Snapshot file and log do without it; the next one begins
    /// again, once the files of this one are closed: sled would write among the new ones.
    Lost {
        closing: Option<JoinHandle<()>>,
    },
    /// The store has stopped.
    Closed,
}

impl Persistence {
    /// Refuses what a newer version has written. Comes before anything is touched, so that that version can go on with all of it.
    pub(crate) fn check_version(disk: &dyn Disk, dir: &Path, owner: Owner) -> Result<(), StateError> {
        let path = dir.join(SNAPSHOT_FILE);
        match snapshot::peek(disk, &path, owner.cluster_id) {
            Err(source @ LoadError::Damaged(Damage::Newer(_))) => Err(StateError::Newer { path, source }),
            _ => Ok(()),
        }
    }

    /// Reads back what there is. Blocks.
    pub(crate) fn open(env: Env, dir: &Path, owner: Owner) -> Result<(StateMachine, Self), StateError> {
        let (state_dir, snapshot) = (dir.join("state"), dir.join(SNAPSHOT_FILE));
        let disk = &*env.disk;
        // A snapshot's name may be there in memory alone, when the process before this one died right after giving it.
        disk.flush_folder(dir).map_err(|source| StateError::Io { path: dir.to_path_buf(), source })?;
        Self::check_version(disk, dir, owner)?;
        let (machine, mut checkpoint) = open_checkpoint(disk, &state_dir, owner)?;
        let saved = match snapshot::peek(disk, &snapshot, owner.cluster_id) {
            Ok(saved) => saved,
            Err(LoadError::Io(error)) if error.kind() == io::ErrorKind::NotFound => None,
            Err(source) if machine.view().position().is_none() => {
                return Err(StateError::Snapshot { path: snapshot, source });
            }
            Err(error) => {
                tracing::error!(path = %snapshot.display(), %error, "the snapshot file is damaged; the checkpoint replaces it");
                None
            }
        };
        if saved > machine.view().position() {
            let path = snapshot.clone();
            let sink = snapshot::SnapshotSink::new(owner.cluster_id).sharing(&machine.view());
            let restored =
                snapshot::read_into(disk, &path, sink).map_err(|source| StateError::Snapshot { path, source })?;
            machine.install(restored);
            // It would keep its older state in memory until all its rows are deleted, one by one.
            checkpoint = Rows::Lost { closing: None };
        }
        let size_on_disk = AtomicU64::new(if let Rows::Open(rows) = &checkpoint { rows.size_on_disk() } else { 0 });
        let checkpoint = RateLimitedLock::new(checkpoint);
        let saved = Mutex::new(saved);
        let (naming, incoming, findings) = Default::default();
        let rows = state_dir;
        Ok((machine, Self { env, snapshot, owner, rows, checkpoint, size_on_disk, saved, naming, incoming, findings }))
    }

    /// Checks that the log goes on where the state ends. It does not when the snapshot file that the log was shortened for is
    /// damaged, and the checkpoint older; nor when its files are gone, or damaged beyond the state.
    /// Only a restored state, of term 0, begins without a log.
    pub(crate) fn check_log(&self, view: &View, wal: &Wal) -> Result<(), StateError> {
        let Position { term, index: state } = view.position().unwrap_or_default();
        if term > 0 && wal.is_new() {
            return Err(StateError::NoLog { path: self.rows.with_file_name("wal") });
        }
        match wal.purged().map(|purged| purged.index).filter(|purged| *purged > state) {
            Some(purged) => Err(StateError::Gap { path: self.snapshot.clone(), state, purged }),
            None => Ok(()),
        }
    }

    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    /// What the snapshot file holds: the log up to there may go.
    pub(crate) fn saved(&self) -> Option<Position> {
        *self.saved.lock()
    }

    /// A state to be sent.
    pub(crate) fn source(&self, view: View) -> snapshot::SnapshotSource {
        snapshot::SnapshotSource::new(view, self.owner).released_on(self.env.threads)
    }

    /// Brings the checkpoint up to the view, durably.
    pub(crate) async fn checkpoint(self: &Arc<Self>, view: View) -> Result<(), CheckpointError> {
        let this = self.clone();
        self.run(move || this.write_rows(&Outline::of(&view), &mut RateLimit::unlimited())).await
    }

    /// Writes the checkpoint again, without the holes that deleted rows left. Whoever reads or writes the state notices
    /// nothing.
    pub(crate) async fn rewrite(self: &Arc<Self>, view: View) -> Result<(), CheckpointError> {
        let this = self.clone();
        self.run(move || this.rewrite_rows(&Outline::of(&view), &mut RateLimit::unlimited())).await
    }

    /// Either of the two, with rests for as long as nobody waits. Returns how long those were.
    pub(crate) async fn checkpoint_at_leisure(
        self: &Arc<Self>,
        outline: Outline,
        anew: bool,
    ) -> Result<Duration, CheckpointError> {
        let this = self.clone();
        let write = if anew { Self::rewrite_rows } else { Self::write_rows };
        self.run(move || {
            let mut rate_limit = this.rate_limit(&this.checkpoint, outline.bytes());
            write(&this, &outline, &mut rate_limit).map(|()| rate_limit.rested())
        })
        .await
    }

    /// For writing a state that nobody waits for. Without threads a rest would stop everything.
    fn rate_limit<'a, T>(&self, lock: &'a RateLimitedLock<T>, state_bytes: u64) -> RateLimit<'a> {
        let may_rest = self.env.threads == Threads::System && self.has_room(state_bytes + ROOM_TO_REST);
        if may_rest { lock.leisure() } else { RateLimit::unlimited() }
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.rows.parent().and_then(|dir| self.env.disk.free_bytes(dir)).is_none_or(|free| free > bytes)
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, CheckpointError> + Send + 'static,
    ) -> Result<T, CheckpointError> {
        let done = self.env.threads.run(work).await;
        done.unwrap_or_else(|error| Err(CheckpointError::Engine(error.into())))
    }

    /// Bytes that the checkpoint takes on the disk.
    pub(crate) fn size_on_disk(&self) -> u64 {
        self.size_on_disk.load(Ordering::Relaxed)
    }

    /// Whether the checkpoint takes far more than its state, and there is room to write it again.
    pub(crate) fn is_sparse(&self, view: &View, slack: u64) -> bool {
        let most = view.bytes().saturating_mul(SPARSE_FACTOR);
        self.size_on_disk() > most.saturating_add(slack) && self.has_room(most)
    }

    /// Reads the checkpoint back from the disk. If it is damaged, the next one is written in full.
    pub(crate) async fn verify_checkpoint(self: &Arc<Self>) -> Result<(), CheckpointError> {
        let this = self.clone();
        let verify = move || {
            let mut rate_limit = this.rate_limit(&this.checkpoint, 0);
            this.use_rows(&mut this.checkpoint.lock(), |rows| rows.verify(&mut rate_limit, &*this.env.disk, &this.rows))
        };
        self.run(verify).await
    }

    fn write_rows(&self, outline: &Outline, rate_limit: &mut RateLimit<'_>) -> Result<(), CheckpointError> {
        let mut rows = self.checkpoint.lock();
        if let Rows::Lost { closing } = &*rows {
            if closing.as_ref().is_some_and(|thread| !thread.is_finished()) {
                return Err(EngineError::new("its files are still being closed after a failure").into());
            }
            self.env.disk.remove_folder(&self.rows).map_err(EngineError::from)?;
            *rows = Rows::Open(Box::new(checkpoint::open(&*self.env.disk, &self.rows, self.owner)?.1));
        }
        self.use_rows(&mut rows, |checkpoint| checkpoint.write_at(rate_limit, outline))
    }

    /// A checkpoint that fails is given up: what became of its files is unknown then.
    fn use_rows(
        &self,
        rows: &mut Rows,
        work: impl FnOnce(&mut Checkpoint) -> Result<(), CheckpointError>,
    ) -> Result<(), CheckpointError> {
        let Rows::Open(checkpoint) = &mut *rows else { return Ok(()) };
        // sled may open and read the files that a power cut has torn, and panic only when it writes to them.
        let written = catch_unwind(AssertUnwindSafe(|| work(checkpoint)))
            .unwrap_or_else(|_| Err(EngineError::new("sled cannot use its own files").into()));
        self.size_on_disk.store(checkpoint.size_on_disk(), Ordering::Relaxed);
        if written.is_err()
            && let Rows::Open(failed) = std::mem::replace(&mut *rows, Rows::Lost { closing: None })
        {
            *rows = Rows::Lost { closing: self.env.threads.close(failed) };
        }
        written
    }

    fn rewrite_rows(&self, outline: &Outline, rate_limit: &mut RateLimit<'_>) -> Result<(), CheckpointError> {
        let disk = &*self.env.disk;
        let fresh = fresh(&self.rows);
        let mut rows = self.checkpoint.lock();
        if !matches!(*rows, Rows::Open(_)) {
            return Ok(());
        }
        disk.remove_folder(&fresh).map_err(EngineError::from)?;
        let (_, mut written) = checkpoint::open(disk, &fresh, self.owner)?;
        written.write_at(rate_limit, outline)?;
        // A crash from here on costs the next start a longer replay, and nothing else.
        *rows = Rows::Lost { closing: None };
        let resumed = written.moved(|| {
            disk.remove_folder(&self.rows)?;
            disk.rename(&fresh, &self.rows)?;
            if let Some(dir) = self.rows.parent() {
                disk.flush_folder(dir)?;
            }
            disk.rows(&self.rows)
        })?;
        let (before, after) = (self.size_on_disk(), resumed.size_on_disk());
        tracing::info!(before, after, "the checkpoint was rewritten");
        self.size_on_disk.store(after, Ordering::Relaxed);
        *rows = Rows::Open(Box::new(resumed));
        Ok(())
    }

    /// Closes the checkpoint's files, so that another process may open them.
    pub(crate) async fn close(self: &Arc<Self>) {
        let this = self.clone();
        let closed = self.env.threads.run(move || {
            // A snapshot file that is under way must not be given its name among the files of whoever comes next.
            let _naming = this.naming.lock();
            *this.checkpoint.lock() = Rows::Closed;
        });
        if closed.await.is_err() {
            tracing::error!("closing the checkpoint panicked");
        }
    }

    /// Writes the snapshot file again, durably.
    pub(crate) async fn save(self: &Arc<Self>, view: View) -> io::Result<()> {
        let this = self.clone();
        let written = self.env.threads.run(move || {
            let _naming = this.naming.lock();
            let position = view.position();
            // The leader may have sent a newer one meanwhile, and the log behind that is gone.
            if *this.saved.lock() > position {
                return Ok(());
            }
            let rate_limit = this.rate_limit(&this.naming, view.bytes());
            let bytes = snapshot::save_at(rate_limit, &*this.env.disk, &this.snapshot, view, this.owner)?;
            *this.saved.lock() = position;
            tracing::info!(bytes, ?position, "wrote a snapshot file");
            Ok(())
        });
        written.await?
    }

    /// Reads the snapshot file to its end. When it is not what was written, no log goes on its account any more.
    pub(crate) async fn check_file(&self) -> Result<(), LoadError> {
        let before = self.saved();
        let checked = self.read_file().await;
        if matches!(&checked, Err(LoadError::Io(error)) if super::verify::is_shortage(error)) {
            return Ok(());
        }
        if checked.is_err() {
            // A newer file may have taken its place meanwhile.
            self.saved.lock().take_if(|saved| Some(*saved) == before);
        }
        checked
    }

    async fn read_file(&self) -> Result<(), LoadError> {
        let disk = self.env.disk.clone();
        let path = self.snapshot.clone();
        let cluster_id = self.owner.cluster_id;
        let mut check = self.env.threads.run(move || Check::new(&*disk, &path, cluster_id)).await??;
        while let Some(rest) = self.env.threads.run(move || check.step()).await?? {
            check = rest;
            tokio::time::sleep(READ_PAUSE).await;
        }
        Ok(())
    }

    /// Makes a received snapshot the state.
    pub(crate) async fn install(self: &Arc<Self>, machine: &StateMachine, received: Received) -> io::Result<()> {
        let (this, machine) = (self.clone(), machine.clone());
        let installed = self.env.threads.run(move || {
            let _naming = this.naming.lock();
            let disk = &*this.env.disk;
            disk.rename(&this.received_path(), &this.snapshot)?;
            drop(received.file);
            if let Some(dir) = this.snapshot.parent() {
                disk.flush_folder(dir)?;
            }
            *this.saved.lock() = received.restored.position();
            machine.install(received.restored);
            // The state before is held by nobody else now.
            if let Rows::Open(checkpoint) = &mut *this.checkpoint.lock() {
                checkpoint.forget();
            }
            Ok(())
        });
        installed.await?
    }
}

/// Where a checkpoint is written that is to take the place of another.
fn fresh(rows: &Path) -> PathBuf {
    rows.with_extension("fresh")
}

fn open_checkpoint(disk: &dyn Disk, dir: &Path, owner: Owner) -> Result<(StateMachine, Rows), StateError> {
    // Left behind by a process that ended while it wrote.
    disk.remove_folder(&fresh(dir)).map_err(|source| StateError::Io { path: fresh(dir), source })?;
    let opened = |(machine, checkpoint)| (machine, Rows::Open(Box::new(checkpoint)));
    match checkpoint::open(disk, dir, owner) {
        Ok(found) => Ok(opened(found)),
        Err(error @ CheckpointError::Foreign { .. }) => Err(error.into()),
        Err(CheckpointError::Damaged(newer @ Damage::Newer(_))) => {
            Err(StateError::Newer { path: dir.to_path_buf(), source: newer.into() })
        }
        // Opening writes, too.
        Err(error) if dir.parent().and_then(|dir| disk.free_bytes(dir)).is_some_and(|free| free < ROOM_TO_OPEN) => {
            tracing::warn!(path = %dir.display(), %error, "the checkpoint cannot be opened on a full disk; the log replaces it");
            Ok((StateMachine::new(), Rows::Lost { closing: None }))
        }
        Err(error) => {
            tracing::error!(path = %dir.display(), %error, "the checkpoint cannot be read and is set aside; the log replaces it");
            checkpoint::set_aside(disk, dir).map_err(|source| StateError::Io { path: dir.to_path_buf(), source })?;
            Ok(opened(checkpoint::open(disk, dir, owner)?))
        }
    }
}

#[cfg(test)]
mod tests;
