//! `demo records FILE`: a database of numbers. `PUT /NUMBER` responds once the number is on the disk, and `GET /` lists all.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

/// The handler of requests for the records in this file, which is created if it is missing.
pub(crate) fn handler(path: &str) -> Result<impl Fn(&str, &str, &str) -> io::Result<String> + use<>, String> {
    let located = |error| format!("{path}: {error}");
    let path: PathBuf = std::path::absolute(path).map_err(located)?;
    let file = open(&path).map_err(located)?;
    Ok(move |method: &str, target: &str, _: &str| {
        match (method, target, target.strip_prefix('/').and_then(|number| number.parse::<u64>().ok())) {
            ("GET", "/", _) => fs::read_to_string(&path),
            ("PUT", _, Some(number)) => {
                // The line break comes first, and so ends a record that a crash has torn.
                (&file).write_all(format!("\n{number};").as_bytes())?;
                file.sync_data().map(|()| "stored\n".to_owned())
            }
            _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "use PUT /NUMBER or GET /")),
        }
    })
}

fn open(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().create(true).append(true).open(path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()?;
    Ok(file)
}
