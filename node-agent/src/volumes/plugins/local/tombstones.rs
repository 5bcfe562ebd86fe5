//! The handles of deleted volumes, one a line. A cluster that is restored from an older backup may ask for them again.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use linux::files::{read_end, write_atomically};

/// About 200,000 handles. When the file reaches this size, the older half is forgotten.
const BYTES_MAX: usize = 8 << 20;

pub(super) fn contain(file: &Path, handle: &str) -> io::Result<bool> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        read => Ok(read?.split(|byte| *byte == b'\n').any(|line| line == handle.as_bytes())),
    }
}

pub(super) fn add(file: &Path, handle: &str) -> io::Result<()> {
    if fs::metadata(file).is_ok_and(|it| it.len() >= BYTES_MAX as u64) {
        write_atomically(file, &read_end(file, BYTES_MAX / 2)?, 0o600)?;
    }
    let mut file = File::options().append(true).create(true).open(file)?;
    // The line break comes first, so that a line which a crash has cut short spoils no other.
    file.write_all(format!("\n{handle}").as_bytes())?;
    file.sync_all()
}
