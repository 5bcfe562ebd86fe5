//! The audit log's file: whole lines only, private to its owner, rotated by size with kube-apiserver's file names.

use std::{
    fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    thread::JoinHandle,
};

use flate2::{Compression, write::GzEncoder};
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::Offset};

use super::AuditOptions;

const MODE: u32 = 0o600;
const TIME_IN_NAME: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const GZIP: &str = ".gz";

pub(super) struct LogFile {
    options: AuditOptions,
    /// `None` for the standard output.
    file: Option<File>,
    /// The thread that compresses and deletes old files.
    cleaner: Option<JoinHandle<()>>,
}

impl LogFile {
    pub(super) fn open(options: &AuditOptions, now: Timestamp) -> io::Result<Self> {
        let file = (options.path != Path::new("-")).then(|| open(&options.path)).transpose()?;
        let mut log = Self { options: options.clone(), file, cleaner: None };
        if log.file.is_some() {
            log.clean(now);
        }
        Ok(log)
    }

    pub(super) fn append(&mut self, line: &[u8], now: Timestamp) -> io::Result<()> {
        let Some(file) = &mut self.file else {
            let mut output = io::stdout().lock();
            return output.write_all(line).and_then(|()| output.flush());
        };
        let mut metadata = file.metadata()?;
        if !metadata.is_file() {
            return file.write_all(line);
        }
        // Another program may have rotated or deleted the file.
        let is_same = |named: Metadata| (named.dev(), named.ino()) == (metadata.dev(), metadata.ino());
        let is_named = fs::metadata(&self.options.path).is_ok_and(is_same);
        let limit = self.options.max_bytes;
        let is_full = is_named && limit > 0 && metadata.len() > 0 && metadata.len() + line.len() as u64 > limit;
        if is_full {
            fs::rename(&self.options.path, backup_path(&self.options.path, now))?;
        }
        if is_full || !is_named {
            *file = open(&self.options.path)?;
            metadata = file.metadata()?;
        }
        // A full disk must not leave half a line.
        let written = file.write_all(line).or_else(|error| file.set_len(metadata.len()).and(Err(error)));
        if is_full {
            self.clean(now);
        }
        written
    }

    fn clean(&mut self, now: Timestamp) {
        let (former, options) = (self.cleaner.take(), self.options.clone());
        let work = move || {
            drop(former.map(JoinHandle::join));
            if let Err(error) = clean(&options, now) {
                tracing::warn!(%error, "cannot compress or delete old audit logs");
            }
        };
        let spawned = std::thread::Builder::new().name("audit-cleaner".into()).spawn(work);
        self.cleaner = spawned.inspect_err(|error| tracing::warn!(%error, "cannot clean up old audit logs")).ok();
    }
}

fn open(path: &Path) -> io::Result<File> {
    if let Some(parent) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    }
    let file = OpenOptions::new().append(true).create(true).mode(MODE).open(path)?;
    if file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.mode() & 0o777 != MODE) {
        file.set_permissions(Permissions::from_mode(MODE))?;
    }
    Ok(file)
}

/// What a rotated file's name has before and after the time.
fn affixes(path: &Path) -> (String, String) {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let extension = path.extension().map(|extension| format!(".{}", extension.to_string_lossy()));
    (format!("{stem}-"), extension.unwrap_or_default())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// A name that is not taken.
fn backup_path(path: &Path, mut time: Timestamp) -> PathBuf {
    let (prefix, suffix) = affixes(path);
    loop {
        let backup = path.with_file_name(format!("{prefix}{}{suffix}", time.strftime(TIME_IN_NAME)));
        if !backup.exists() && !with_suffix(&backup, GZIP).exists() {
            return backup;
        }
        time += SignedDuration::from_millis(1);
    }
}

/// The rotated files, newest first.
fn backups(path: &Path) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let (prefix, suffix) = affixes(path);
    let time_of = |name: &str| {
        let time = name.trim_suffix(GZIP).strip_circumfix(&prefix, &suffix)?;
        Offset::UTC.to_timestamp(DateTime::strptime(TIME_IN_NAME, time).ok()?).ok()
    };
    let entries = fs::read_dir(std::path::absolute(path)?.parent().unwrap_or(path))?.flatten();
    let mut found: Vec<_> =
        entries.filter_map(|entry| Some((time_of(entry.file_name().to_str()?)?, entry.path()))).collect();
    found.sort_by(|left, right| right.cmp(left));
    Ok(found)
}

fn clean(options: &AuditOptions, now: Timestamp) -> io::Result<()> {
    let max_age = SignedDuration::from_hours(24 * i64::from(options.max_age_days));
    let is_surplus = |index: usize| options.max_backups > 0 && index >= options.max_backups;
    // Oldest first: deleting makes room for compressing.
    for (index, (time, path)) in backups(&options.path)?.into_iter().enumerate().rev() {
        if is_surplus(index) || (!max_age.is_zero() && now.duration_since(time) > max_age) {
            fs::remove_file(&path)?;
        } else if options.compress && !path.to_string_lossy().ends_with(GZIP) {
            compress(&path)?;
        }
    }
    Ok(())
}

fn compress(path: &Path) -> io::Result<()> {
    let partial = with_suffix(path, ".partial");
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(MODE).open(&partial)?;
    let mut encoder = GzEncoder::new(file, Compression::fast());
    let written = File::open(path).and_then(|mut plain| io::copy(&mut plain, &mut encoder));
    if let Err(error) = written.and_then(|_| encoder.finish()?.sync_all()) {
        return fs::remove_file(&partial).and(Err(error));
    }
    fs::rename(&partial, with_suffix(path, GZIP))?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    fn day(day: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * day)
    }

    /// The names in the directory, once the cleaner is done.
    fn names(log: &mut LogFile) -> Vec<String> {
        drop(log.cleaner.take().map(JoinHandle::join));
        let entries = fs::read_dir(log.options.path.parent().unwrap()).unwrap().flatten();
        let private = entries.inspect(|entry| assert_eq!(entry.metadata().unwrap().mode() & 0o777, MODE));
        let mut names: Vec<_> = private.map(|entry| entry.file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn files_are_rotated_compressed_and_deleted_by_count_and_age() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = AuditOptions::new(PathBuf::new(), dir.path().join("logs/audit.log"));
        (options.max_bytes, options.max_backups, options.max_age_days, options.compress) = (4, 2, 30, true);
        let mut log = LogFile::open(&options, day(0)).unwrap();
        for (line, time) in [("1\n", 1), ("2\n", 1), ("three\n", 1), ("4\n", 2), ("five\n", 2)] {
            log.append(line.as_bytes(), day(time)).unwrap();
        }
        let kept = ["audit-1970-01-03T00-00-00.000.log.gz", "audit-1970-01-03T00-00-00.001.log.gz", "audit.log"];
        assert_eq!(names(&mut log), kept);
        let (file, mut text) = (File::open(options.path.with_file_name(kept[0])).unwrap(), String::new());
        flate2::read::GzDecoder::new(file).read_to_string(&mut text).unwrap();
        assert_eq!(text, "three\n");
        assert_eq!(names(&mut LogFile::open(&options, day(33)).unwrap()), ["audit.log"]);
    }

    #[test]
    fn a_public_file_becomes_private_and_a_moved_one_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let options = AuditOptions::new(PathBuf::new(), dir.path().join("audit.log"));
        fs::write(&options.path, "0\n").unwrap();
        let mut log = LogFile::open(&options, day(0)).unwrap();
        log.append(b"1\n", day(0)).unwrap();
        fs::rename(&options.path, dir.path().join("moved")).unwrap();
        log.append(b"2\n", day(0)).unwrap();
        let texts = names(&mut log).into_iter().map(|name| fs::read_to_string(dir.path().join(name)).unwrap());
        assert_eq!(Vec::from_iter(texts), ["2\n", "0\n1\n"]);
    }
}
