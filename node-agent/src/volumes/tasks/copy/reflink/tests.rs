use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kontiki_api::local_storage::Form;
use sys::extents;
use testing::eventually_blocking;

use super::*;
use crate::volumes::plugins::local::test_disk::{Disk, MIB};
use crate::volumes::plugins::local::wrapper::punch;
use crate::volumes::plugins::loop_device::LoopDevice;

const PAGE: u64 = 4096;
const PAGES: u64 = 10_000;

/// A block volume whose first pages are written through its device, as a pod would.
struct Table {
    volume: Volume,
    device: File,
    /// The number of the write that each page has had last.
    pages: BTreeMap<u64, u64>,
    writes: u64,
}

fn page(write: u64) -> Vec<u8> {
    write.to_le_bytes().repeat(512)
}

impl Table {
    fn new(disk: &Disk) -> Self {
        let volume = disk.create("table", Form::Block, 1024 * MIB);
        fs::create_dir(disk.pool.file("table", "work")).unwrap();
        let device = LoopDevice::attach(&volume.image().unwrap().path, true).unwrap();
        let device = File::options().write(true).open(&device.path).unwrap();
        device.write_all_at(&page(0).repeat(PAGES.try_into().unwrap()), 0).and_then(|()| device.sync_all()).unwrap();
        Self { volume, device, pages: (0..PAGES).map(|index| (index, 0)).collect(), writes: 0 }
    }

    fn scatter(&mut self, count: u64) {
        for _ in 0..count {
            self.writes += 1;
            let index = self.writes * 7919 % PAGES;
            self.device.write_all_at(&page(self.writes), index * PAGE).unwrap();
            self.pages.insert(index, self.writes);
        }
        self.device.sync_all().unwrap();
    }

    fn reflink(&self) -> Result<Reflink, VolumeError> {
        let mut reflink = Reflink::prepare(&self.volume, &self.volume.pool.file("table", "work"), 0)?;
        reflink.take().map(|()| reflink)
    }

    fn image(&self) -> File {
        File::open(&self.volume.image().unwrap().path).unwrap()
    }

    fn extents(&self) -> usize {
        extents::of(&self.image(), 0..PAGES * PAGE).unwrap().len()
    }
}

#[track_caller]
fn assert_holds(file: &File, pages: &BTreeMap<u64, u64>) {
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let mut bytes = page(0);
    for (index, write) in pages {
        file.read_exact_at(&mut bytes, index * PAGE).unwrap();
        assert!(bytes == page(*write), "page {index}");
    }
}

#[test]
fn a_reflink_keeps_one_moment_and_leaves_neither_extents_nor_borrowed_room() {
    for mkfs in ["mkfs.ext4 -m0", "mkfs.xfs"] {
        let disk = Disk::new(mkfs, 3000);
        let mut table = Table::new(&disk);
        let free = disk.free();
        for is_busy in [false, true] {
            let (reflink, before) = (table.reflink().unwrap(), table.pages.clone());
            table.scatter(700);
            assert_holds(&reflink.file, &before);
            reflink.check().unwrap();
            assert!(table.extents() > 1000);
            let has_ended = AtomicBool::new(false);
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    while is_busy && !has_ended.load(Ordering::Relaxed) {
                        table.scatter(1);
                    }
                });
                drop(reflink);
                has_ended.store(true, Ordering::Relaxed);
            });
            assert_holds(&table.image(), &table.pages);
            assert!(table.extents() < if is_busy { 1000 } else { 20 }, "{mkfs}: {}", table.extents());
            assert!(disk.free() + 48 * MIB > free, "{mkfs}: {free} and then {}", disk.free());
        }
    }
}

#[test]
fn what_a_dead_agent_has_left_is_given_back_and_joined_later() {
    let disk = Disk::new("mkfs.ext4 -m0", 3000);
    let mut table = Table::new(&disk);
    let (free, mut reflink) = (disk.free(), table.reflink().unwrap());
    table.scatter(700);
    reflink.guard.take().unwrap().wait().unwrap();
    assert!(reflink.check().is_err() && disk.free() + 900 * MIB < free);
    reflink.loan = None;
    fs::remove_dir(disk.pool.file("table", "work")).unwrap();
    eventually_blocking(Duration::from_secs(60), || {
        disk.pool.reserve_images().unwrap();
        (disk.free() + 64 * MIB > free).then_some(()).ok_or("the room is still borrowed")
    });
    drop(reflink);
    assert!(table.extents() > 1000);
    drop(table.reflink().unwrap());
    assert!(table.extents() < 100, "{}", table.extents());
    assert_holds(&table.image(), &table.pages);
}

#[test]
fn a_reflink_is_given_up_before_a_write_can_fail_even_if_the_agent_does_not_look() {
    let disk = Disk::new("mkfs.ext4 -m0", 3000);
    let table = Table::new(&disk);
    let overwrite = || {
        let piece = vec![9; 20 << 20];
        for index in 0..22 {
            table.device.write_all_at(&piece, index * 20 * MIB).and_then(|()| table.device.sync_all()).unwrap();
        }
    };
    overwrite();
    disk.fill(300 * MIB);
    assert!(table.reflink().err().unwrap().to_string().contains("free some space there"));
    disk.empty();
    disk.fill(650 * MIB);
    let reflink = table.reflink().unwrap();
    disk.fill(0);
    overwrite();
    assert!(!reflink.is_whole() && reflink.check().unwrap_err().to_string().contains("free some space there"));
}

#[test]
fn btrfs_makes_reflinks_of_the_images_of_this_release_and_of_earlier_ones() {
    let disk = Disk::new("mkfs.btrfs", 500);
    let new = disk.create("new", Form::Block, 16 * MIB);
    let old = Volume { handle: "old".to_owned(), ..new.clone() };
    fs::write(old.path(), page(1)).unwrap();
    for volume in [new, old] {
        let mut reflink = Reflink::prepare(&volume, &disk.root(), 0).unwrap();
        reflink.take().and_then(|()| reflink.check()).unwrap();
        assert!(fs::read(&reflink.path).unwrap() == fs::read(volume.path()).unwrap());
    }
}

#[test]
fn an_unused_loan_is_returned_when_the_disk_needs_it() {
    let disk = Disk::new("mkfs.ext4 -m0", 3000);
    let reflink = Table::new(&disk).reflink().unwrap();
    reflink.check().unwrap();
    // As a snapshot does, this lays claim to all that is free.
    let free = disk.free();
    fs::write(disk.pool.file("snapshot-a", "shares"), (free + 64 * MIB).to_string()).unwrap();
    assert!(reflink.check().unwrap_err().to_string().contains("free some space there"));
    drop(reflink);
    assert!(disk.free() > free + 900 * MIB);
}

#[test]
fn a_long_pause_is_put_down_to_extents_only_if_there_are_many() {
    let disk = Disk::new("mkfs.xfs", 500);
    let volume = disk.create("table", Form::Block, 128 * MIB);
    assert!(super::super::advice(&volume).contains("slows the node's disk"));
    let image = File::options().write(true).open(volume.path()).unwrap();
    (0..11_000).for_each(|index| punch(&image, 2 * index * PAGE..(2 * index + 1) * PAGE).unwrap());
    assert!(super::super::advice(&volume).contains("scattered writes"));
}
