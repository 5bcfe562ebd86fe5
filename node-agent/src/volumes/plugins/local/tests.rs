use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;
use testing::{eventually_blocking, fixtures::Release};

use super::super::detach_loop_devices;
use super::test_disk::{Disk, MIB};
use super::*;

/// A pool, which is unmounted and detached when it is dropped.
struct Node {
    plugin: Local,
    id: String,
    dir: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pool = Pool::of(dir.path());
        Self { id: pool.open().unwrap(), plugin: Local { pool }, dir }
    }

    fn spec(&self, handle: &str, kind: &str, mode: &str, size: &str) -> VolumeSpec {
        let csi =
            json!({ "driver": DRIVER, "volumeHandle": handle, "volumeAttributes": { "type": kind, "pool": self.id } });
        let source = json!({ "csi": csi, "volumeMode": mode, "capacity": { "storage": size } });
        VolumeSpec { name: handle.to_owned(), source: serde_json::from_value(source).unwrap(), ..VolumeSpec::default() }
    }

    fn stage(&self, spec: &VolumeSpec) -> Result<PathBuf, String> {
        let staging = self.dir.path().join("staging").join(&spec.name);
        fs::create_dir_all(&staging).unwrap();
        let staged =
            self.plugin.volume(spec).and_then(|volume| stage(&volume, spec, &staging, &CancellationToken::new()));
        staged.map(|()| staging).map_err(|error| error.to_string())
    }

    /// A process that another test is starting may have one of the volume's files open for a moment.
    fn unstage(&self, spec: &VolumeSpec) {
        let (volume, staging) = (self.plugin.volume(spec).unwrap(), self.dir.path().join("staging").join(&spec.name));
        eventually_blocking(Duration::from_secs(60), || {
            unstage(Some(&volume), &staging).map_err(|error| error.to_string())?;
            // As the volume manager does. It ends the copies of the mount in other tests' namespaces.
            fs::remove_dir(&staging).ok();
            let is_attached = volume.form != Form::Directory && LoopDevice::find(&volume.path()).unwrap().is_some();
            if is_attached { Err("still attached".to_owned()) } else { Ok(()) }
        });
    }

    fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(self.dir.path().join("local-volumes")).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        linux::mount_point::unmount_below(self.dir.path()).ok();
        detach_loop_devices(self.dir.path()).ok();
    }
}

/// Writes until the volume is full, and returns the number of MiB that fitted.
fn fill(path: &Path) -> usize {
    let (mut file, block) = (File::create(path).unwrap(), vec![7; 1 << 20]);
    for written in 0..200 {
        if let Err(error) = file.write_all(&block) {
            assert_eq!(error.kind(), ErrorKind::StorageFull);
            return written;
        }
    }
    panic!("the size is not enforced");
}

#[test]
fn a_volume_holds_its_size_and_not_much_more_and_grows_with_its_data() {
    let node = Node::new();
    let spec = node.spec("a", "image", "Filesystem", "16Mi");
    let root = node.stage(&spec).unwrap();
    assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
    assert_eq!(fs::metadata(&root).unwrap().permissions().mode() & 0o7777, 0o777);
    fs::write(root.join("kept"), "data").unwrap();
    fs::set_permissions(&root, fs::Permissions::from_mode(0o700)).unwrap();
    assert!((16..24).contains(&fill(&root.join("filler"))));
    assert_eq!(node.stage(&spec).unwrap(), root);
    node.unstage(&spec);

    let root = node.stage(&node.spec("a", "image", "Filesystem", "40Mi")).unwrap();
    assert!((40..52).contains(&fill(&root.join("filler"))));
    assert_eq!(fs::read_to_string(root.join("kept")).unwrap(), "data");
    assert_eq!(fs::metadata(&root).unwrap().permissions().mode() & 0o7777, 0o700);
    assert!(!root.join("lost+found").exists() && !node.files().contains(&"a.grow".to_owned()));
}

/// A container that is starting has a copy of every mount of the node.
#[test]
fn a_volume_is_unmounted_also_where_another_mount_namespace_has_a_copy() {
    let node = Node::new();
    let spec = node.spec("copied", "image", "Filesystem", "16Mi");
    let root = node.stage(&spec).unwrap();
    let device = attach(&node.plugin.volume(&spec).unwrap()).unwrap();
    let mut holder = Command::new("unshare");
    holder.args(["--mount", "sh", "-c", "echo && exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut holder = holder.spawn().unwrap();
    holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

    let released = release(&device, &root);
    let checked = ext4::check(&device.path);
    drop(holder.stdin.take());
    holder.wait().unwrap();
    released.unwrap();
    checked.unwrap();
    assert!(root.is_dir() && !mount_point::is_mounted(&root).unwrap());
}

#[test]
fn a_volume_is_deleted_only_when_it_is_not_in_use_and_is_never_created_again() {
    for (kind, mode) in [("image", "Filesystem"), ("image", "Block"), ("directory", "Filesystem")] {
        let node = Node::new();
        let spec = node.spec("in-use", kind, mode, "1");
        node.stage(&spec).unwrap();
        assert!(!node.plugin.pool.erase("in-use").unwrap(), "{kind} {mode}");
        assert_eq!(node.files().len(), 3);
        node.unstage(&spec);
        assert!(node.plugin.pool.erase("in-use").unwrap());
        assert!(node.stage(&spec).unwrap_err().contains("was deleted with its claim"));
        assert!(node.files().iter().all(|file| file == "pool" || file == "deleted"));
    }
}

#[test]
fn a_directory_that_is_being_deleted_is_not_waited_for() {
    let node = Node::new();
    let directory = node.plugin.pool.file("large", "erasing");
    fs::create_dir_all(directory.join("inner")).unwrap();
    let deleting = File::open(&directory).unwrap();
    deleting.lock().unwrap();
    assert!(!node.plugin.pool.erase("large").unwrap() && directory.exists());
    drop(deleting);
    eventually_blocking(Duration::from_secs(60), || {
        node.plugin.pool.erase("large").unwrap().then_some(()).ok_or("busy")
    });
    assert!(!directory.exists());
}

#[test]
fn a_block_volume_has_one_device_which_grows_while_it_is_attached() {
    let node = Node::new();
    let spec = node.spec("b", "image", "Block", "4Mi");
    node.stage(&spec).unwrap();
    let volume = node.plugin.volume(&spec).unwrap();
    let device = attach(&volume).unwrap().path;
    node.stage(&spec).unwrap();
    assert_eq!(attach(&volume).unwrap().path, device);
    expand(&volume, 8 * MIB).unwrap();
    assert_eq!(crate::volumes::statistics::of_volume(&device, true).unwrap().bytes.capacity, 8 * MIB);
    assert_eq!(node.plugin.pool.reserve_images().unwrap()["b"], 8 * MIB);
}

#[test]
fn lost_data_is_not_replaced_by_an_empty_volume() {
    let node = Node::new();
    let spec = node.spec("c", "directory", "Filesystem", "1Mi");
    node.stage(&spec).unwrap();
    node.unstage(&spec);
    assert!(node.stage(&node.spec("c", "image", "Block", "1Mi")).unwrap_err().contains("data is missing"));
    fs::remove_dir(node.plugin.volume(&spec).unwrap().path()).unwrap();
    assert!(node.stage(&spec).unwrap_err().contains("data is missing"));
    assert!(Node::new().stage(&spec).unwrap_err().contains("data is missing"), "the node has a new disk");
}

#[test]
fn bad_volumes_are_refused_and_leave_nothing() {
    let node = Node::new();
    let inline = VolumeSpec { inline_in: Some("uid".to_owned()), ..node.spec("d", "image", "Filesystem", "1Mi") };
    for (spec, fix) in [
        (inline, "no inline volumes"),
        (node.spec("d.ext4", "image", "Filesystem", "1Mi"), "volumeHandle"),
        (node.spec("d", "directory", "Block", "1Mi"), "use \"image\""),
        (node.spec("d", "image", "Filesystem", "1Ei"), "free some space"),
    ] {
        let error = node.stage(&spec).unwrap_err();
        assert!(error.contains(fix), "{error}");
    }
    assert_eq!(node.files(), ["pool"]);
}

fn node_on(disk: &Disk) -> Node {
    let pool = disk.pool.clone();
    Node { id: pool.open().unwrap(), plugin: Local { pool }, dir: tempfile::tempdir().unwrap() }
}

fn overwrite(path: &Path, mebibytes: usize) {
    let mut file = File::options().write(true).create(true).truncate(false).open(path).unwrap();
    file.write_all(&vec![7; mebibytes << 20]).and_then(|()| file.sync_all()).unwrap();
}

#[test]
fn a_wrapped_volume_keeps_its_room_on_a_full_disk_and_grows_and_is_deleted() {
    let disk = Disk::new("mkfs.ext4 -m0", 2500);
    let (node, empty) = (node_on(&disk), disk.free());
    let spec = node.spec("w", "image", "Filesystem", "1Gi");
    let (root, volume) = (node.stage(&spec).unwrap(), node.plugin.volume(&spec).unwrap());
    assert!(volume.is_wrapped() && disk.pool.stored()["w"].form == Form::FileSystem);
    assert!((1100..1250).contains(&((empty - disk.free()) / MIB)));
    disk.fill(0);
    overwrite(&root.join("table"), 40);
    overwrite(&root.join("table"), 40);
    assert!(expand(&volume, 1300 * MIB).unwrap_err().to_string().contains("free some space"));
    disk.empty();
    assert!(!disk.pool.erase("w").unwrap());
    node.unstage(&spec);

    let root = node.stage(&node.spec("w", "image", "Filesystem", "1300Mi")).unwrap();
    assert!(crate::volumes::statistics::of_volume(&root, false).unwrap().bytes.capacity > 1300 * MIB);
    assert_eq!(fs::read(root.join("table")).unwrap(), vec![7; 40 << 20]);
    assert!((1350..1550).contains(&(disk.pool.reserve_images().unwrap()["w"] / MIB)));
    node.unstage(&spec);
    assert!(disk.pool.erase("w").unwrap() && disk.pool.stored().is_empty());
}

#[test]
fn a_wrapped_block_volume_has_one_device_which_grows_and_is_detached_with_the_others() {
    let disk = Disk::new("mkfs.ext4 -m0", 2500);
    let node = node_on(&disk);
    let spec = node.spec("b", "image", "Block", "1Gi");
    node.stage(&spec).unwrap();
    let volume = node.plugin.volume(&spec).unwrap();
    let device = attach(&volume).unwrap().path;
    expand(&volume, 1100 * MIB).unwrap();
    assert!(volume.is_wrapped() && attach(&volume).unwrap().path == device);
    assert_eq!(crate::volumes::statistics::of_volume(&device, true).unwrap().bytes.capacity, 1100 * MIB);
    assert!(!disk.pool.erase("b").unwrap());
    detach_loop_devices(&disk.root()).unwrap();
    eventually_blocking(Duration::from_secs(60), || disk.pool.erase("b").unwrap().then_some(()).ok_or("attached"));
}

#[test]
fn an_image_gets_no_wrapper_if_it_is_small_or_its_class_or_room_forbids_it() {
    let disk = Disk::new("mkfs.ext4 -m0", 2500);
    let node = node_on(&disk);
    let is_wrapped = |spec: VolumeSpec| {
        let volume = node.plugin.volume(&spec).unwrap();
        volume.create_if_new(Some(&node.id), capacity(&spec)).unwrap();
        let is_wrapped = volume.is_wrapped();
        fs::remove_file(volume.path()).unwrap();
        is_wrapped
    };
    let large = || node.spec("a", "image", "Block", "1Gi");
    assert!(!is_wrapped(node.spec("a", "image", "Block", "1023Mi")));
    let mut refusing = large();
    let attributes = refusing.source.csi.as_mut().unwrap().volume_attributes.as_mut().unwrap();
    attributes.insert(local_storage::WRAP.to_owned(), "false".to_owned());
    assert!(!is_wrapped(refusing));
    disk.fill(disk.free() - disk.pool.available(0).unwrap() + 1050 * MIB);
    assert!(!is_wrapped(large()));
    disk.empty();
    assert!(is_wrapped(large()));
}

#[test]
fn a_volume_of_format_17_is_mounted() {
    for release in Release::WITH_FORMATS_TO_20 {
        let disk = Disk::new("mkfs.ext4 -m0", 2500);
        let fixture = release.dir().join("volume.tar.xz");
        let unpacked = Command::new("tar").arg("-xvf").arg(fixture).current_dir(disk.root()).output().unwrap();
        assert!(unpacked.status.success());
        let handle = str::from_utf8(&unpacked.stdout).unwrap().strip_suffix(".ext4-xfs\n").unwrap();
        let node = node_on(&disk);
        let root = node.stage(&node.spec(handle, "image", "Filesystem", "1Gi")).unwrap();
        assert_eq!(fs::read_to_string(root.join("note")).unwrap(), "kept\n");
        assert!(disk.pool.reserve_images().unwrap()[handle] > 1100 * MIB, "the sparse copy is reserved again");
    }
}

#[test]
fn a_volume_on_btrfs_overwrites_its_data_on_a_full_disk() {
    let disk = Disk::new("mkfs.btrfs", 500);
    let node = node_on(&disk);
    let root = node.stage(&node.spec("a", "image", "Filesystem", "100Mi")).unwrap();
    overwrite(&root.join("table"), 60);
    disk.free();
    disk.fill(0);
    overwrite(&root.join("table"), 60);
}

/// The bytes of a file that are written, and those that are holes or only reserved.
fn written_and_unwritten(path: &Path) -> (u64, u64) {
    let file = File::open(path).unwrap();
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let written = image::extents(&file).unwrap().iter().map(|(start, end)| end - start).sum();
    (written, file.metadata().unwrap().len() - written)
}

fn with_prefill(mut spec: VolumeSpec, value: &str) -> VolumeSpec {
    let attributes = spec.source.csi.as_mut().unwrap().volume_attributes.as_mut().unwrap();
    attributes.insert(local_storage::PREFILL.to_owned(), value.to_owned());
    spec
}

#[test]
fn a_device_is_detached_although_its_disk_has_lost_its_power() {
    let disk = Disk::new("mkfs.ext4", 64);
    let image = disk.create("a", Form::Block, 4 * MIB).path();
    // The stopped disk could not look its name up again.
    let _pinned = File::open(&image).unwrap();
    LoopDevice::attach(&image, true).unwrap();
    sys::extents::shut_down(&File::open(disk.root()).unwrap()).unwrap();

    detach_loop_devices(&disk.root()).unwrap();
    eventually_blocking(Duration::from_secs(60), || {
        LoopDevice::find(&image).unwrap().map_or(Ok(()), |_| Err("it is still attached"))
    });
}

#[test]
fn a_volume_that_a_release_prefilled_still_asks_for_it() {
    for release in Release::WITH_FORMATS_TO_25 {
        let volume = release.json("prefilled-volume.json");
        assert_eq!(volume["spec"]["csi"]["volumeAttributes"][local_storage::PREFILL], "true");
    }
}

#[test]
fn only_the_journal_of_a_new_image_is_written_and_not_even_that_of_a_sparse_one() {
    let mut disk = Disk::new("mkfs.ext4 -m0", 2000);
    disk.pool = disk.pool.clone().wrapping(false);
    let journal = local_storage::journal_size(1024 * MIB);

    let mut volume = disk.create("a", Form::FileSystem, 1024 * MIB);
    let (written, _) = written_and_unwritten(&volume.path());
    assert!((journal..2 * journal).contains(&written), "{written}");

    volume.pool.credit = 1024 * MIB;
    let sparse = volume.create_image(&disk.root().join("sparse"), 1024 * MIB).unwrap();
    let (written, _) = written_and_unwritten(&sparse.path);
    assert!(written < journal / 2, "{written}");
}

#[test]
fn prefilling_writes_every_block_and_keeps_the_data_but_never_touches_a_volume_in_use() {
    for mkfs in ["mkfs.ext4 -m0", "mkfs.xfs"] {
        let disk = Disk::new(mkfs, 400);
        let node = node_on(&disk);
        let spec = |size: &str, prefill: &str| with_prefill(node.spec("a", "image", "Filesystem", size), prefill);
        let path = node.plugin.volume(&spec("16Mi", "false")).unwrap().path();
        let unwritten = || written_and_unwritten(&path).1;

        overwrite(&node.stage(&spec("16Mi", "false")).unwrap().join("table"), 3);
        node.stage(&spec("16Mi", "true")).unwrap();
        assert!(unwritten() > 8 * MIB, "{mkfs}");

        // The second round finds a volume that has to grow.
        for size in ["16Mi", "40Mi"] {
            node.unstage(&spec(size, "true"));
            let root = node.stage(&spec(size, "true")).unwrap();
            assert!(fs::read(root.join("table")).unwrap() == vec![7; 3 << 20]);
            // Growing the file system zeroes a few blocks by making them unwritten.
            assert!(unwritten() < MIB, "{mkfs} {size}: {}", unwritten());
        }
        node.unstage(&spec("40Mi", "true"));
        ext4::check(&path).unwrap();
    }
}

#[test]
fn prefilling_ends_with_its_pod_and_goes_on_for_the_next() {
    let disk = Disk::new("mkfs.ext4 -m0", 400);
    let node = node_on(&disk);
    let volume = disk.create("b", Form::Block, 20 * MIB);
    let spec = with_prefill(node.spec("b", "image", "Block", "20Mi"), "true");
    let released = CancellationToken::new();
    released.cancel();

    let staged = stage(&volume, &spec, node.dir.path(), &released);
    assert!(matches!(staged, Err(VolumeError::Waiting(_))), "{staged:?}");
    assert_eq!(written_and_unwritten(&volume.path()), (0, 20 * MIB));

    node.stage(&spec).unwrap();
    assert_eq!(written_and_unwritten(&volume.path()), (20 * MIB, 0));
}

#[test]
fn prefilling_a_block_volume_changes_no_byte() {
    let disk = Disk::new("mkfs.ext4 -m0", 400);
    let node = node_on(&disk);
    let path = disk.create("b", Form::Block, 20 * MIB).path();
    let file = File::options().write(true).open(&path).unwrap();
    for offset in [0, 4095, 9 * MIB + 512] {
        file.write_all_at(b"data", offset).unwrap();
    }
    file.sync_all().unwrap();
    // This also puts the reserved blocks into the page cache.
    let content = fs::read(&path).unwrap();

    node.stage(&with_prefill(node.spec("b", "image", "Block", "20Mi"), "true")).unwrap();
    assert!(fs::read(&path).unwrap() == content);
    assert_eq!(written_and_unwritten(&path), (20 * MIB, 0));
}

#[test]
fn an_image_tells_each_mount_from_the_one_before() {
    let node = Node::new();
    let spec = node.spec("counted", "image", "Filesystem", "8Mi");
    let last_mount = || ext4::last_mount(&node.plugin.volume(&spec).unwrap().path()).unwrap();
    let root = node.stage(&spec).unwrap();
    let first = last_mount();
    fs::write(root.join("file"), "written").unwrap();
    node.unstage(&spec);
    assert_eq!(last_mount(), first);
    node.stage(&spec).unwrap();
    assert_eq!(last_mount().1, first.1 + 1);
}

#[test]
fn a_restored_volume_takes_over_the_room_of_the_former_one_which_keeps_its_data() {
    for wraps in [false, true] {
        let disk = Disk::new("mkfs.ext4 -m0", 2000);
        let node = node_on(&disk);
        let of_claim = |handle: &str, claim: &str, size: &str| {
            let mut spec = node.spec(handle, "image", "Filesystem", size);
            spec.source.claim_ref = serde_json::from_value(json!({"namespace": "a", "name": claim})).unwrap();
            let attributes = spec.source.csi.as_mut().unwrap().volume_attributes.as_mut().unwrap();
            attributes.insert(local_storage::WRAP.to_owned(), wraps.to_string());
            spec
        };
        // The claim has been enlarged since its restore, beyond the disk.
        let (old, new) = (of_claim("old", "data", "1Gi"), of_claim("new", "data", "4Gi"));
        overwrite(&node.stage(&old).unwrap().join("table"), 8);

        let (mut volume, file) = (node.plugin.volume(&new).unwrap(), disk.root().join("restored"));
        assert!(volume.create_image(&file, 1024 * MIB).is_err());
        assert_eq!(volume.room_of_formers("a/other"), 0);
        volume.pool.credit = volume.room_of_formers("a/data");
        assert_eq!(volume.create_image(&file, 1024 * MIB).unwrap().wrapper.is_some(), wraps);
        volume.adopt(&file, wraps, "a/data", false).unwrap();
        assert!(node.stage(&new).unwrap_err().contains("free some space"), "a volume in use keeps its room");
        assert_eq!(disk.pool.owed_bytes(), 0);
        // A power cut can lose the claim's name.
        fs::write(disk.pool.file("new", "used"), "").unwrap();

        node.unstage(&old);
        eventually_blocking(Duration::from_secs(60), || node.stage(&new).map(drop));
        assert!(disk.pool.reserve_images().unwrap()["old"] > 1024 * MIB && disk.free() > 400 * MIB);
        disk.fill(0);
        overwrite(&node.dir.path().join("staging/new/table"), 40);
        disk.empty();
        assert!(node.stage(&old).unwrap_err().contains("free some space"), "no pod gets a sparse volume");
        node.unstage(&new);
        assert!(node.stage(&of_claim("old", "other", "1Gi")).is_err(), "another claim takes no room from this one");
        assert!(disk.pool.erase("new").unwrap());
        assert!(disk.pool.owed_bytes() > 800 * MIB);
        eventually_blocking(Duration::from_secs(60), || node.stage(&old).map(drop));
        assert!(fs::read(node.dir.path().join("staging/old/table")).unwrap() == vec![7; 8 << 20]);
    }
}

#[test]
fn the_wrapper_of_a_file_system_has_large_sectors_and_no_feature_of_later_kernels() {
    let disk = Disk::new("mkfs.ext4 -m0", 2000);
    let volume = disk.create("w", Form::FileSystem, 1024 * MIB);
    let _mounted = volume.image().unwrap();
    let mut device = File::open(LoopDevice::find(&volume.path()).unwrap().unwrap().path).unwrap();
    assert_eq!(rustix::fs::ioctl_blksszget(&device).unwrap(), 4096);
    let mut superblock = [0; 220];
    device.read_exact(&mut superblock).unwrap();
    // Linux 5.12 knows the lowest five bits of `sb_features_incompat`.
    assert!(u32::from_be_bytes(superblock[216..].try_into().unwrap()) < 1 << 5);
}
