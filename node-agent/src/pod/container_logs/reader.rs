//! Reads a log file in chunks: backwards to find the tail, then forwards, following growth and rotation.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::format::{Formatter, Selection};
use super::layout::open_log;
use super::rotated_logs;

const BLOCK: usize = 64 * 1024;
/// Longer lines than a log writer makes (16 KiB pieces) are garbage; they are cut.
const LINE_MAX: usize = 1024 * 1024;

/// A position in a log.
pub(crate) struct LogReader {
    path: PathBuf,
    file: File,
    /// The beginning of a line whose end is not read yet.
    pending: Vec<u8>,
    formatter: Formatter,
    /// Whether to go on with the next file after a rotation.
    follows: bool,
    /// The bytes up to where the log ended when it was opened. Only a follower reads on, so that a tail has no more lines than asked for.
    left: u64,
}

impl LogReader {
    /// Opens the log at its last `tail` lines, or at its beginning.
    pub(crate) fn open(path: &Path, tail: Option<u64>, formatter: Formatter) -> io::Result<Self> {
        // In the middle of a rotation the log has only its new name.
        let renamed = |error: io::Error| match rotated_logs(path).last() {
            Some(rotated) if error.kind() == io::ErrorKind::NotFound => open_log(rotated),
            _ => Err(error),
        };
        let mut file = open_log(path).or_else(renamed)?;
        let end = file.metadata()?.len();
        let start = tail.map_or(Ok(0), |lines| tail_start(&mut file, end, lines))?;
        file.seek(SeekFrom::Start(start))?;
        Ok(Self { path: path.to_owned(), file, pending: Vec::new(), formatter, follows: false, left: end - start })
    }

    /// Makes the reader go on across rotations.
    pub(crate) fn following(self, follows: bool) -> Self {
        Self { follows, ..self }
    }

    /// The next piece of output. `None` at the present end of the log.
    pub(crate) fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut block = vec![0; BLOCK];
        let mut read = (&self.file).take(if self.follows { u64::MAX } else { self.left }).read(&mut block)?;
        self.left = self.left.saturating_sub(read as u64);
        while read == 0 && self.follows {
            let Some(next) = self.next_file()? else { break };
            // The writer may have added to the old file since it was last read.
            read = self.file.read(&mut block)?;
            if read == 0 {
                self.file = next;
                read = self.file.read(&mut block)?;
            }
        }
        if read == 0 {
            return Ok(None);
        }
        self.pending.extend_from_slice(&block[..read]);
        let mut out = Vec::with_capacity(read);
        let mut start = 0;
        while let Some(length) = self.pending[start..].iter().position(|byte| *byte == b'\n') {
            self.formatter.push(&self.pending[start..start + length], &mut out);
            start += length + 1;
        }
        self.pending.drain(..start);
        if self.pending.len() > LINE_MAX {
            self.pending.clear();
        }
        Ok(Some(out))
    }

    /// Whether no further output can come whatever is written.
    pub(crate) fn is_full(&self) -> bool {
        self.formatter.is_full()
    }

    /// The file that was written after the open one, once the writer has moved on.
    fn next_file(&self) -> io::Result<Option<File>> {
        let inode = self.file.metadata()?.ino();
        let is_open = |path: &Path| std::fs::metadata(path).map(|found| found.ino() == inode);
        if is_open(&self.path).unwrap_or(true) {
            return Ok(None);
        }
        // Old files are removed first: if the open one is gone, all that are left came after it.
        let rotated = rotated_logs(&self.path);
        let next = rotated.iter().position(|path| is_open(path).unwrap_or(false)).map_or(0, |at| at + 1);
        Ok(open_log(rotated.get(next).unwrap_or(&self.path)).ok())
    }
}

/// The end of a log as text, in at most 80 lines and `limit` bytes: the last words of a container that left none.
pub(crate) fn last_lines(path: &Path, limit: usize) -> io::Result<String> {
    const LINES: u64 = 80;
    let mut reader = LogReader::open(path, Some(LINES), Formatter::new(Selection::default()))?;
    let mut all = Vec::new();
    while let Some(piece) = reader.next()? {
        all.extend(piece);
    }
    let start = all.len().saturating_sub(limit);
    Ok(String::from_utf8_lossy(&all[start..]).into_owned())
}

/// The offset at which the last `lines` lines before `end` begin.
fn tail_start(file: &mut File, mut end: u64, lines: u64) -> io::Result<u64> {
    if lines == 0 {
        return Ok(end);
    }
    let mut seen = 0;
    let mut is_last_byte = true;
    let mut block = vec![0; BLOCK];
    while end > 0 {
        let length = usize::try_from(end).unwrap_or(BLOCK).min(BLOCK);
        let start = end - length as u64;
        file.seek(SeekFrom::Start(start))?;
        file.read_exact(&mut block[..length])?;
        for at in (0..length).rev() {
            // The line feed that ends the file begins no line.
            if block[at] == b'\n' && !is_last_byte {
                seen += 1;
                if seen == lines {
                    return Ok(start + at as u64 + 1);
                }
            }
            is_last_byte = false;
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::container_logs::layout;
    use std::io::Write;
    use std::os::unix::fs::symlink;

    /// Where an agent finds a container's first log, which is in `var_log` if there is one.
    fn log_path(dir: &tempfile::TempDir, var_log: Option<&Path>) -> PathBuf {
        layout::create_root(dir.path()).unwrap();
        let pod_dir = dir.path().join("pods/shop_web_u1");
        layout::place(&pod_dir, var_log).unwrap();
        std::fs::create_dir_all(pod_dir.join("c")).unwrap();
        pod_dir.join("c/0.log")
    }

    fn drain(reader: &mut LogReader) -> String {
        let mut all = Vec::new();
        while let Some(piece) = reader.next().unwrap() {
            all.extend(piece);
        }
        String::from_utf8(all).unwrap()
    }

    fn open(path: &Path, tail: Option<u64>) -> LogReader {
        LogReader::open(path, tail, Formatter::new(Selection::default())).unwrap().following(true)
    }

    #[test]
    fn tails_across_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let path = log_path(&dir, None);
        let lines = (0..5000).map(|number| format!("2026-11-23T04:00:00Z stdout F line {number}\n"));
        std::fs::write(&path, String::from_iter(lines)).unwrap();
        for (tail, lines) in [(None, 5000), (Some(0), 0), (Some(1), 1), (Some(3000), 3000), (Some(9999), 5000)] {
            let text = drain(&mut open(&path, tail));
            assert_eq!(text.lines().count(), lines, "tail {tail:?}");
            assert!(lines == 0 || text.ends_with("line 4999\n"));
        }
    }

    #[test]
    fn goes_on_with_what_is_appended_and_with_a_new_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = log_path(&dir, None);
        std::fs::write(&path, "2026-11-23T04:00:00Z stdout F one\n2026-11-23T04:00:00Z std").unwrap();
        let mut reader = open(&path, None);
        assert_eq!(drain(&mut reader), "one\n");
        let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
        writeln!(file, "out F two").unwrap();
        assert_eq!(drain(&mut reader), "two\n");
        std::fs::rename(&path, path.with_added_extension("1")).unwrap();
        std::fs::write(&path, "2026-11-23T04:00:01Z stdout F three\n").unwrap();
        assert_eq!(drain(&mut reader), "three\n");
    }

    #[test]
    fn a_tail_leaves_out_what_is_written_while_it_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = log_path(&dir, None);
        std::fs::write(&path, "2026-11-23T04:00:00Z stdout F one\n").unwrap();
        let mut reader = open(&path, Some(1)).following(false);
        let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
        writeln!(file, "2026-11-23T04:00:01Z stdout F two").unwrap();
        assert_eq!(drain(&mut reader), "one\n");
    }

    #[test]
    fn a_slow_reader_misses_no_rotated_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = log_path(&dir, None);
        let write = |text: &str| std::fs::write(&path, format!("2026-11-23T04:00:00Z stdout F {text}\n")).unwrap();
        let rotate = |suffix: &str| std::fs::rename(&path, path.with_added_extension(suffix)).unwrap();
        write("before");
        rotate("0");
        write("one");
        let (mut follower, mut plain) = (open(&path, None), open(&path, None).following(false));
        rotate("1");
        assert_eq!(drain(&mut open(&path, None)), "one\n", "in the middle of a rotation");
        write("two");
        rotate("2");
        write("three");
        assert_eq!(drain(&mut follower), "one\ntwo\nthree\n");
        assert_eq!(drain(&mut plain), "one\n");
    }

    fn refusal(path: &Path) -> String {
        let opened = LogReader::open(path, None, Formatter::new(Selection::default()));
        opened.err().expect("the log is refused").to_string()
    }

    #[test]
    fn no_link_below_the_directory_of_the_pods_is_followed() {
        for is_shared_machine in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let (other, var_log) = (dir.path().join("other"), dir.path().join("var/log"));
            std::fs::create_dir_all(other.join("c")).unwrap();
            std::fs::write(other.join("c/0.log"), "2026-11-23T04:00:00Z stdout F not a log\n").unwrap();
            let path = log_path(&dir, (!is_shared_machine).then_some(&var_log));
            std::fs::write(&path, "2026-11-23T04:00:00Z stdout F own\n").unwrap();
            let (real, mut follower) = (path.canonicalize().unwrap(), open(&path, None));
            assert_eq!(drain(&mut follower), "own\n");

            // The file, the container's directory, and the pod's.
            for (planted, target) in real.ancestors().zip(other.join("c/0.log").ancestors()).take(3) {
                linux::files::remove_all(planted).unwrap();
                symlink(target, planted).unwrap();
                assert!(refusal(&path).contains("symbolic link"), "{planted:?}");
                assert_eq!(drain(&mut follower), "", "{planted:?}");
            }
        }
    }

    #[test]
    fn a_rotated_link_and_a_pipe_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (path, other) = (log_path(&dir, None), dir.path().join("other"));
        std::fs::write(&other, "2026-11-23T04:00:00Z stdout F not a log\n").unwrap();
        symlink(other, path.with_added_extension("1")).unwrap();
        assert!(refusal(&path).contains("symbolic link"));
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
        assert!(refusal(&path).contains("not a regular file"));
    }
}
