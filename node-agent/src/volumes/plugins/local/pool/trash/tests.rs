//! The trash on small disks, which fill up and lose their power.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use kontiki_api::condition::Time;
use linux::capacity::Amounts;
use testing::eventually_blocking;

use super::*;
use crate::volumes::VolumeError;
use crate::volumes::plugins::local::test_disk::{Disk, MIB, Unflushed};

const EXT4: &str = "mkfs.ext4 -m0 -b4096";
const PATIENCE: Duration = Duration::from_secs(60);

fn deleted(volume: &Volume) -> DeletedVolume {
    let handle = volume.handle.clone();
    DeletedVolume { name: handle.clone(), handle, form: volume.form, claim: "a/data".to_owned(), ..Default::default() }
}

/// The files that hold the data of a block volume or a directory.
fn data_files(volume: &Volume) -> Vec<PathBuf> {
    match volume.form {
        Form::Directory => vec![volume.path().join("first"), volume.path().join("second")],
        Form::FileSystem | Form::Block => vec![volume.path()],
    }
}

/// A volume that a pod has used, with so many bytes in each of its files.
fn used(pool: &Pool, handle: &str, form: Form, capacity: u64, bytes: u64) -> Volume {
    let volume = pool.volume(handle, form);
    volume.create_if_new(Some(&pool.open().unwrap()), capacity).unwrap();
    volume.mark_used("a/data").unwrap();
    for path in data_files(&volume) {
        let file = File::options().write(true).create(true).truncate(false).open(path).unwrap();
        file.write_all_at(&vec![7; usize::try_from(bytes).unwrap()], 0).and_then(|()| file.sync_all()).unwrap();
    }
    volume
}

fn is_whole(volume: &Volume, bytes: u64) -> bool {
    let expected = vec![7; usize::try_from(bytes).unwrap()];
    data_files(volume).iter().all(|path| fs::read(path).is_ok_and(|content| content.starts_with(&expected)))
}

fn throw_away(volume: &Volume) {
    assert!(volume.pool.put_in_trash(&deleted(volume)).unwrap());
}

/// A process that another test is starting may hold the lock for a moment.
fn recover(volume: &Volume) {
    eventually_blocking(PATIENCE, || volume.pool.recover(&volume.handle).unwrap().then_some(()).ok_or("locked"));
}

fn in_trash(pool: &Pool) -> Vec<String> {
    pool.trash().into_iter().map(|volume| volume.handle).collect()
}

fn files_of(volume: &Volume) -> Vec<String> {
    let names = fs::read_dir(&volume.pool.directory).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with(&format!("{}.", volume.handle))).collect()
}

#[test]
fn a_volume_in_the_trash_is_out_of_reach_until_it_is_recovered() {
    let disk = Disk::new(EXT4, 64);
    for (handle, form) in [("image", Form::Block), ("directory", Form::Directory)] {
        let volume = used(&disk.pool, handle, form, 4 * MIB, MIB);
        fs::create_dir(volume.file("work")).unwrap();
        assert!(!disk.pool.put_in_trash(&deleted(&volume)).unwrap(), "a task works on it");
        fs::remove_dir(volume.file("work")).unwrap();

        throw_away(&volume);
        assert_eq!(disk.pool.trash(), [deleted(&volume)]);
        assert!(disk.pool.stored().is_empty() && disk.pool.reserve_images().unwrap().is_empty());
        assert!(disk.pool.trash_usage().bytes.unsigned_abs() >= 2 * MIB);
        assert!(matches!(volume.create_if_new(None, MIB), Err(VolumeError::Waiting(_))));

        recover(&volume);
        assert!(is_whole(&volume, MIB) && disk.pool.trash().is_empty());
        assert_eq!(disk.pool.stored()[handle].claim, "a/data");

        throw_away(&volume);
        eventually_blocking(PATIENCE, || disk.pool.erase(handle).unwrap().then_some(()).ok_or("busy"));
        assert!(files_of(&volume).is_empty());
        assert!(volume.create_if_new(None, MIB).unwrap_err().to_string().contains("was deleted with its claim"));
    }
}

#[test]
fn a_volume_waits_for_a_day_of_the_pools_clock_whatever_its_date() {
    let disk = Disk::new(EXT4, 64);
    let pool = &disk.pool;
    let early = used(pool, "early", Form::Block, MIB, 1);
    let late = used(pool, "late", Form::Block, MIB, 1);
    let future = Time(jiff::Timestamp::from_second(1 << 33).unwrap());
    assert!(pool.put_in_trash(&DeletedVolume { time: future, ..deleted(&early) }).unwrap());
    pool.tick().unwrap();
    // Its date is in 1970.
    throw_away(&late);

    fs::write(pool.directory.join(CLOCK), KEPT.as_secs().to_string()).unwrap();
    pool.tend_trash(0);
    assert_eq!(in_trash(pool), ["early", "late"]);
    pool.tick().unwrap();
    pool.tend_trash(0);
    assert_eq!(in_trash(pool), ["late"]);
    assert!(files_of(&early).is_empty());

    fs::write(pool.directory.join(CLOCK), "damaged").unwrap();
    pool.tick().unwrap();
    pool.tend_trash(0);
    assert_eq!(in_trash(pool), ["late"]);
}

#[test]
fn room_comes_from_reservations_first_and_then_from_the_oldest_volumes() {
    for mkfs in [EXT4, "mkfs.xfs"] {
        let disk = Disk::new(mkfs, 400);
        let pool = &disk.pool;
        let volumes = ["c", "b", "a"].map(|handle| used(pool, handle, Form::Block, 40 * MIB, 10 * MIB));
        for volume in &volumes {
            throw_away(volume);
            pool.tick().unwrap();
        }
        let available = || pool.available(0).unwrap();

        assert!(pool.require_room(available() + 130 * MIB).is_err());
        assert!(!volumes[0].is_sparse(), "{mkfs}: a hopeless request changes nothing");
        pool.require_room(available() + 80 * MIB).unwrap();
        assert_eq!(in_trash(pool), ["c", "b", "a"], "{mkfs}");
        pool.require_room(available() + 5 * MIB).unwrap();
        assert_eq!(in_trash(pool), ["b", "a"], "{mkfs}");

        // Something else takes a part of the margin.
        disk.fill(disk.free() - available() - 4 * MIB);
        pool.tend_trash(0);
        assert_eq!(in_trash(pool), ["a"], "{mkfs}");

        disk.empty();
        recover(&volumes[2]);
        volumes[2].take_room("a/data", 40 * MIB).unwrap();
        assert!(is_whole(&volumes[2], 10 * MIB) && !volumes[2].is_sparse());
    }
}

#[test]
fn only_directories_go_when_inodes_are_short() {
    let disk = Disk::new("mkfs.ext4 -m0 -N 256", 64);
    let image = used(&disk.pool, "a", Form::Block, MIB, 1);
    let directory = used(&disk.pool, "b", Form::Directory, MIB, 1);
    for number in (0..).take_while(|_| !disk.pool.lacks_inodes()) {
        File::create(directory.path().join(format!("file-{number}"))).unwrap();
    }
    throw_away(&image);
    throw_away(&directory);

    disk.pool.tend_trash(0);
    assert_eq!(in_trash(&disk.pool), ["a"]);
}

#[test]
fn blocks_that_a_snapshot_shares_are_not_promised() {
    let disk = Disk::new("mkfs.xfs", 400);
    let volume = used(&disk.pool, "a", Form::Block, 40 * MIB, 10 * MIB);
    let snapshot = File::create(disk.pool.file("snapshot-a", "block")).unwrap();
    rustix::fs::ioctl_ficlone(snapshot, File::open(volume.path()).unwrap()).unwrap();
    fs::write(disk.pool.file("snapshot-a", "shares"), "0").unwrap();

    throw_away(&volume);
    assert!((29..=31).contains(&(disk.pool.trash_usage().bytes >> 20)));
}

#[test]
fn evictions_count_the_trash_as_free_if_it_is_on_the_agents_disk() {
    let count = |state_dir: &Path| {
        let pool = Pool::of(state_dir);
        throw_away(&used(&pool, "a", Form::Directory, MIB, MIB));
        crate::volumes::trash::count_as_free(state_dir, Amounts::default())
    };
    let freed = count(tempfile::tempdir().unwrap().path());
    assert!(freed.storage_available >= 2 << 20 && freed.inodes_free == 3, "{freed:?}");
    assert_eq!(count(Disk::new(EXT4, 64).dir.path()), Amounts::default());
}

#[test]
fn data_that_was_used_again_or_whose_record_is_unreadable_is_never_erased() {
    let disk = Disk::new(EXT4, 64);
    let volumes = ["adopted", "damaged"].map(|handle| used(&disk.pool, handle, Form::Block, MIB, 1));
    volumes.iter().for_each(throw_away);
    // An agent without a trash does this when a pod uses the data after a rollback.
    volumes[0].mark_used("a/data").unwrap();
    fs::write(volumes[1].file(RECORD), "{").unwrap();

    disk.pool.make_room(&|| true);
    disk.pool.tend_trash(0);
    assert!(volumes.iter().all(|volume| is_whole(volume, 1)));
    assert_eq!(disk.pool.stored().len(), 2);
}

#[test]
fn a_trash_of_format_30_is_read() {
    let disk = Disk::new(EXT4, 64);
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/fixtures/format-30");
    for name in ["pvc-0a1b.trash", CLOCK] {
        fs::copy(fixture.join(name), disk.root().join(name)).unwrap();
    }
    fs::create_dir(disk.pool.file("pvc-0a1b", "dir")).unwrap();

    let records = disk.pool.records();
    let written: serde_json::Value =
        serde_json::from_slice(&fs::read(fixture.join("pvc-0a1b.trash")).unwrap()).unwrap();
    assert_eq!(serde_json::to_value(&records[0]).unwrap(), written);
    assert_eq!(disk.pool.clock(&records), 900);
    assert_eq!(disk.pool.trash_usage(), DiskUsage { bytes: 8192, inodes: 2 });
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Live,
    InTrash,
    Gone,
}

/// Fails unless the volume is whole, or cleanly gone.
fn state_of(volume: &Volume) -> State {
    let pool = &volume.pool;
    let state = match (pool.stored().contains_key(&volume.handle), in_trash(pool).contains(&volume.handle)) {
        (true, false) => State::Live,
        (false, true) => State::InTrash,
        (false, false) => State::Gone,
        (true, true) => panic!("{} is listed twice", volume.handle),
    };
    assert_eq!(is_whole(volume, 8192), state != State::Gone, "{state:?}: {:?}", files_of(volume));
    let is_given_to_pods = volume.create_if_new(Some(&pool.open().unwrap()), MIB).is_ok();
    assert_eq!(is_given_to_pods, state == State::Live, "{state:?}: {:?}", files_of(volume));
    state
}

/// Does what the agent does to take a volume from one state to another. After a power cut, that fails.
fn change(volume: &Volume, from: State, to: State) {
    let pool = &volume.pool;
    match (from, to) {
        (_, State::InTrash) => drop(pool.put_in_trash(&deleted(volume))),
        (_, State::Live) => eventually_blocking(PATIENCE, || match pool.recover(&volume.handle) {
            Ok(false) => Err("locked"),
            Ok(true) | Err(_) => Ok(()),
        }),
        (State::InTrash, State::Gone) => pool.make_room(&|| true),
        (_, State::Gone) => drop(pool.erase_within(&volume.handle, Duration::MAX)),
    }
}

/// Cuts the power at each step of each change, and at its end.
fn cut_at_each_step(form: Form, is_full: bool) {
    use State::{Gone, InTrash, Live};
    let disk = Disk::new(EXT4, 32);
    let mut handles = (0..).map(|number| format!("v{number}"));
    let changes = [(Live, InTrash), (InTrash, Live), (InTrash, Gone), (Live, Gone)];
    let cases = changes.into_iter().flat_map(|change| [(change, Unflushed::Lost), (change, Unflushed::Kept)]);

    for ((from, to), unflushed) in cases {
        // A directory has no reservation that could make room for its record.
        let outcome = if is_full && form == Form::Directory && to == InTrash { Gone } else { to };
        for step in 0.. {
            let case = format!("{from:?} to {to:?}, step {step}, {unflushed:?}");
            let volume = used(&disk.pool, &handles.next().unwrap(), form, MIB, 8192);
            if from == InTrash {
                throw_away(&volume);
            }
            disk.free();
            if is_full {
                disk.fill(0);
            }

            let was_interrupted = disk.cut_power(step, unflushed, || change(&volume, from, to));
            let state = state_of(&volume);
            assert!([to, outcome].contains(&state) || (was_interrupted && state == from), "{case}: {state:?}");

            // The next agent finishes the work, and in the end nothing is left.
            change(&volume, from, to);
            assert!([to, outcome].contains(&state_of(&volume)), "{case}");
            if is_full {
                disk.empty();
            }
            eventually_blocking(PATIENCE, || disk.pool.erase(&volume.handle).unwrap().then_some(()).ok_or("busy"));
            assert_eq!(files_of(&volume), [""; 0], "{case}");
            if !was_interrupted {
                assert!(step >= 3, "{case}: the change has too few crash points");
                break;
            }
        }
    }
}

#[test]
fn a_power_cut_leaves_an_image_whole_or_gone() {
    cut_at_each_step(Form::Block, false);
}

#[test]
fn a_power_cut_on_a_full_disk_leaves_an_image_whole_or_gone() {
    cut_at_each_step(Form::Block, true);
}

#[test]
fn a_power_cut_leaves_a_directory_whole_or_gone() {
    cut_at_each_step(Form::Directory, false);
}

#[test]
fn a_power_cut_on_a_full_disk_leaves_a_directory_whole_or_gone() {
    cut_at_each_step(Form::Directory, true);
}

#[test]
fn a_half_erased_directory_never_passes_for_the_volume_and_goes_without_a_request() {
    let disk = Disk::new(EXT4, 32);
    let volume = used(&disk.pool, "a", Form::Directory, MIB, 8192);
    // The second crash point is the last before its files are removed.
    assert!(disk.cut_power(1, Unflushed::Lost, || change(&volume, State::Live, State::Gone)));
    fs::remove_file(volume.file("erasing").join("first")).unwrap();
    assert_eq!(state_of(&volume), State::Gone);

    eventually_blocking(PATIENCE, || {
        disk.pool.tend_trash(0);
        if volume.file("erasing").exists() { Err("it is still there") } else { Ok(()) }
    });
}
