//! What was compacted goes with the commands that follow, the same on every member.

use super::*;

#[test]
fn a_long_history_is_forgotten_bit_by_bit() {
    let mut bench = Bench::default();
    for n in 0..1000 {
        bench.run(put(&format!("k{}", n % 10), &n.to_string())).unwrap();
    }
    let full = bench.machine.view().bytes();
    bench.run(compact(1001)).unwrap();
    assert_eq!(bench.texts(1000), Error::Compacted { compact_revision: 1001 }.to_string());
    for _ in 0..20 {
        bench.run(delete("none", "")).unwrap();
    }
    let view = bench.machine.view();
    assert!(view.bytes() < full / 50, "{} of {full} bytes left", view.bytes());
    assert_eq!((view.state().mvcc.past.len(), view.state().mvcc.log.len()), (0, 1));
    assert_eq!(bench.run(compact(1001)).unwrap_err(), Error::Compacted { compact_revision: 1001 });
    assert_eq!(bench.run(compact(1002)).unwrap_err(), Error::FutureRevision);
}

/// A thousand keys, and one revision that deletes most of them, puts some again and others for the first time.
fn changed_at_once() -> Bench {
    let mut bench = Bench::default();
    for n in 0..1000 {
        bench.run(put(&format!("k{n:03}"), "before")).unwrap();
    }
    let puts = (0..100).map(|n| op(put(&format!("{}{n:03}", if n % 2 == 0 { "j" } else { "k" }), "after")));
    let both = puts.chain([op(delete("k100", "\0"))]).collect();
    bench.run(command::Body::Txn(TxnRequest { success: both, ..TxnRequest::default() })).unwrap();
    bench
}

#[test]
fn a_revision_of_many_events_is_forgotten_bit_by_bit() {
    let mut bench = changed_at_once();
    let revision = bench.machine.view().revision();
    let past = |bench: &Bench| bench.machine.view().state().mvcc.past.len();
    // Its own old values go when it is compacted, the marks of its deletions when what comes later is.
    for (compacted, left) in [(revision, 900), (revision + 1, 0)] {
        bench.run(put("later", "1")).unwrap();
        bench.run(compact(compacted)).unwrap();
        let mut before = past(&bench);
        while bench.machine.view().forgets() {
            bench.run(delete("none", "")).unwrap();
            assert!(before - past(&bench) <= 256, "{} records went with one command", before - past(&bench));
            before = past(&bench);
        }
        // The one more is that of the key that is put in between.
        assert!((left..=left + 1).contains(&before), "{before} of {left}");
    }
}

#[test]
fn a_member_restored_in_the_middle_of_it_forgets_the_same() {
    let mut bench = changed_at_once();
    let revision = bench.machine.view().revision();
    bench.run(put("later", "1")).unwrap();
    bench.run(compact(revision)).unwrap();
    let mut copies = Vec::new();
    for step in 0..60 {
        copies.push(Bench { machine: restored(&bench.machine), index: bench.index });
        // In the middle of the first compaction comes the next.
        let body = if step == 9 { compact(revision + 1) } else { delete("none", "") };
        bench.run(body.clone()).unwrap();
        for copy in &mut copies {
            copy.run(body.clone()).unwrap();
            assert_eq!(copy.machine.view().hash(), bench.machine.view().hash(), "after {step} commands");
        }
    }
    assert_same(&copies[5].machine, &bench.machine);
    assert!(!bench.machine.view().forgets());
}

#[test]
fn checkpoints_follow_it_however_far_apart_they_are() {
    for (every, restarts) in [1, 2, 7, 30].into_iter().flat_map(|every| [(every, false), (every, true)]) {
        let rows = Memory::default();
        let (_, mut keeper) = checkpoint::open_memory(rows.clone(), OWNER).unwrap();
        let mut bench = changed_at_once();
        let revision = bench.machine.view().revision();
        for step in 0..90 {
            let body = match step {
                // Versions that live no longer than their revision.
                3 => {
                    let puts = (0..70).map(|n| op(put(&format!("k{n:03}"), "briefly")));
                    let success = puts.chain([op(delete("k020", "\0"))]).collect();
                    command::Body::Txn(TxnRequest { success, ..TxnRequest::default() })
                }
                5 => compact(revision),
                15 => compact(revision + 1),
                50 => compact(bench.machine.view().revision()),
                _ => put(&format!("k{:03}", step % 30), "later"),
            };
            bench.run(body).unwrap();
            if step % every == 0 {
                keeper.write(&bench.machine.view()).unwrap();
                let (read, reopened) = checkpoint::open_memory(rows.clone(), OWNER).unwrap();
                // Not the events: of a revision that is gone in part, what is still live makes some again.
                let (ours, theirs) = (bench.machine.view(), read.view());
                assert_eq!((theirs.position(), theirs.hash()), (ours.position(), ours.hash()), "{every}, {step}");
                if restarts {
                    (bench.machine, keeper) = (read, reopened);
                }
            }
        }
    }
}

#[test]
fn a_watch_sees_a_revision_of_many_events_as_a_whole() {
    let bench = changed_at_once();
    let revision = bench.machine.view().revision();
    let range =
        WatchRange { key: "a".into(), range_end: vec![0].into(), start_revision: revision, ..WatchRange::default() };
    let mut watch = bench.machine.watch(range);
    let Step::Events(batch) = watch.step().unwrap() else { panic!() };
    assert_eq!((batch.revision, batch.events.len()), (revision, 1000));
    assert!(batch.events.iter().enumerate().all(|(n, event)| event.record.sub as usize == n));
    assert!(matches!(watch.step().unwrap(), Step::Idle));
}
