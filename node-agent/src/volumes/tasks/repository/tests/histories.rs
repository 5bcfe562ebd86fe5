//! Seeded histories of backups, failures, locks, damage, re-created claims and a second cluster on the same repository.
//!
//! After each backup, everything that it lists restores exactly, and nothing is gone but what retention lets go.
//! `KONTIKI_SEED` runs one seed, and `KONTIKI_SEEDS` so many.

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;
use rand::RngExt as _;

use super::{Bench, CLUSTER, Files};
use crate::volumes::unmet;

const STEPS: usize = 12;

/// A backup that was reported as saved.
struct Saved {
    id: String,
    day: i64,
    files: Files,
}

/// The backups that are promised, by cluster and claim. The newest is last.
type Promised = BTreeMap<(String, String), Vec<Saved>>;

/// The rule of the manual, stated without regard to the implementation.
fn retain(saved: &mut Vec<Saved>, keep: usize, keep_daily: usize) {
    let days = Vec::from_iter(BTreeSet::from_iter(saved.iter().map(|it| it.day)));
    let last_of = |day: &i64| saved.iter().rfind(|it| it.day == *day).unwrap().id.clone();
    let mut kept = BTreeSet::from_iter(days.iter().rev().take(keep_daily).map(last_of));
    kept.extend(saved.iter().rev().take(keep).map(|it| it.id.clone()));
    saved.retain(|it| kept.contains(&it.id));
}

fn back_up(bench: &mut Bench, promised: &mut Promised, is_damaged: bool) {
    let listed = bench.back_up();
    let day = bench.now.as_second() / 86400;
    let new = Saved { id: listed.last().unwrap().clone(), day, files: bench.data() };
    if is_damaged {
        promised.values_mut().for_each(|all| all.retain(|it| bench.restore_as(&it.id, None).is_ok()));
    }
    let own = promised.entry((bench.master.lock().session.cluster.clone(), bench.task.claim_uid.clone())).or_default();
    own.push(new);
    retain(own, bench.task.keep as usize, bench.task.keep_daily as usize);
    assert_eq!(listed, Vec::from_iter(own.iter().map(|it| it.id.clone())));
    assert!(bench.restore(&bench.task.claim_uid) == bench.data());
    let snapshots = bench.names("snapshots/").concat();
    assert!(promised.values().flatten().all(|it| snapshots.contains(&it.id)), "a promised backup is gone");
}

fn run(seed: u64) {
    let (mut bench, mut promised) = (Bench::new(seed), Promised::new());
    (bench.task.keep, bench.task.keep_daily) = (bench.random.random_range(1..=3), bench.random.random_range(0..=2));
    bench.task.claim_uid = "claim-0".to_owned();
    for step in 1..=STEPS {
        let (event, name) = (bench.random.random_range(0..9), bench.random.random_range(0..3).to_string());
        println!("seed {seed}, step {step}: event {event}");
        bench.write(&name, 20_000);
        bench.now += SignedDuration::from_hours(bench.random.random_range(0..20));
        let packs = bench.names("data/");
        match event {
            0 => {
                bench.master.lock().refuses = Some((["data/", "index/", "snapshots/"][step % 3], 0));
                assert!(bench.back_up_checked(&|| Ok(())).is_err());
                bench.master.lock().refuses = None;
            }
            1 => assert!(bench.back_up_checked(&|| Err(unmet("the agent has died"))).is_err()),
            2 => bench.leave_lock(&[["check", "snapshots"][step % 2]]),
            3 => bench.task.claim_uid = format!("claim-{step}"),
            4 => {
                let cluster = &mut bench.master.lock().session.cluster;
                *cluster = if cluster == CLUSTER { "00000000000000bb" } else { CLUSTER }.to_owned();
            }
            5 => drop(bench.master.lock().files.remove(&packs[bench.random.random_range(0..packs.len())])),
            _ => {}
        }
        if event != 0 && event != 1 {
            back_up(&mut bench, &mut promised, event == 5);
        }
    }
    for saved in promised.values().flatten() {
        assert!(bench.restore(&saved.id) == saved.files, "{} has other files", saved.id);
    }
}

#[test]
fn every_listed_backup_restores_and_retention_keeps_its_promise() {
    let setting = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    setting("KONTIKI_SEED").map_or(0..setting("KONTIKI_SEEDS").unwrap_or(2), |seed| seed..seed + 1).for_each(run);
}
