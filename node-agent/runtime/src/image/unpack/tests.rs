use std::{
    fs,
    io::Write,
    os::unix::fs::{FileTypeExt, MetadataExt},
};

use tar::EntryType;

use super::*;
use crate::image::recipe::Tar;

/// A layer from (path, type, mode, content or link target).
fn archive(entries: &[(&str, EntryType, u32, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, kind, mode, content) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_mode(*mode);
        header.set_mtime(1_000_000_000);
        header.set_uid(12);
        header.set_gid(34);
        // By hand, since the builder refuses the paths that attackers use.
        header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
        if matches!(kind, EntryType::Symlink | EntryType::Link) {
            header.as_gnu_mut().unwrap().linkname[..content.len()].copy_from_slice(content.as_bytes());
            header.set_size(0);
        } else {
            header.set_size(content.len() as u64);
        }
        if matches!(kind, EntryType::Char | EntryType::Block) {
            header.set_device_major(1).unwrap();
            header.set_device_minor(3).unwrap();
        }
        header.set_cksum();
        let body = if header.size().unwrap() == 0 { &[] } else { content.as_bytes() };
        builder.append(&header, body).unwrap();
    }
    builder.into_inner().unwrap()
}

/// Unpacks into the empty directory `to`. Every layer of these tests must come back from its recipe as it was.
fn layer(packed: &[u8], to: &Path, lower: &[PathBuf], expected: &Digest) -> io::Result<u64> {
    let snapshot = tempfile::tempdir().unwrap();
    fs::create_dir(snapshot.path().join(TREE)).unwrap();
    let size = super::layer(packed, snapshot.path(), lower, expected)?;
    DigestReader::new(Tar::open(snapshot.path()).unwrap()).verify(expected).unwrap();
    fs::rename(snapshot.path().join(TREE), to).unwrap();
    Ok(size)
}

fn unpack(bytes: &[u8]) -> (tempfile::TempDir, io::Result<u64>) {
    let dir = tempfile::tempdir().unwrap();
    let result = layer(bytes, dir.path(), &[], &Digest::of(bytes));
    (dir, result)
}

#[test]
fn files_keep_what_the_archive_says_of_them() {
    testing::require_root();
    let (dir, size) = unpack(&archive(&[
        ("./", EntryType::Directory, 0o700, ""),
        ("./bin/", EntryType::Directory, 0o755, ""),
        ("./bin/su", EntryType::Regular, 0o4755, "abc"),
        ("./bin/su2", EntryType::Link, 0o4755, "bin/su"),
        ("./lib/deep/x", EntryType::Symlink, 0o777, "/elsewhere"),
        ("./dev/null", EntryType::Char, 0o666, ""),
        ("./pipe", EntryType::Fifo, 0o600, ""),
    ]));
    assert_eq!(size.unwrap(), 3);
    let status = |path: &str| fs::symlink_metadata(dir.path().join(path)).unwrap();
    let program = status("bin/su");
    assert_eq!(
        (program.mode() & 0o7777, program.uid(), program.gid(), program.mtime()),
        (0o4755, 12, 34, 1_000_000_000)
    );
    assert_eq!(status("bin/su2").ino(), program.ino());
    assert_eq!(status("bin").mtime(), 1_000_000_000);
    assert_eq!(fs::read_link(dir.path().join("lib/deep/x")).unwrap(), Path::new("/elsewhere"));
    assert!(status("dev/null").file_type().is_char_device());
    assert_eq!(status("dev/null").rdev(), rustix::fs::makedev(1, 3));
    assert!(status("pipe").file_type().is_fifo());
}

#[test]
fn whiteouts_become_what_overlayfs_reads() {
    testing::require_root();
    let (dir, result) = unpack(&archive(&[
        ("etc/.wh.passwd", EntryType::Regular, 0o644, ""),
        ("var/.wh..wh..opq", EntryType::Regular, 0o644, ""),
    ]));
    result.unwrap();
    let gone = fs::symlink_metadata(dir.path().join("etc/passwd")).unwrap();
    assert!(gone.file_type().is_char_device() && gone.rdev() == 0);
    let mut value = [0; 8];
    let length = rustix::fs::getxattr(dir.path().join("var"), "trusted.overlay.opaque", &mut value).unwrap();
    assert_eq!(&value[..length], b"y");
    assert!(!dir.path().join("var/.wh..wh..opq").exists());
}

#[test]
fn nothing_is_written_outside_the_layer() {
    let outside = tempfile::tempdir().unwrap();
    let target = outside.path().to_str().unwrap();
    let (dir, result) =
        unpack(&archive(&[("link", EntryType::Symlink, 0o777, target), ("link/file", EntryType::Regular, 0o644, "x")]));
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0, "{result:?}");
    drop(dir);
    for path in ["../x", "a/../../x"] {
        let (_dir, result) = unpack(&archive(&[(path, EntryType::Regular, 0o644, "x")]));
        assert!(result.unwrap_err().to_string().contains("leads out"), "{path}");
    }
    let (_dir, result) = unpack(&archive(&[("hard", EntryType::Link, 0o644, "../../etc/passwd")]));
    assert!(result.is_err());
}

#[test]
fn any_packing_is_understood_and_the_content_verified() {
    testing::require_root();
    let plain = archive(&[("f", EntryType::Regular, 0o644, "hello")]);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&plain).unwrap();
    let packed = [plain.clone(), gzip.finish().unwrap(), zstd::bulk::compress(&plain, 1).unwrap()];
    for bytes in packed {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(layer(bytes.as_slice(), dir.path(), &[], &Digest::of(&plain)).unwrap(), 5);
        let dir = tempfile::tempdir().unwrap();
        assert!(layer(bytes.as_slice(), dir.path(), &[], &Digest::of(b"other")).is_err());
    }
}

/// Unpacks layers on top of each other; returns their directories.
fn stack(dir: &Path, layers: &[Vec<u8>]) -> Vec<PathBuf> {
    let mut unpacked = Vec::new();
    for (number, bytes) in layers.iter().enumerate() {
        let to = dir.join(number.to_string());
        fs::create_dir(&to).unwrap();
        layer(bytes.as_slice(), &to, &unpacked, &Digest::of(bytes)).unwrap();
        unpacked.push(to);
    }
    unpacked
}

/// The entries of `rest` after a PAX header for the first of them.
fn with_records(records: &[(&str, &[u8])], rest: &[u8]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions(records.iter().copied()).unwrap();
    [builder.get_ref().as_slice(), rest].concat()
}

fn xattr(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = [0; 64];
    rustix::fs::lgetxattr(path, name, &mut value).ok().map(|length| value[..length].to_vec())
}

#[test]
fn implied_parents_are_as_the_lower_layers_have_them() {
    testing::require_root();
    let dir = tempfile::tempdir().unwrap();
    let lowest = archive(&[
        ("tmp/", EntryType::Directory, 0o1777, ""),
        ("tmp/deep/", EntryType::Directory, 0o2750, ""),
        ("gone/", EntryType::Directory, 0o700, ""),
    ]);
    let file = |path| (path, EntryType::Regular, 0o644, "");
    let layers = [
        with_records(&[("SCHILY.xattr.user.note", b"kept")], &lowest),
        archive(&[file(".wh.gone")]),
        archive(&[file("tmp/deep/x"), file("gone/x"), ("lib", EntryType::Symlink, 0o777, "/usr/lib"), file("lib/x")]),
    ];
    let top = stack(dir.path(), &layers).pop().unwrap();
    let seen = ["tmp", "tmp/deep", "gone", "usr/lib", "usr/lib/x"].map(|path| {
        let metadata = fs::symlink_metadata(top.join(path)).unwrap();
        (metadata.mode() & 0o7777, metadata.uid())
    });
    assert_eq!(seen, [(0o1777, 12), (0o2750, 12), (0o755, 0), (0o755, 0), (0o644, 12)]);
    assert_eq!(xattr(&top.join("tmp"), "user.note").unwrap(), b"kept");
}

#[test]
fn pax_records_go_by_their_length() {
    testing::require_root();
    // cap_dac_override and cap_fowner, which together are a line feed.
    let capability = [&[1, 0, 0, 2, b'\n'][..], &[0; 15]].concat();
    let records: [(&str, &[u8]); 5] = [
        ("SCHILY.xattr.security.capability", &capability),
        ("SCHILY.xattr.trusted.overlay.redirect", b"/etc"),
        ("path", b"two\nlines"),
        ("uid", b"3000000000"),
        ("mtime", b"1700000000.25"),
    ];
    let entries = archive(&[("short", EntryType::Regular, 0o4755, "x"), ("next", EntryType::Regular, 0o644, "")]);
    let (dir, result) = unpack(&with_records(&records, &entries));
    result.unwrap();
    let path = dir.path().join("two\nlines");
    let file = fs::metadata(&path).unwrap();
    assert_eq!((file.uid(), file.mode() & 0o7777), (3_000_000_000, 0o4755));
    assert_eq!((file.mtime(), file.mtime_nsec()), (1_700_000_000, 250_000_000));
    assert_eq!(xattr(&path, "security.capability"), Some(capability));
    assert_eq!(xattr(&path, "trusted.overlay.redirect"), None);
    assert_eq!(fs::metadata(dir.path().join("next")).unwrap().uid(), 12);
}

#[test]
fn hard_links_reach_lower_layers_and_leave_them_alone() {
    testing::require_root();
    let dir = tempfile::tempdir().unwrap();
    let lower = archive(&[("bin/a", EntryType::Regular, 0o644, "content")]);
    let layers = stack(dir.path(), &[lower, archive(&[("b", EntryType::Link, 0o755, "/bin/a")])]);
    let metadata = |layer: usize, path: &str| fs::metadata(layers[layer].join(path)).unwrap();
    assert_eq!(fs::read_to_string(layers[1].join("b")).unwrap(), "content");
    assert_eq!(metadata(1, "b").ino(), metadata(1, "bin/a").ino());
    assert_eq!((metadata(0, "bin/a").mode() & 0o777, metadata(1, "b").mode() & 0o777), (0o644, 0o755));
}

#[test]
fn later_entries_replace_earlier_ones_without_touching_what_links_point_to() {
    testing::require_root();
    let outside = tempfile::tempdir().unwrap();
    fs::create_dir(outside.path().join("sub")).unwrap();
    let (dir, result) = unpack(&archive(&[
        ("a/sub/", EntryType::Directory, 0o755, ""),
        ("a", EntryType::Symlink, 0o777, outside.path().to_str().unwrap()),
        ("hard", EntryType::Link, 0o4777, "a"),
        ("x/../b", EntryType::Regular, 0o644, "old"),
        ("b", EntryType::Regular, 0o644, "new"),
    ]));
    result.unwrap();
    assert_eq!(fs::read_to_string(dir.path().join("b")).unwrap(), "new");
    assert_ne!(fs::metadata(outside.path().join("sub")).unwrap().mtime(), 1_000_000_000);
    assert_ne!(fs::metadata(outside.path()).unwrap().mode() & 0o7777, 0o4777);
}

#[test]
fn the_stream_comes_back_with_replaced_trees_whiteouts_that_have_content_and_a_tail() {
    testing::require_root();
    let file = |path, content| (path, EntryType::Regular, 0o644, content);
    let entries = archive(&[
        file("a/one two", "1"),
        file("a/sub/x", "22"),
        file("a.txt", "333"),
        file("a", "4444"),
        file(".wh.gone", "ignored"),
        file("a", "last"),
    ]);
    let (dir, result) = unpack(&[entries.as_slice(), b"after the end"].concat());
    result.unwrap();
    assert_eq!(["a", "a.txt"].map(|name| fs::read_to_string(dir.path().join(name)).unwrap()), ["last", "333"]);
}

#[test]
fn a_layer_may_end_without_padding_but_not_within_a_file() {
    testing::require_root();
    let whole = archive(&[("f", EntryType::Regular, 0o644, "hello")]);
    assert_eq!(unpack(&whole[..517]).1.unwrap(), 5);
    assert!(unpack(&whole[..515]).1.unwrap_err().to_string().contains("ends within a file"));
    assert!(unpack(&[7; 2000]).1.unwrap_err().to_string().contains("invalid tar header"));
}

#[test]
fn gnu_tars_long_names_and_sparse_files_are_read_in_all_formats() {
    testing::require_root();
    let source = tempfile::tempdir().unwrap();
    let name = "n".repeat(150);
    let file = fs::File::create(source.path().join(&name)).unwrap();
    for part in 1..40 {
        std::os::unix::fs::FileExt::write_all_at(&file, b"data", part * 16384).unwrap();
    }
    file.set_len(1 << 20).unwrap();
    symlink(&name, source.path().join("link")).unwrap();
    for format in ["--format=gnu", "--sparse-version=0.0", "--sparse-version=0.1", "--sparse-version=1.0"] {
        let mut tar = std::process::Command::new("tar");
        let tar = tar.args(["--format=posix", format, "-Sc", &name, "link"]).current_dir(&source).output().unwrap();
        assert!(tar.status.success(), "{tar:?}");
        let (dir, result) = unpack(&tar.stdout);
        result.unwrap();
        assert!(fs::read(dir.path().join("link")).unwrap() == fs::read(source.path().join(&name)).unwrap(), "{format}");
    }
}

#[test]
fn volumes_get_the_merged_content_with_its_owners() {
    use crate::image::volumes::{copy_declared, sub_path};
    testing::require_root();
    let dir = tempfile::tempdir().unwrap();
    let file = |path| (path, EntryType::Regular, 0o600, "x");
    let lower = archive(&[
        ("srv/", EntryType::Directory, 0o750, ""),
        ("data", EntryType::Symlink, 0o777, "/../srv"),
        ("srv/out", EntryType::Symlink, 0o777, "/etc"),
        file("srv/kept"),
        file("srv/gone"),
        file("srv/sub/old"),
    ]);
    let upper = archive(&[file("srv/.wh.gone"), file("srv/sub/.wh..wh..opq"), file("srv/sub/new")]);
    let layers = stack(dir.path(), &[lower, upper]);
    let (declared, to) = (["data", "/absent", "/mounted/"].map(str::to_owned), dir.path().join("volumes"));
    let mounts = copy_declared(&layers, &declared, &["/mounted".into()], &to).unwrap();
    assert_eq!(mounts, [(to.join("0"), "/data".into()), (to.join("1"), "/absent".into())]);
    let present = ["kept", "gone", "sub/old", "sub/new"].map(|path| to.join("0").join(path).exists());
    assert_eq!(present, [true, false, false, true]);
    let (top, kept) = (fs::metadata(to.join("0")).unwrap(), fs::metadata(to.join("0/kept")).unwrap());
    assert_eq!((top.uid(), top.mode() & 0o777, kept.gid(), kept.nlink()), (12, 0o750, 34, 1));
    assert!(sub_path(&to.join("0"), "out").unwrap_err().to_string().contains("does not exist"));
    for path in ["/", "/srv/kept"] {
        assert!(copy_declared(&layers, &[path.to_owned()], &[], &to).is_err(), "{path}");
    }
}

#[test]
fn a_device_that_is_not_harmless_cannot_be_opened() {
    testing::require_root();
    let (dir, result) = unpack(&archive(&[("block", EntryType::Block, 0o666, "")]));
    result.unwrap();
    // This major number is set aside for examples.
    make_node(&dir.path().join("character"), FileType::CharacterDevice, rustix::fs::makedev(60, 0)).unwrap();
    for name in ["block", "character"] {
        let found = fs::metadata(dir.path().join(name)).unwrap();
        assert_eq!((found.file_type().is_char_device(), found.rdev()), (true, rustix::fs::makedev(0, 1)), "{name}");
    }
}

#[test]
fn copies_of_a_sparse_file_keep_its_holes() {
    testing::require_root();
    let dir = tempfile::tempdir().unwrap();
    let records: [(&str, &[u8]); 2] = [("GNU.sparse.size", b"33554432"), ("GNU.sparse.map", b"0,1,1048576,1")];
    let lower = with_records(&records, &archive(&[("v/file", EntryType::Regular, 0o644, "ab")]));
    let layers = stack(dir.path(), &[lower, archive(&[("link", EntryType::Link, 0o644, "v/file")])]);
    let mounts =
        crate::image::volumes::copy_declared(&layers, &["/v".to_owned()], &[], &dir.path().join("to")).unwrap();
    for copy in [layers[1].join("link"), mounts[0].0.join("file")] {
        let (content, blocks) = (fs::read(&copy).unwrap(), fs::metadata(&copy).unwrap().blocks());
        assert_eq!((content.len(), content[0], content[1 << 20]), (32 << 20, b'a', b'b'));
        assert!(blocks < 1024, "{blocks} blocks in {copy:?}");
    }
}

/// A file system of 64 MiB and 40,000 inodes.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn new() -> Self {
        let (dir, flags) = (tempfile::tempdir().unwrap(), rustix::mount::MountFlags::empty());
        rustix::mount::mount("tmpfs", dir.path(), "tmpfs", flags, c"size=64m,nr_inodes=40000").unwrap();
        fs::create_dir(dir.path().join(TREE)).unwrap();
        Self(dir)
    }

    fn assert_reserve_was_kept<T: std::fmt::Debug>(&self, result: io::Result<T>) {
        assert!(result.as_ref().unwrap_err().to_string().contains("the node's reserve"), "{result:?}");
        let status = rustix::fs::statvfs(self.0.path()).unwrap();
        assert!(status.f_bavail > 0 && status.f_favail > 0);
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        rustix::mount::unmount(self.0.path(), rustix::mount::UnmountFlags::DETACH).ok();
    }
}

#[test]
fn an_image_cannot_fill_the_disk() {
    testing::require_root();
    let mut header = tar::Header::new_gnu();
    header.set_path("endless").unwrap();
    header.set_size(1 << 32);
    header.set_cksum();
    let deep = Vec::from_iter((0..1100).map(|number| format!("{number}/{}f", "d/".repeat(40))));
    let deep = archive(&Vec::from_iter(deep.iter().map(|path| (path.as_str(), EntryType::Regular, 0o644, ""))));
    let map = Vec::from_iter((0..20_000).map(|part| format!("{},1", part * 8192))).join(",");
    let records: [(&str, &[u8]); 2] = [("GNU.sparse.size", b"163840000"), ("GNU.sparse.map", map.as_bytes())];
    let scattered = with_records(&records, &archive(&[("file", EntryType::Regular, 0o644, &"x".repeat(20_000))]));
    for start in [header.as_bytes().as_slice(), &deep, &scattered] {
        let (disk, stream) = (SmallDisk::new(), start.chain(io::repeat(0).take(80 << 20)));
        disk.assert_reserve_was_kept(super::layer(stream, disk.0.path(), &[], &Digest::of(b"")));
    }

    // Each of these volumes is a copy of the same file.
    let (disk, image) = (SmallDisk::new(), tempfile::tempdir().unwrap());
    fs::write(image.path().join("file"), vec![1; 8 << 20]).unwrap();
    let declared = Vec::from_iter((1..10).map(|depth| "/v".repeat(depth)));
    let deepest = image.path().join(&declared[8][1..]);
    fs::create_dir_all(&deepest).unwrap();
    fs::rename(image.path().join("file"), deepest.join("file")).unwrap();
    let to = disk.0.path().join("to");
    disk.assert_reserve_was_kept(crate::image::volumes::copy_declared(&[image.path().to_owned()], &declared, &[], &to));
}

#[test]
fn the_paths_of_a_layer_are_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let room = Room::at(dir.path());
    let mut layer = Layer { names_left: 3 * NAME_OVERHEAD, ..Layer::open(dir.path(), &[], &room).unwrap() };
    assert!(layer.directory(Path::new("a/b/c")).unwrap_err().to_string().contains("split the layer"));
}
