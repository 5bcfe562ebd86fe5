//! What it takes to get a layer's tar stream back from its unpacked files, byte for byte, so that another node can verify
//! it. All functions block.
//!
//! ```text
//! <snapshot>/fs            the unpacked files
//! <snapshot>/tar-rest      the stream without the contents of those files; zstd
//! <snapshot>/tar-files     `GAP LENGTH PATH\0` for each: bytes of the rest before it, its length, its path; zstd
//! <snapshot>/replaced/<n>  files that a later entry of the same layer has replaced
//! ```

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File},
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    ops::Bound,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use linux::files;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use zstd::stream::{read::Decoder, write::Encoder};

use super::tar_reader::invalid;

/// The directory of a snapshot that has the layer's files.
pub(super) const TREE: &str = "fs";
const REST: &str = "tar-rest";
const LIST: &str = "tar-files";
const REPLACED: &str = "replaced";
/// zstd's fastest level.
pub(super) const LEVEL: i32 = 1;

/// Reads a tar stream, and keeps what does not go into a file.
pub(super) struct Recorder<R> {
    stream: R,
    snapshot: PathBuf,
    rest: Encoder<'static, File>,
    rest_length: u64,
    /// The length of the current file so far, while one is being read.
    file_length: Option<u64>,
    /// By path in the snapshot: the position in the rest, and the length.
    files: BTreeMap<PathBuf, (u64, u64)>,
    replaced: usize,
}

impl<R: Read> Recorder<R> {
    pub(super) fn new(stream: R, snapshot: &Path) -> io::Result<Self> {
        Ok(Self {
            stream,
            snapshot: snapshot.to_owned(),
            rest: Encoder::new(File::create_new(snapshot.join(REST))?, LEVEL)?,
            rest_length: 0,
            file_length: None,
            files: BTreeMap::new(),
            replaced: 0,
        })
    }

    /// What is read from now on is the content of a file.
    pub(super) fn begin_file(&mut self) {
        self.file_length = Some(0);
    }

    /// The file, if one has begun, is complete at this path of the layer.
    pub(super) fn end_file(&mut self, path: &Path) {
        if let Some(length) = self.file_length.take().filter(|length| *length > 0) {
            self.files.insert(Path::new(TREE).join(path), (self.rest_length, length));
        }
    }

    /// Removes what is at this path of the layer. Contents that the stream needs are moved out of the layer instead.
    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let from = Path::new(TREE).join(path);
        let after = self.files.range::<Path, _>((Bound::Included(from.as_path()), Bound::Unbounded));
        let needed: Vec<PathBuf> =
            after.map(|(file, _)| file).take_while(|it| it.starts_with(&from)).cloned().collect();
        if needed.is_empty() {
            return files::remove_all(&self.snapshot.join(from));
        }
        self.replaced += 1;
        let to = Path::new(REPLACED).join(self.replaced.to_string());
        fs::create_dir_all(self.snapshot.join(REPLACED))?;
        fs::rename(self.snapshot.join(&from), self.snapshot.join(&to))?;
        for file in needed {
            let moved: PathBuf = to.iter().chain(file.iter().skip(from.iter().count())).collect();
            if let Some(place) = self.files.remove(&file) {
                self.files.insert(moved, place);
            }
        }
        Ok(())
    }

    /// Reads the stream to its end, and completes the recipe.
    pub(super) fn finish(mut self) -> io::Result<()> {
        io::copy(&mut self, &mut io::sink())?;
        self.rest.finish()?;
        let mut files = Vec::from_iter(self.files);
        files.sort_by_key(|(_, (position, _))| *position);
        files.push((PathBuf::new(), (self.rest_length, 0)));
        let mut list = BufWriter::new(Encoder::new(File::create_new(self.snapshot.join(LIST))?, LEVEL)?);
        let mut before = 0;
        for (path, (position, length)) in files {
            write!(list, "{} {length} ", position - before)?;
            list.write_all(path.as_os_str().as_bytes())?;
            list.write_all(b"\0")?;
            before = position;
        }
        list.into_inner().map_err(io::IntoInnerError::into_error)?.finish().map(drop)
    }
}

impl<R: Read> Read for Recorder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.stream.read(buffer)?;
        if let Some(length) = &mut self.file_length {
            *length += read as u64;
        } else {
            self.rest.write_all(&buffer[..read])?;
            self.rest_length += read as u64;
        }
        Ok(read)
    }
}

/// Earlier releases wrote none.
pub(super) fn exists(snapshot: &Path) -> bool {
    snapshot.join(LIST).is_file()
}

/// Its bytes on disk, without the replaced files.
pub(super) fn size(snapshot: &Path) -> u64 {
    [REST, LIST].into_iter().filter_map(|name| fs::metadata(snapshot.join(name)).ok()).map(|file| file.len()).sum()
}

/// Moves the recipe of a snapshot to one of the same layer that has none.
pub(super) fn hand_over(from: &Path, to: &Path) -> io::Result<()> {
    if exists(to) || !exists(from) {
        return Ok(());
    }
    if from.join(REPLACED).exists() && !to.join(REPLACED).exists() {
        fs::rename(from.join(REPLACED), to.join(REPLACED))?;
    }
    for name in [REST, LIST] {
        File::open(from.join(name))?.sync_all()?;
        fs::rename(from.join(name), to.join(name))?;
    }
    Ok(())
}

/// The tar stream of a snapshot. It is not verified: if a file has changed, so has the stream.
pub(super) struct Tar {
    snapshot: File,
    list: BufReader<Decoder<'static, BufReader<File>>>,
    /// Limited to what comes before `file`.
    rest: io::Take<Decoder<'static, BufReader<File>>>,
    file: Option<io::Take<File>>,
}

impl Tar {
    pub(super) fn open(snapshot: &Path) -> io::Result<Self> {
        let open = |name: &str| Decoder::new(File::open(snapshot.join(name))?);
        let (list, rest) = (BufReader::new(open(LIST)?), open(REST)?.take(0));
        Ok(Self { snapshot: File::open(snapshot)?, list, rest, file: None })
    }

    /// Goes on to the next file; false at the end.
    fn advance(&mut self) -> io::Result<bool> {
        let mut record = Vec::new();
        self.list.read_until(0, &mut record)?;
        let Some(record) = record.strip_suffix(b"\0") else { return Ok(false) };
        let mut fields = record.splitn(3, |byte| *byte == b' ');
        let mut number = || -> Option<u64> { std::str::from_utf8(fields.next()?).ok()?.parse().ok() };
        let (gap, length) = number().zip(number()).ok_or_else(|| invalid(format!("{LIST} is damaged")))?;
        self.rest.set_limit(gap);
        self.file = None;
        if let Some(path) = fields.next().filter(|path| !path.is_empty()) {
            let (flags, resolve) =
                (OFlags::RDONLY | OFlags::CLOEXEC, ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS);
            let file = openat2(&self.snapshot, OsStr::from_bytes(path), flags, Mode::empty(), resolve)?;
            self.file = Some(File::from(file).take(length));
        }
        Ok(true)
    }
}

impl Read for Tar {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = match (self.rest.read(buffer)?, &mut self.file) {
                (0, Some(file)) => file.read(buffer)?,
                (read, _) => read,
            };
            if read > 0 || buffer.is_empty() || !self.advance()? {
                return Ok(read);
            }
        }
    }
}
