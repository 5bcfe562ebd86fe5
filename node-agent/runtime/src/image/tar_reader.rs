//! Reads a layer's tar stream as Go's `archive/tar` does, since that is what images are made for.
//!
//! The `tar` crate splits PAX records at line feeds, which extended attributes may contain, and knows neither PAX
//! times nor PAX sparse files.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::File,
    io::{self, BufWriter, Read, Seek, SeekFrom, Write},
    os::unix::ffi::OsStringExt,
    path::PathBuf,
};

use rustix::fs::Timespec;

use super::attributes::Attributes;

const BLOCK: u64 = 512;
/// The limit for a PAX header, a long name and a sparse map.
const HEADER_MAX: u64 = 1024 * 1024;
/// Without a buffer, a file would be written in pieces of 8 KiB.
const WRITE_MAX: usize = 128 * 1024;

type Block = [u8; 512];

/// What an entry is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    Directory,
    Symlink(PathBuf),
    HardLink(PathBuf),
    /// A device or a pipe, with its device number.
    Node(rustix::fs::FileType, u64),
}

pub(super) struct Entry {
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
    pub(super) attributes: Attributes,
}

pub(super) struct Reader<R> {
    /// Limited to the current entry's content.
    stream: io::Take<R>,
    padding: u64,
    sparse: Option<Sparse>,
}

/// A file with holes.
struct Sparse {
    length: u64,
    /// Offset, length, offset, length, ... of the parts that are stored.
    map: Vec<u64>,
}

/// The records of the headers that precede an entry.
#[derive(Default)]
struct Records {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    /// GNU's first sparse format repeats two keys.
    sparse_map: Vec<u64>,
}

impl<R: Read> Reader<R> {
    pub(super) fn new(stream: R) -> Self {
        Self { stream: stream.take(0), padding: 0, sparse: None }
    }

    /// The stream that it reads.
    pub(super) fn source(&mut self) -> &mut R {
        self.stream.get_mut()
    }

    pub(super) fn into_source(self) -> R {
        self.stream.into_inner()
    }

    /// Whether the current entry is a file with holes.
    pub(super) fn is_sparse(&self) -> bool {
        self.sparse.is_some()
    }

    /// How many pieces of a file with holes are stored. Each takes a block on disk, however short it is.
    pub(super) fn sparse_parts(&self) -> u64 {
        self.sparse.as_ref().map_or(0, |sparse| sparse.map.len() as u64 / 2)
    }

    pub(super) fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let mut records = Records::default();
        loop {
            let Some(header) = self.header()? else { return Ok(None) };
            let flag = header[156];
            if !matches!(flag, b'x' | b'g' | b'L' | b'K') {
                return self.entry(&header, &records).map(Some);
            }
            let size = number(&header[124..136])?;
            if size > HEADER_MAX {
                return Err(invalid(format!("an extended header is longer than {HEADER_MAX} bytes")));
            }
            self.begin_content(size);
            let mut content = Vec::new();
            self.stream.read_to_end(&mut content)?;
            match flag {
                b'x' => records.parse(&content)?,
                b'L' => drop(records.values.insert(b"path".to_vec(), text(&content).to_vec())),
                b'K' => drop(records.values.insert(b"linkpath".to_vec(), text(&content).to_vec())),
                // containerd ignores global headers too.
                _ => {}
            }
        }
    }

    /// Writes the current entry's content to an empty file; returns the bytes stored.
    pub(super) fn copy_to(&mut self, file: &mut File) -> io::Result<u64> {
        let stored = self.stream.limit();
        let sparse = self.sparse.take();
        let whole = [0, stored];
        let mut file = BufWriter::with_capacity(usize::try_from(stored).unwrap_or(WRITE_MAX).min(WRITE_MAX), file);
        for part in sparse.as_ref().map_or(&whole[..], |sparse| &sparse.map).as_chunks::<2>().0 {
            if sparse.is_some() {
                file.seek(SeekFrom::Start(part[0]))?;
            }
            if io::copy(&mut self.stream.by_ref().take(part[1]), &mut file)? != part[1] {
                return Err(truncated());
            }
        }
        file.flush()?;
        if let Some(sparse) = sparse {
            file.get_ref().set_len(sparse.length)?;
        }
        Ok(stored)
    }

    fn begin_content(&mut self, size: u64) {
        self.stream.set_limit(size);
        self.padding = (BLOCK - size % BLOCK) % BLOCK;
    }

    /// The next header. Some tools end a layer right after the last content, without padding or end blocks.
    fn header(&mut self) -> io::Result<Option<Block>> {
        io::copy(&mut self.stream, &mut io::sink())?;
        if self.stream.limit() > 0 {
            return Err(truncated());
        }
        let stream = self.stream.get_mut();
        io::copy(&mut stream.take(std::mem::take(&mut self.padding)), &mut io::sink())?;
        let mut bytes = Vec::with_capacity(512);
        stream.take(BLOCK).read_to_end(&mut bytes)?;
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let not_tar = || invalid("invalid tar header");
        let header = Block::try_from(bytes).map_err(|_| not_tar())?;
        let summed = || header[..148].iter().chain(b"        ").chain(&header[156..]);
        let unsigned: i64 = summed().map(|byte| i64::from(*byte)).sum();
        let signed: i64 = summed().map(|byte| i64::from(byte.cast_signed())).sum();
        let expected = number(&header[148..156]).map_err(|_| not_tar())?.cast_signed();
        if expected == unsigned || expected == signed { Ok(Some(header)) } else { Err(not_tar()) }
    }

    fn entry(&mut self, header: &Block, records: &Records) -> io::Result<Entry> {
        let path = match records.get("GNU.sparse.name").or(records.get("path")) {
            Some(path) => path.to_vec(),
            None if &header[257..263] == b"ustar\0" && header[345] != 0 => {
                [text(&header[345..500]), b"/", text(&header[..100])].concat()
            }
            None => text(&header[..100]).to_vec(),
        };
        let link = || path_of(records.get("linkpath").unwrap_or(text(&header[157..257])).to_vec());
        let device = || Ok::<_, io::Error>(rustix::fs::makedev(small(&header[329..337])?, small(&header[337..345])?));
        let kind = match header[156] {
            0 if path.ends_with(b"/") => Kind::Directory,
            0 | b'0' | b'7' | b'S' => Kind::File,
            b'1' => Kind::HardLink(link()),
            b'2' => Kind::Symlink(link()),
            b'3' => Kind::Node(rustix::fs::FileType::CharacterDevice, device()?),
            b'4' => Kind::Node(rustix::fs::FileType::BlockDevice, device()?),
            b'5' => Kind::Directory,
            b'6' => Kind::Node(rustix::fs::FileType::Fifo, 0),
            other => return Err(invalid(format!("unsupported tar entry type {:?}", char::from(other)))),
        };
        self.sparse = None;
        // Only files have content, whatever size the others state.
        if kind == Kind::File {
            let old_sparse = if header[156] == b'S' { Some(self.old_sparse(header)?) } else { None };
            self.begin_content(records.number("size", &header[124..136])?);
            self.sparse = if old_sparse.is_some() { old_sparse } else { self.pax_sparse(records)? };
        }
        Ok(Entry { path: path_of(path), kind, attributes: records.attributes(header)? })
    }

    /// GNU's own format keeps the map in the header and in blocks that follow it.
    fn old_sparse(&mut self, header: &Block) -> io::Result<Sparse> {
        let mut map = Vec::new();
        let mut add = |pairs: &[u8]| -> io::Result<()> {
            for pair in pairs.as_chunks::<24>().0.iter().take_while(|pair| pair[0] != 0) {
                map.extend([number(&pair[..12])?, number(&pair[12..])?]);
            }
            Ok(())
        };
        add(&header[386..482])?;
        let (mut continues, mut blocks) = (header[482] != 0, self.stream.get_mut().take(HEADER_MAX));
        while continues {
            let mut block = [0; 512];
            blocks.read_exact(&mut block)?;
            add(&block[..504])?;
            continues = block[504] != 0;
        }
        Ok(Sparse { length: number(&header[483..495])?, map })
    }

    /// GNU's PAX formats keep the map in records (0.0, 0.1) or in lines before the content (1.0).
    fn pax_sparse(&mut self, records: &Records) -> io::Result<Option<Sparse>> {
        let Some(length) = records.get("GNU.sparse.realsize").or(records.get("GNU.sparse.size")) else {
            return Ok(None);
        };
        let map = if records.get("GNU.sparse.major") == Some(b"1") {
            let (mut numbers, mut line) = (Vec::<u64>::new(), Vec::new());
            let mut blocks = self.stream.by_ref().take(HEADER_MAX);
            let is_whole =
                |numbers: &[u64]| numbers.first().is_some_and(|pairs| (numbers.len() as u64 - 1) / 2 == *pairs);
            while !is_whole(&numbers) {
                let mut block = [0; 512];
                blocks.read_exact(&mut block)?;
                for byte in block {
                    match byte {
                        _ if is_whole(&numbers) => break,
                        b'\n' => numbers.push(decimal(&std::mem::take(&mut line))?),
                        _ => line.push(byte),
                    }
                }
            }
            numbers.split_off(1)
        } else if let Some(list) = records.get("GNU.sparse.map") {
            list.split(|byte| *byte == b',').map(decimal).collect::<io::Result<_>>()?
        } else {
            records.sparse_map.clone()
        };
        Ok(Some(Sparse { length: decimal(length)?, map }))
    }
}

impl Records {
    /// Each record is `LENGTH KEY=VALUE\n`, where the length counts all of it.
    fn parse(&mut self, mut rest: &[u8]) -> io::Result<()> {
        let malformed = || invalid("malformed PAX record");
        // Bounds what a run of extended headers can pile up.
        self.values.retain(|key, _| key == b"path" || key == b"linkpath");
        self.sparse_map.clear();
        while !rest.is_empty() {
            let space = rest.iter().position(|byte| *byte == b' ').ok_or_else(malformed)?;
            let length = usize::try_from(decimal(&rest[..space])?).map_err(|_| malformed())?;
            let record = rest.get(space + 1..length).and_then(|record| record.strip_suffix(b"\n"));
            let record = record.ok_or_else(malformed)?;
            let equals = record.iter().position(|byte| *byte == b'=').ok_or_else(malformed)?;
            match (&record[..equals], &record[equals + 1..]) {
                (b"GNU.sparse.offset" | b"GNU.sparse.numbytes", value) => self.sparse_map.push(decimal(value)?),
                (key, value) => drop(self.values.insert(key.to_vec(), value.to_vec())),
            }
            rest = &rest[length..];
        }
        Ok(())
    }

    fn get(&self, key: &str) -> Option<&[u8]> {
        self.values.get(key.as_bytes()).map(Vec::as_slice).filter(|value| !value.is_empty())
    }

    /// The record's value, or else that of the header's field.
    fn number(&self, key: &str, field: &[u8]) -> io::Result<u64> {
        self.get(key).map_or_else(|| number(field), decimal)
    }

    fn attributes(&self, header: &Block) -> io::Result<Attributes> {
        let id = |key, field| {
            let id = u32::try_from(self.number(key, field)?).ok().filter(|id| *id != u32::MAX);
            id.ok_or_else(|| invalid("owner out of range"))
        };
        // A time that cannot be read, or lies before 1970, is no reason to refuse an image.
        let seconds = number(&header[136..148]).ok().and_then(|seconds| i64::try_from(seconds).ok());
        let whole = Timespec { tv_sec: seconds.unwrap_or_default(), tv_nsec: 0 };
        let xattr =
            |(key, value): (&Vec<u8>, &Vec<u8>)| Some((key.strip_prefix(b"SCHILY.xattr.")?.to_vec(), value.clone()));
        Ok(Attributes {
            uid: id("uid", &header[108..116])?,
            gid: id("gid", &header[116..124])?,
            mode: small(&header[100..108])? & 0o7777,
            mtime: self.get("mtime").and_then(time).unwrap_or(whole),
            xattrs: self.values.iter().filter_map(xattr).collect(),
        })
    }
}

/// `SECONDS[.FRACTION]`.
fn time(value: &[u8]) -> Option<Timespec> {
    let value = std::str::from_utf8(value).ok()?;
    let (seconds, fraction) = value.split_once('.').unwrap_or((value, ""));
    let nanos: u32 = format!("{fraction:0<9.9}").parse().ok()?;
    Some(Timespec { tv_sec: seconds.parse::<u64>().ok()?.try_into().ok()?, tv_nsec: nanos.into() })
}

/// A field up to its first NUL.
fn text(field: &[u8]) -> &[u8] {
    field.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn path_of(bytes: Vec<u8>) -> PathBuf {
    OsString::from_vec(bytes).into()
}

/// A numeric field: octal digits, blank for zero, or big-endian binary when its first bit is set.
fn number(field: &[u8]) -> io::Result<u64> {
    let parsed = match field {
        [first @ 0x80..=0xff, rest @ ..] => {
            rest.iter().try_fold(u64::from(first & 0x7f), |sum, byte| Some(sum.checked_mul(256)? | u64::from(*byte)))
        }
        _ => std::str::from_utf8(field).ok().and_then(|digits| match digits.trim_matches([' ', '\0']) {
            "" => Some(0),
            digits => u64::from_str_radix(digits.split('\0').next()?, 8).ok(),
        }),
    };
    parsed.ok_or_else(|| invalid("invalid number in a tar header"))
}

fn small(field: &[u8]) -> io::Result<u32> {
    u32::try_from(number(field)?).map_err(|_| invalid("a number in a tar header is out of range"))
}

fn decimal(digits: &[u8]) -> io::Result<u64> {
    let parsed = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    parsed.ok_or_else(|| invalid("invalid number in a PAX record"))
}

pub(super) fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the tar stream ends within a file")
}
