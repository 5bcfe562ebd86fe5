use std::{fs, os::unix::fs::FileExt, path::PathBuf};

use bytes::Bytes;
use tempfile::TempDir;

use super::{
    failing_disk::{Failing, FailingDisk},
    segment::SEGMENT_HEADER,
    *,
};
use crate::env::Env;

fn env() -> Env {
    Env::unreachable()
}

const OWNER: Owner = Owner { cluster_id: 7, member_id: 1 };
const SMALL: Options = Options { segment_bytes_first: 8 << 10, segment_bytes_max: 16 << 10, cache_bytes: 2 << 10 };

fn entry(term: u64, index: u64) -> Entry {
    let data = Bytes::from(format!("{term}.{index};").repeat(20));
    Entry { term, index, kind: EntryKind::Command, data }
}

fn position(term: u64, index: u64) -> Position {
    Position { term, index }
}

async fn append(wal: &Wal, entries: Vec<Entry>) {
    let (tx, rx) = oneshot::channel();
    wal.append(entries, Box::new(move |result| drop(tx.send(result)))).await.unwrap();
    rx.await.unwrap().unwrap();
}

async fn all(wal: &Wal) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut from = wal.purged().map_or(0, |purged| purged.index + 1);
    loop {
        let more = wal.read(from, u64::MAX, 1 << 20).await.unwrap();
        let Some(last) = more.last() else { return entries };
        from = last.index + 1;
        entries.extend(more);
    }
}

fn open(dir: &TempDir) -> Result<Wal, WalError> {
    Wal::open(&env(), dir.path(), OWNER, SMALL)
}

fn segments(dir: &TempDir) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().path()).collect();
    found.retain(|path| path.extension().is_some_and(|suffix| suffix == "wal"));
    found.sort();
    found
}

#[tokio::test]
async fn fingerprints_sample_each_term_and_outlast_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    append(&wal, (0..30).map(|index| entry(index / 10, index)).collect()).await;
    wal.purge(position(0, 4)).await.unwrap();
    let fingerprints = wal.term_fingerprints();
    assert_eq!(Vec::from_iter(fingerprints.iter().map(|entry| entry.index)), [20, 21, 29, 10, 11, 19, 5, 6, 9]);
    assert_eq!(
        [3, 4, 30].map(|index| wal.entry_fingerprint(index)),
        [None, Some(EntryFingerprint { term: 0, index: 4, fingerprint: None }), None]
    );
    wal.close().await;
    assert_eq!(open(&dir).unwrap().term_fingerprints(), fingerprints);
    assert_eq!(fingerprint(Some(b"123456789")), 0xCBF4_3926, "other releases compute the same");
}

#[tokio::test]
async fn what_was_written_is_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    let vote = Vote { term: 2, node_id: 9, committed: true };
    wal.save_vote(vote).await.unwrap();
    let entries: Vec<Entry> = (0..300).map(|index| entry(2, index)).collect();
    for chunk in entries.chunks(7) {
        append(&wal, chunk.to_vec()).await;
    }
    wal.save_committed(Some(position(2, 250)));
    assert!(segments(&dir).len() > 2, "the log spans segments");
    assert_eq!(all(&wal).await, entries, "older entries come from the disk");
    assert!(wal.fsync_p99() > Duration::ZERO);
    wal.close().await;

    let wal = open(&dir).unwrap();
    assert_eq!((wal.vote(), wal.committed(), wal.last()), (Some(vote), Some(position(2, 250)), Some(position(2, 299))));
    assert_eq!(all(&wal).await, entries);
    append(&wal, vec![entry(3, 300)]).await;
    wal.close().await;
    assert_eq!(open(&dir).unwrap().last(), Some(position(3, 300)));
}

#[tokio::test]
async fn truncated_and_purged_entries_stay_away() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    append(&wal, (0..200).map(|index| entry(1, index)).collect()).await;
    wal.truncate_after(Some(position(1, 149))).await.unwrap();
    append(&wal, (150..220).map(|index| entry(2, index)).collect()).await;
    for index in 220..400 {
        append(&wal, vec![entry(2, index)]).await;
    }
    let before = segments(&dir).len();
    wal.purge(position(2, 300)).await.unwrap();
    append(&wal, vec![entry(2, 400)]).await;
    let expected: Vec<Entry> = (301..=400).map(|index| entry(2, index)).collect();
    assert_eq!(all(&wal).await, expected);
    wal.close().await;
    assert!(segments(&dir).len() < before, "purged segments are given back");
    let wal = open(&dir).unwrap();
    assert_eq!((wal.purged(), all(&wal).await), (Some(position(2, 300)), expected));

    // A snapshot beyond the end: the log goes on after a gap.
    wal.purge(position(4, 1000)).await.unwrap();
    append(&wal, vec![entry(4, 1001)]).await;
    wal.close().await;
    let wal = open(&dir).unwrap();
    assert_eq!((wal.purged(), all(&wal).await), (Some(position(4, 1000)), vec![entry(4, 1001)]));
}

/// Crashes between any two writes, and in the middle of one: every state is a prefix of whole entries, and the log goes on.
#[tokio::test]
async fn a_torn_tail_is_cut() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    let entries: Vec<Entry> = (0..12).map(|index| entry(1, index)).collect();
    for chunk in entries.chunks(3) {
        append(&wal, chunk.to_vec()).await;
    }
    wal.close().await;
    let path = segments(&dir).remove(0);
    let whole = fs::read(&path).unwrap();
    let used = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let mut lengths = Vec::new();
    for cut in (SEGMENT_HEADER..=used).step_by(13) {
        let mut torn = whole.clone();
        torn[cut..].fill(0);
        fs::write(&path, torn).unwrap();
        let wal = open(&dir).unwrap();
        let found = all(&wal).await;
        assert_eq!(found, entries[..found.len()]);
        let next = entry(2, found.len() as u64);
        append(&wal, vec![next.clone()]).await;
        wal.close().await;
        let again = all(&open(&dir).unwrap()).await;
        assert_eq!(again.last(), Some(&next));
        lengths.push(found.len());
    }
    assert!(lengths.is_sorted() && lengths.contains(&0) && lengths.contains(&11));
}

/// The pages of one write may reach the disk in any order: a hole in the last batch is a torn write too.
#[tokio::test]
async fn a_hole_in_the_last_batch_is_torn_but_in_an_earlier_one_it_is_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    append(&wal, vec![entry(1, 0), entry(1, 1)]).await;
    append(&wal, vec![entry(1, 2), entry(1, 3), entry(1, 4)]).await;
    let path = segments(&dir).remove(0);
    // As a crash leaves it: closing would seal it.
    let whole = fs::read(&path).unwrap();
    wal.close().await;
    let find = |index: u64| {
        let text = entry(1, index).data;
        whole.windows(text.len()).position(|window| window == &text[..]).unwrap()
    };
    for (index, survivors) in [(4, Some(4)), (3, Some(3)), (2, Some(2)), (1, None), (0, None)] {
        let mut damaged = whole.clone();
        damaged[find(index)] ^= 1;
        fs::write(&path, damaged).unwrap();
        match (open(&dir), survivors) {
            (Ok(wal), Some(count)) => assert_eq!(all(&wal).await.len(), count, "entry {index}"),
            (Err(error @ WalError::Corrupt { .. }), None) => {
                let text = error.to_string();
                assert!(text.contains(".wal is corrupt") && text.contains("must not go on"), "{text}");
            }
            (result, _) => panic!("entry {index}: {:?}", result.err()),
        }
    }
}

/// Once it is sealed, and after an orderly end, what was acknowledged last is as safe from silent loss as all before it.
#[tokio::test]
async fn damage_in_what_was_acknowledged_last_is_no_torn_write() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    wal.save_vote(Vote { term: 1, node_id: 1, committed: true }).await.unwrap();
    append(&wal, vec![entry(1, 0)]).await;
    wal.close().await;
    let path = segments(&dir).remove(0);
    let whole = fs::read(&path).unwrap();
    let text = entry(1, 0).data;
    let at = whole.windows(text.len()).position(|window| window == &text[..]).unwrap();
    let end = whole.iter().rposition(|byte| *byte != 0).unwrap();
    for (at, survives) in [(at, false), (at + text.len() - 1, false), (end, true)] {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        fs::write(&path, damaged).unwrap();
        match open(&dir) {
            Ok(wal) => assert_eq!((survives, all(&wal).await), (true, vec![entry(1, 0)]), "byte {at}"),
            Err(error) => assert!(!survives && matches!(error, WalError::Corrupt { .. }), "byte {at}: {error}"),
        }
    }
}

#[tokio::test]
async fn a_busy_log_is_not_flushed_for_a_seal_and_a_quiet_one_is_sealed() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let env = Env { random: Arc::new(|| 7), ..env() };
    let [asked, unasked] = dirs.each_ref().map(|dir| Wal::open(&env, dir.path(), OWNER, SMALL).unwrap());
    let differ = || fs::read(&segments(&dirs[0])[0]).unwrap() != fs::read(&segments(&dirs[1])[0]).unwrap();
    for wal in [&asked, &unasked] {
        wal.save_vote(Vote { term: 1, node_id: 1, committed: true }).await.unwrap();
    }
    for index in 0..3 {
        asked.seal().await.unwrap();
        append(&asked, vec![entry(1, index)]).await;
        append(&unasked, vec![entry(1, index)]).await;
    }
    assert!(!differ());
    asked.seal().await.unwrap();
    asked.seal().await.unwrap();
    testing::eventually(Duration::from_secs(20), async || differ().then_some(()).ok_or("not sealed")).await;
}

#[tokio::test]
async fn damage_in_a_whole_segment_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    for index in 0..200 {
        append(&wal, vec![entry(1, index)]).await;
    }
    wal.close().await;
    let files = segments(&dir);
    let whole = fs::read(&files[1]).unwrap();
    let used = whole.iter().rposition(|byte| *byte != 0).unwrap();
    for at in [3, 20, SEGMENT_HEADER + 2, whole.len() / 3, used] {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x10;
        fs::write(&files[1], damaged).unwrap();
        assert!(open(&dir).is_err(), "byte {at}");
    }
    fs::remove_file(&files[1]).unwrap();
    assert!(matches!(open(&dir), Err(WalError::Corrupt { .. })), "a missing segment");
}

#[tokio::test]
async fn foreign_and_newer_files_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    append(&wal, vec![entry(1, 0)]).await;
    wal.close().await;
    let other = Owner { member_id: 2, ..OWNER };
    assert!(matches!(Wal::open(&env(), dir.path(), other, SMALL), Err(WalError::Foreign { found_member: 1, .. })));
    let file = fs::OpenOptions::new().write(true).open(&segments(&dir)[0]).unwrap();
    file.write_all_at(&2u32.to_le_bytes(), 8).unwrap();
    assert!(matches!(open(&dir), Err(WalError::Corrupt { .. })), "nothing but the number has changed");
    file.write_all_at(&[0; 4], 60).unwrap();
    assert!(matches!(open(&dir), Err(WalError::Newer { found: 2, known: 1, .. })));
    let mut header = fs::read(&segments(&dir)[0]).unwrap()[..60].to_vec();
    header[8..12].fill(0);
    header.extend(crc32fast::hash(&header).to_le_bytes());
    file.write_all_at(&header, 0).unwrap();
    assert!(matches!(open(&dir), Err(WalError::Corrupt { .. })), "there is no format 0, whatever its checksum");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_appends_share_a_flush_and_complete_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let wal = Wal::open(&env(), dir.path(), OWNER, crate::config::Limits::default().into()).unwrap();
    let (tx, mut rx) = mpsc::channel(5000);
    for index in 0..5000 {
        let tx = tx.clone();
        let done: Done = Box::new(move |result| {
            result.unwrap();
            tx.try_send(index).unwrap();
        });
        wal.append(vec![entry(1, index)], done).await.unwrap();
    }
    for expected in 0..5000 {
        assert_eq!(rx.recv().await, Some(expected));
    }
    assert!(wal.shared.latency.count() < 2500, "group commit");
    assert_eq!(all(&wal).await.len(), 5000);
}

/// Both ways of writing: on a thread, and as a task.
#[tokio::test(flavor = "multi_thread")]
async fn what_could_not_be_written_or_flushed_is_never_acknowledged_and_ends_the_member() {
    for (what, threads) in [Failing::Writes, Failing::Flushes, Failing::OneFlush]
        .into_iter()
        .flat_map(|what| [(what, Threads::System), (what, Threads::None)])
    {
        let dir = tempfile::tempdir().unwrap();
        let disk = FailingDisk::default();
        let failing = Env { disk: Arc::new(disk.clone()), threads, ..env() };
        let wal = Wal::open(&failing, dir.path(), OWNER, SMALL).unwrap();
        append(&wal, (0..10).map(|index| entry(1, index)).collect()).await;
        disk.fail(what);
        let (told, mut answer) = mpsc::channel(1);
        let done: Done = Box::new(move |result| told.try_send(result.is_ok()).unwrap());
        wal.append(vec![entry(1, 10)], done).await.unwrap();
        assert_eq!(answer.recv().await, None, "{what:?}: dropped, not answered");
        assert_eq!(disk.gave_up(), 1, "{what:?}");
        // Nothing is tried again, whether it would succeed or not.
        let vote = Vote { term: 2, node_id: 9, committed: true };
        assert!(wal.save_vote(vote).await.is_err(), "{what:?}");
        let refused: Done = Box::new(|result| assert!(result.is_err()));
        assert!(wal.append(vec![entry(1, 11)], refused).await.is_err(), "{what:?}");
        wal.close().await;
        assert_eq!(disk.gave_up(), 1, "{what:?}");
        // The next process reads what the disk has: all that was acknowledged, and perhaps what was not.
        let found = all(&open(&dir).unwrap()).await;
        let expected: Vec<Entry> = (0..found.len() as u64).map(|index| entry(1, index)).collect();
        assert!(found == expected && (10..=11).contains(&found.len()), "{what:?}: {found:?}");
    }
}

#[tokio::test]
async fn a_log_of_any_bytes_gives_what_was_written_or_is_refused() {
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    for index in 0..60 {
        append(&wal, vec![entry(1, index)]).await;
    }
    let written = all(&wal).await;
    wal.close().await;
    let files: Vec<_> = segments(&dir).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    let mut random = SmallRng::seed_from_u64(5);
    let (mut opened, mut refused) = (0, 0);
    for _ in 0..crate::fuzz::rounds(300) {
        for (bytes, path) in &files {
            fs::write(path, bytes).unwrap();
        }
        let (bytes, path) = &files[random.random_range(0..files.len())];
        let mut bytes = bytes.clone();
        // Mostly within what was written, where it matters.
        let end = bytes.len() - bytes.iter().rev().take_while(|byte| **byte == 0).count();
        let tail = bytes.split_off(end);
        crate::fuzz::mutate(&mut random, &mut bytes);
        fs::write(path, [bytes, tail].concat()).unwrap();
        match open(&dir) {
            Ok(wal) => {
                let read = all(&wal).await;
                assert!(written.starts_with(&read), "{} entries, not all as written", read.len());
                opened += 1;
                wal.close().await;
            }
            Err(_) => refused += 1,
        }
    }
    assert!(opened > 0 && refused > 0, "{opened} opened, {refused} refused");
}

/// Seed 6 of the control plane's simulation: a snapshot came in, the entries before it were purged in the batch that appended
/// them, a new segment began with that batch, and the power went before all of it was on the disk.
#[tokio::test]
async fn a_torn_batch_that_purges_what_it_appends_is_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let wal = Wal::open(&Env { threads: Threads::None, ..env() }, dir.path(), OWNER, SMALL).unwrap();
    append(&wal, (0..20).map(|index| entry(2, index)).collect()).await;
    let first = segments(&dir).pop().unwrap();
    let before = fs::read(&first).unwrap();
    let (tx, rx) = oneshot::channel();
    let entries = (20..60).map(|index| entry(2, index)).collect();
    wal.append(entries, Box::new(move |result| drop(tx.send(result)))).await.unwrap();
    // The writer has not run yet: this joins the batch.
    wal.purge(position(2, 59)).await.unwrap();
    rx.await.unwrap().unwrap();

    let second = segments(&dir).pop().unwrap();
    assert_ne!(first, second, "a new segment began");
    let mut torn = fs::read(&second).unwrap();
    wal.close().await;
    fs::write(&first, before).unwrap();
    let end = torn.iter().rposition(|byte| *byte != 0).unwrap();
    // The last record is what was purged: less than an entry, and more than this.
    torn[end - 16..=end].fill(0);
    fs::write(&second, torn).unwrap();
    let wal = open(&dir).unwrap();
    assert_eq!((wal.purged(), wal.last()), (None, Some(position(2, 59))));
}

fn flip(path: &Path, at: u64) {
    let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

fn vote(term: u64) -> Vote {
    Vote { term, node_id: term, committed: false }
}

#[tokio::test]
async fn a_start_passes_over_damage_only_with_the_last_vote_and_every_uncommitted_entry() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { segment_bytes_first: 4096, segment_bytes_max: 4096, ..SMALL };
    let open = || Wal::open(&Env { threads: Threads::None, ..env() }, dir.path(), OWNER, options);
    let wal = open().unwrap();
    // Each leader replaces the last two entries of the one before.
    for term in 1..=6 {
        let first = (term - 1) * 3;
        wal.save_vote(vote(term)).await.unwrap();
        wal.truncate_after(first.checked_sub(1).map(|index| position(term - 1, index))).await.unwrap();
        append(&wal, (first..first + 3).map(|index| entry(term, index)).collect()).await;
        wal.save_committed(Some(position(term, first)));
        append(&wal, (first + 3..first + 5).map(|index| entry(term, index)).collect()).await;
    }
    wal.save_vote(vote(7)).await.unwrap();
    let written = all(&wal).await;
    wal.close().await;
    let files: Vec<_> = segments(&dir).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    assert_eq!(files.len(), 2);
    let (mut passed, mut refused) = (0, 0);
    for (bytes, path) in &files {
        // No record is shorter than a step.
        for at in (SEGMENT_HEADER..bytes.iter().rposition(|byte| *byte != 0).unwrap()).step_by(23) {
            flip(path, at as u64);
            if let Ok(wal) = open() {
                let kept = all(&wal).await;
                assert_eq!(wal.vote(), Some(vote(7)), "{path:?} at {at}");
                assert!(written.ends_with(&kept) && kept.len() >= 4, "{path:?} at {at}");
                assert_eq!(wal.purged(), written.iter().rev().nth(kept.len()).map(Entry::position));
                assert_eq!(wal.damaged().contains_key(path), wal.purged().is_some());
                passed += wal.damaged().len();
                wal.close().await;
                assert_eq!(segments(&dir).len(), 2, "nothing is removed without a snapshot file");
            } else {
                refused += 1;
            }
            for (bytes, path) in &files {
                fs::write(path, bytes).unwrap();
            }
        }
    }
    assert!(passed > refused && refused > 0, "{passed} passed, {refused} refused");
}

#[tokio::test]
async fn damage_is_refused_unless_a_vote_follows_it() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    wal.save_vote(vote(1)).await.unwrap();
    wal.purge(position(1, 4)).await.unwrap();
    wal.save_vote(vote(0x7777)).await.unwrap();
    append(&wal, vec![entry(1, 5)]).await;
    let path = segments(&dir).remove(0);
    let mut crashed = fs::read(&path).unwrap();
    wal.close().await;
    let at = crashed.windows(8).position(|bytes| bytes == 0x7777_u64.to_le_bytes()).unwrap();
    crashed[at] ^= 1;
    fs::write(&path, crashed).unwrap();
    assert!(matches!(open(&dir), Err(WalError::Corrupt { .. })));
}

#[tokio::test]
async fn a_segment_that_is_changed_cut_or_deleted_is_found_and_purged() {
    let faults: [fn(&Path); 4] = [
        |path| flip(path, 40),
        |path| flip(path, 150),
        |path| fs::write(path, []).unwrap(),
        |path| fs::remove_file(path).unwrap(),
    ];
    for fault in faults {
        let dir = tempfile::tempdir().unwrap();
        let wal = open(&dir).unwrap();
        wal.save_vote(vote(1)).await.unwrap();
        append(&wal, vec![entry(1, 0)]).await;
        let files = segments(&dir);
        fault(&files[0]);
        wal.verify(&env()).await;
        assert_eq!(Vec::from_iter(wal.damaged().into_keys()), files);
        wal.leave_damaged(&env()).await.unwrap();
        append(&wal, vec![entry(1, 1)]).await;
        wal.purge(position(1, 0)).await.unwrap();
        wal.close().await;
        assert!(!files[0].exists() && !files[0].with_extension("spare").exists());
        let wal = open(&dir).unwrap();
        wal.verify(&env()).await;
        assert_eq!((wal.damaged().len(), wal.vote(), all(&wal).await), (0, Some(vote(1)), vec![entry(1, 1)]));
    }
}

#[tokio::test]
async fn writes_truncations_and_purges_during_a_check_are_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    let write = async {
        for first in (0_u64..).step_by(20) {
            append(&wal, (first..first + 25).map(|index| entry(1, index)).collect()).await;
            wal.truncate_after(Some(position(1, first + 19))).await.unwrap();
            wal.purge(position(1, first.saturating_sub(200))).await.unwrap();
        }
    };
    let verify = async {
        while wal.purged() < Some(position(1, 3000)) {
            wal.verify(&env()).await;
            assert_eq!(wal.damaged(), BTreeMap::new());
        }
    };
    tokio::select! {
        () = write => {}
        () = verify => {}
    }
    wal.close().await;
}

#[tokio::test]
async fn a_purge_keeps_the_vote_after_the_first_batch_of_a_segment_was_torn() {
    let dir = tempfile::tempdir().unwrap();
    let wal = open(&dir).unwrap();
    wal.save_vote(vote(1)).await.unwrap();
    append(&wal, (0..100).map(|index| entry(1, index)).collect()).await;
    wal.close().await;
    let second = segments(&dir).remove(1);
    let mut torn = fs::read(&second).unwrap();
    torn[SEGMENT_HEADER..].fill(0);
    fs::write(&second, torn).unwrap();
    let wal = open(&dir).unwrap();
    wal.purge(position(1, 200)).await.unwrap();
    append(&wal, vec![entry(1, 201)]).await;
    let crashed = fs::read(&second).unwrap();
    wal.close().await;
    fs::write(&second, crashed).unwrap();
    assert_eq!((segments(&dir).len(), open(&dir).unwrap().vote()), (1, Some(vote(1))));
}
