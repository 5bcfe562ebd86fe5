//! A directory of manifests as people save them: a master's objects, or a node's static pods.
//!
//! A change counts once two scans in a row have seen it, so a file that is being written or replaced keeps its former content.

mod documents;
mod listing;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

pub use documents::{Object, PRUNE_ANNOTATION};
use listing::{FILE_BYTES_MAX, Id, Listing, Stamp};

/// How often a directory is to be scanned.
pub const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// A lasting problem is reported again this often, because Events expire.
const REPEAT: Duration = Duration::from_mins(10);
const MESSAGE_CHARS_MAX: usize = 1000;

/// What is wrong with a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Its path in the directory; empty for the directory itself.
    pub file: String,
    /// The line of a syntax error, or the first line of an object.
    pub line: Option<usize>,
    /// For people.
    pub message: String,
}

impl Problem {
    /// A problem in `file`.
    pub fn new(file: &str, line: Option<usize>, message: impl Into<String>) -> Self {
        Self { file: file.to_owned(), line, message: message.into() }
    }
}

/// A file, or something unreadable that may hold files.
#[derive(Default)]
pub struct File {
    /// In their order; none if there is a problem.
    pub objects: Vec<Object>,
    /// Why it cannot be used.
    pub problem: Option<Problem>,
    /// `None` if it could not be read, which is tried again at each scan.
    stamp: Option<Stamp>,
    /// Kept only with a problem.
    text: String,
}

impl File {
    /// Whether it has an object of this name, or may have one for all that can be read of it.
    pub fn may_have(&self, name: &str) -> bool {
        self.stamp.is_none() || self.text.contains(name) || self.objects.iter().any(|object| object.name == name)
    }

    fn unreadable(name: &str, why: &str) -> Self {
        Self { problem: Some(Problem::new(name, None, format!("cannot be read: {why}"))), ..Self::default() }
    }

    /// `None` if the file has changed meanwhile.
    fn read(root: &Path, name: &str, stamp: Stamp) -> io::Result<Option<Self>> {
        let (opened, mut bytes) = (fs::File::open(root.join(name))?, Vec::new());
        (&opened).take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        if Stamp::of(&opened.metadata()?) != stamp {
            return Ok(None);
        }
        let (text, parsed) = documents::read(&bytes);
        let stamp = Some(stamp);
        Ok(Some(match parsed {
            Ok(objects) => Self { objects, stamp, ..Self::default() },
            Err((line, message)) => {
                Self { objects: Vec::new(), problem: Some(Problem::new(name, Some(line), message)), stamp, text }
            }
        }))
    }
}

/// The files of a directory, as of the last [`Directory::refresh`].
#[derive(Clone, Default)]
pub struct Directory {
    root: PathBuf,
    is_recursive: bool,
    listing: Listing,
    files: BTreeMap<String, Arc<File>>,
    is_changing: bool,
    /// The directory in which files were last seen.
    filled: Option<Id>,
}

impl Directory {
    /// Reads nothing yet. The directory need not exist.
    pub fn new(root: PathBuf, is_recursive: bool) -> Self {
        Self { root, is_recursive, ..Self::default() }
    }

    /// By their paths in the directory.
    pub fn files(&self) -> &BTreeMap<String, Arc<File>> {
        &self.files
    }

    /// Whether the last scan saw a change that does not count yet.
    pub fn is_changing(&self) -> bool {
        self.is_changing
    }

    /// Whether it is missing, or empty without having been seen to be emptied, as a mount point is without its mount.
    pub fn is_lost(&self) -> bool {
        self.listing.entries.is_empty() && (self.filled.is_none() || self.filled != self.listing.id)
    }

    /// Whether a `.skip` file hides this path, which need not exist.
    pub fn is_skipped(&self, file: &str) -> bool {
        self.listing.is_skipped(file)
    }

    /// Scans once. Returns whether [`Self::files`] has changed.
    pub async fn refresh(&mut self) -> bool {
        if self.is_unused() {
            self.is_changing = false;
            return false;
        }
        let mut next = self.clone();
        let scan = move || {
            let has_changed = next.scan();
            (next, has_changed)
        };
        let Ok((next, has_changed)) = tokio::task::spawn_blocking(scan).await else { return false };
        *self = next;
        has_changed
    }

    /// Such a directory needs no thread.
    fn is_unused(&self) -> bool {
        if !self.files.is_empty() || !self.listing.entries.is_empty() {
            return false;
        }
        match fs::read_dir(&self.root) {
            Ok(mut entries) => entries.next().is_none(),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    fn scan(&mut self) -> bool {
        let old = std::mem::replace(&mut self.listing, Listing::of(&self.root, self.is_recursive));
        let (new, count) = (&self.listing, self.files.len());
        self.is_changing = old.entries != new.entries;
        if new.entries.values().any(Result::is_ok) {
            self.filled = new.id;
        }
        self.files.retain(|name, _| new.entries.contains_key(name) || old.entries.contains_key(name));
        let mut has_changed = self.files.len() != count;
        for (name, entry) in new.entries.iter().filter(|(name, entry)| old.entries.get(*name) == Some(*entry)) {
            let known = self.files.get(name);
            let file = match entry {
                Ok(stamp) if known.is_some_and(|known| known.stamp == Some(*stamp)) => continue,
                Ok(stamp) => match File::read(&self.root, name, *stamp) {
                    Ok(Some(file)) => file,
                    Ok(None) => {
                        self.is_changing = true;
                        continue;
                    }
                    Err(error) => File::unreadable(name, &error.to_string()),
                },
                Err(why) => File::unreadable(name, why),
            };
            has_changed |= known.is_none_or(|known| known.stamp != file.stamp || known.problem != file.problem);
            self.files.insert(name.clone(), Arc::new(file));
        }
        has_changed
    }
}

/// Decides when the problems of a directory are reported.
pub struct Warnings {
    root: PathBuf,
    delay: Duration,
    /// By file and line: when the next report is due, and the last message.
    known: BTreeMap<(String, Option<usize>), (Instant, String)>,
}

impl Warnings {
    /// A problem is reported once it has lasted for `delay`.
    pub fn new(root: PathBuf, delay: Duration) -> Self {
        Self { root, delay, known: BTreeMap::new() }
    }

    /// Takes all present problems. Logs those that are due, and returns the file and the text of an Event for each.
    pub fn due(&mut self, problems: &[Problem]) -> Vec<(String, String)> {
        let (now, mut before, mut due) = (Instant::now(), std::mem::take(&mut self.known), Vec::new());
        for Problem { file, line, message } in problems {
            let place = (file.clone(), *line);
            if self.known.contains_key(&place) {
                continue;
            }
            let (mut at, mut said) = before.remove(&place).unwrap_or((now + self.delay, String::new()));
            if now >= at || (!said.is_empty() && said != *message) {
                at = now + REPEAT;
                said.clone_from(message);
                let line = line.map_or_default(|line| format!(":{line}"));
                let short: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
                let text = format!("{}{line}: {short}", self.root.join(file).display());
                tracing::warn!(problem = text, "a manifest needs attention");
                due.push((file.clone(), text));
            }
            self.known.insert(place, (at, said));
        }
        due
    }
}

#[cfg(test)]
mod tests;
