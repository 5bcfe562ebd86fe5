//! The tar reader, the unpacking of layers, and their recipes.
//!
//! Few changes of a tar stream leave it valid. So there are also scripts, whose lines `TYPE PATH REST` become entries.
//! The type is tar's, and the rest is a file's content or a link's target. An empty line begins the next layer.

#[path = "../../../node-agent/runtime/src/image/attributes.rs"]
mod attributes;
#[path = "../../../node-agent/runtime/src/image/digest.rs"]
mod digest;
#[path = "../../../node-agent/runtime/src/image/read_ahead.rs"]
mod read_ahead;
#[path = "../../../node-agent/runtime/src/image/recipe.rs"]
mod recipe;
#[path = "../../../node-agent/runtime/src/image/room.rs"]
mod room;
#[path = "../../../node-agent/runtime/src/image/stack.rs"]
mod stack;
#[path = "../../../node-agent/runtime/src/image/tar_reader.rs"]
mod tar_reader;
#[rustfmt::skip]
#[path = "../../../node-agent/runtime/src/image/unpack.rs"]
mod unpack;

mod client {
    pub(super) fn excerpt(text: &str) -> &str {
        text
    }
}

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read, Write as _},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileTypeExt as _, MetadataExt as _},
    },
    path::{Path, PathBuf},
};

use nix::sched::{CloneFlags, unshare};
use tar_reader::{Entry, Kind, Reader};

use crate::input::{Parser, parts, seeds};

const LAYERS_MAX: usize = 3;
/// A stream that expands to more is left out.
const PLAIN_MAX: u64 = 1 << 18;

pub(crate) const SCRIPTS: Parser = Parser { check: unpacks_script, seeds: scripts };
pub(crate) const STREAMS: Parser = Parser { check: unpacks_stream, seeds: packed_streams };
pub(crate) const ENTRIES: Parser = Parser { check: reads_what_was_written, seeds: scripts };
pub(crate) const HEADERS: Parser = Parser { check: reads_alike_in_pieces, seeds: streams };

fn scripts() -> Vec<Vec<u8>> {
    seeds(&[
        "5 a\n0 a/b one\n1 c a/b\n2 d a\n0 d/e two\n6 p\n3 n\n4 b",
        "2 a /outside\n0 a/file one\n2 b ../../outside\n5 b/c\n0 /../outside/d two",
        "2 a /outside/file\n1 b a\n0 a one\n2 c /outside\n5 c\n0 c/.wh.file",
        "0 a/b one\n1 c a/b\n0 a two\n5 a\n0 a/b three\n2 a c",
        "0 a/b one\n2 c a\n\n1 d c/b\n0 a/.wh..wh..opq\n0 c/e two\n\n0 .wh.d\n1 c/e c/e",
    ])
}

fn streams() -> Vec<Vec<u8>> {
    let sparse = |records: &[(&str, &str)], content: &[u8]| {
        let records = Vec::from_iter(records.iter().map(|(key, value)| (*key, value.as_bytes())));
        [extended(&records), member(b'0', b"s", b"", content)].concat()
    };
    let mut old_sparse = member(b'S', b"s", b"", b"ab");
    old_sparse[386..410].copy_from_slice(b"00000001000\x0000000000002\0");
    old_sparse[483..495].copy_from_slice(b"00000002000\0");
    let map = [b"1\n9\n2\n".as_slice(), &[0; 506], b"ab"].concat();
    let attributes: [(&str, &[u8]); 4] =
        [("uid", b"7"), ("mtime", b"1.5"), ("SCHILY.xattr.user.a", b"\n"), ("SCHILY.xattr.trusted.a", b"b")];
    let streams = [
        [member(b'0', b"a/b", b"", b"one"), member(b'2', b"c", b"/outside", b""), member(b'1', b"c/d", b"a/b", b"")],
        [member(b'L', b"", b"", b"long\0"), member(b'K', b"", b"", b"target\0"), member(b'2', b"a", b"b", b"")],
        [extended(&attributes), member(b'5', b"a/", b"", b""), member(b'3', b"a/b", b"", b"")],
        [old_sparse, sparse(&[("GNU.sparse.size", "20"), ("GNU.sparse.map", "9,2")], b"ab"), Vec::new()],
        [
            sparse(&[("GNU.sparse.size", "20"), ("GNU.sparse.offset", "9"), ("GNU.sparse.numbytes", "2")], b"ab"),
            sparse(&[("GNU.sparse.major", "1"), ("GNU.sparse.realsize", "20"), ("GNU.sparse.name", "t")], &map),
            vec![0; 1024],
        ],
    ];
    streams.iter().map(|members| with_checksums(&members.concat())).collect()
}

fn packed_streams() -> Vec<Vec<u8>> {
    let mut all = streams();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&all[0]).expect("gzip");
    all.extend([gzip.finish().expect("gzip"), zstd::encode_all(all[0].as_slice(), 1).expect("zstd")]);
    all
}

/// A header without its checksum, and the content. The device is 240:0, a number for experiments.
fn member(kind: u8, path: &[u8], link: &[u8], content: &[u8]) -> Vec<u8> {
    let (mut bytes, size) = (vec![0; 512], format!("{:011o}", content.len()));
    let fields: [(usize, &[u8]); 8] = [
        (0, path),
        (100, b"0000751"),
        (108, b"0000014"),
        (124, size.as_bytes()),
        (156, &[kind]),
        (157, link),
        (257, b"ustar\x0000"),
        (329, b"0000360"),
    ];
    for (at, field) in fields {
        bytes[at..at + field.len()].copy_from_slice(field);
    }
    bytes.extend(content);
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes
}

/// A PAX header. Lengths have leading zeros, so that they do not depend on themselves.
fn extended(records: &[(&str, &[u8])]) -> Vec<u8> {
    let record = |(key, value): &(&str, &[u8])| {
        [format!("{:07} {key}=", key.len() + value.len() + 10).as_bytes(), value, b"\n"].concat()
    };
    member(b'x', b"", b"", &Vec::from_iter(records.iter().flat_map(record)))
}

/// Corrects the checksum of every block that looks like a header.
fn with_checksums(stream: &[u8]) -> Vec<u8> {
    let mut stream = stream.to_vec();
    for block in stream.as_chunks_mut::<512>().0.iter_mut().filter(|block| block[257..].starts_with(b"us")) {
        set_checksum(block);
    }
    stream
}

fn set_checksum(header: &mut [u8]) {
    header[148..156].fill(b' ');
    let sum: u32 = header[..512].iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
}

fn lines(script: &[u8]) -> Vec<[&[u8]; 3]> {
    script.split(|byte| *byte == b'\n').map(|line| parts(line, b' ')).collect()
}

fn stream_of(lines: &[[&[u8]; 3]]) -> Vec<u8> {
    let mut stream = Vec::new();
    for [kind, path, rest] in lines {
        let kind = b'0' + kind.first().map_or(0, |digit| digit.wrapping_sub(b'0') % 7);
        let content = if kind == b'0' { *rest } else { b"" };
        for mut part in [extended(&[("path", path), ("linkpath", rest)]), member(kind, b"", b"", content)] {
            set_checksum(&mut part);
            stream.extend(part);
        }
    }
    stream
}

fn entries(stream: impl Read) -> io::Result<Vec<Entry>> {
    let mut reader = Reader::new(stream);
    std::iter::from_fn(|| reader.next_entry().transpose()).collect()
}

fn reads_what_was_written(script: &[u8]) -> Option<()> {
    let lines = lines(script);
    let entries = entries(stream_of(&lines).as_slice()).expect("the stream is valid");
    assert_eq!(entries.len(), lines.len());
    for (entry, [_, path, rest]) in entries.iter().zip(lines) {
        assert_eq!((entry.path.as_os_str().as_bytes(), entry.attributes.uid), (path, 12));
        if let Kind::Symlink(target) | Kind::HardLink(target) = &entry.kind {
            assert_eq!(target.as_os_str().as_bytes(), rest);
        }
    }
    Some(())
}

fn reads_alike_in_pieces(input: &[u8]) -> Option<()> {
    struct Pieces<'a>(&'a [u8]);
    impl Read for Pieces<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let length = buffer.len().min(97);
            self.0.read(&mut buffer[..length])
        }
    }
    let stream = with_checksums(input);
    let (whole, pieces) = (entries(stream.as_slice()).ok(), entries(Pieces(&stream)).ok());
    assert_eq!(whole.as_ref().map(Vec::len), pieces.as_ref().map(Vec::len));
    for (Entry { path, kind, attributes }, other) in whole?.into_iter().zip(pieces?) {
        assert_eq!((path, kind, attributes.xattrs), (other.path, other.kind, other.attributes.xattrs));
        assert!(attributes.uid != u32::MAX && attributes.gid != u32::MAX, "chown reads this as no change");
        assert!(attributes.mode <= 0o7777 && (0..1_000_000_000).contains(&attributes.mtime.tv_nsec));
    }
    Some(())
}

fn unpacks_script(script: &[u8]) -> Option<()> {
    let lines = lines(script);
    let layers = lines.split(|[kind, ..]| kind.is_empty()).take(LAYERS_MAX);
    unpacks(&Vec::from_iter(layers.map(stream_of)))
}

fn unpacks_stream(input: &[u8]) -> Option<()> {
    unpacks(&[with_checksums(input)])
}

/// Works on a thread whose root is a temporary directory, so that even a broken guard reaches nothing else.
fn unpacks(layers: &[Vec<u8>]) -> Option<()> {
    let root = tempfile::tempdir().expect("a temporary directory");
    let confined = || {
        unshare(CloneFlags::CLONE_FS).expect("the thread gets a root of its own");
        rustix::process::chroot(root.path()).expect("this target needs root");
        rustix::process::chdir("/").expect("the root exists");
        fs::create_dir("/outside").and_then(|()| fs::write("/outside/file", "marker")).expect("the marker");
        let mut lower = Vec::new();
        for (number, packed) in layers.iter().enumerate() {
            let snapshot = PathBuf::from(format!("/{number}"));
            unpacks_one(packed, &snapshot, &lower)?;
            lower.push(snapshot.join(recipe::TREE));
        }
        Some(())
    };
    let result = std::thread::scope(|scope| scope.spawn(confined).join());
    linux::files::remove_all(root.path()).expect("whatever was unpacked can be removed");
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn unpacks_one(packed: &[u8], snapshot: &Path, lower: &[PathBuf]) -> Option<()> {
    let mut plain = Vec::new();
    let length = unpack::decompressed(packed).ok()?.take(PLAIN_MAX).read_to_end(&mut plain).ok()?;
    if length as u64 == PLAIN_MAX {
        return None;
    }
    let tree = snapshot.join(recipe::TREE);
    fs::create_dir_all(&tree).expect("the snapshot");
    let own = [recipe::TREE, "tar-rest", "tar-files", "replaced"].map(|name| snapshot.join(name));
    let others = || {
        let describe = |(path, file): (PathBuf, fs::Metadata)| {
            let time = (path != snapshot).then_some((file.mtime(), file.mtime_nsec(), file.len(), file.nlink()));
            (path, (file.ino(), file.mode(), file.uid(), file.gid(), time))
        };
        BTreeMap::from_iter(files(Path::new("/"), &own).into_iter().map(describe))
    };
    let before = others();
    let result = unpack::layer(packed, snapshot, lower, &digest::Digest::of(&plain));
    assert_eq!(others(), before, "something outside the layer has changed");
    for (path, file) in files(&tree, &[]) {
        let is_harmless = matches!(rustix::fs::major(file.rdev()), 0 | 1 | 5);
        assert!(is_harmless && !file.file_type().is_block_device(), "{path:?} is a device of the node");
        let xattrs = attributes::Attributes::of(&path, &file).expect("the file exists").xattrs;
        let is_trusted = |name: &[u8]| name.starts_with(b"trusted.") && name != stack::OPAQUE_XATTR.as_bytes();
        assert!(!xattrs.iter().any(|(name, _)| is_trusted(name)), "{path:?} has {xattrs:?}");
    }
    result.ok()?;
    let mut again = Vec::new();
    recipe::Tar::open(snapshot).and_then(|mut tar| tar.read_to_end(&mut again)).expect("the recipe can be followed");
    assert!(again == plain, "the recipe gives another stream");
    Some(())
}

/// A tree without the subtrees `except`, and without paths that are too long for the kernel.
fn files(top: &Path, except: &[PathBuf]) -> Vec<(PathBuf, fs::Metadata)> {
    let (mut found, mut ahead) = (Vec::new(), vec![top.to_owned()]);
    while let Some(path) = ahead.pop() {
        let Ok(file) = fs::symlink_metadata(&path) else { continue };
        if file.is_dir() {
            let children = fs::read_dir(&path).expect("a directory").map(|entry| entry.expect("an entry").path());
            ahead.extend(children.filter(|child| !except.contains(child)));
        }
        found.push((path, file));
    }
    found
}
