//! A sick member costs little more than a dead one, and no healthy member is taken for sick.
//!
//! `KONTIKI_SEEDS` runs more seeds of each scenario. A test runs all of its cases before it fails.

mod timeline;

use std::{fmt::Debug, time::Duration};

use store::{Impairment, Limits, Symptom};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Cluster, Crash, LIMITS, Settings, Sickness},
    network::{Flaw, Place},
    rng::Rng,
    run::{in_simulated_time, within},
    seeds::{Choice, Seeds},
    timing::{at_most, leader, member, ms, running, serves},
};
use Victim::{Follower, Leader};
use timeline::{GRACE, Opinions, Timeline, put};

const SEEDS: Seeds = Seeds { quick: 1, slow: 10 };
/// The log outlasts a scenario, as it does with the default limits.
const ROOMY: Limits = Limits {
    checkpoint_bytes: 4 << 20,
    log_bytes_max: 64 << 20,
    log_bytes_keep: 32 << 20,
    segment_bytes_max: 1 << 20,
    log_cache_bytes: 2 << 20,
    ..LIMITS
};

const NAMED_WITHIN: Duration = Duration::from_secs(30);
const CLEAR_WITHIN: Duration = Duration::from_secs(15);
/// A member that a sick leader has held up counts as behind until its own next read.
const NEXT_READ: Duration = Duration::from_secs(1);
const ELECTIONS_MAX: u64 = 3;
const WRITE_BYTES: usize = 3000;
/// Two clients with such writes ask twice as much as [`NARROW`] carries.
const HEAVY_WRITE_BYTES: usize = 32_000;

const LOSSY: Flaw = Flaw::Lossy { percent: 30 };
const NARROW: Flaw = Flaw::Narrow { kbit_per_second: 1000 };
const FLAPPING: Flaw = Flaw::Flapping { down: Duration::from_millis(500), up: Duration::from_millis(700) };

#[derive(Clone, Copy, Debug)]
enum Victim {
    Leader,
    Follower,
}

impl Victim {
    fn of(self, cluster: &Cluster, rng: &Rng) -> Result<Place, String> {
        let leader = leader(cluster)?;
        Ok(match self {
            Leader => leader,
            Follower => *rng.pick(&all_but(cluster, leader)),
        })
    }
}

fn all_but(cluster: &Cluster, member: Place) -> Vec<Place> {
    cluster.places().into_iter().filter(|place| *place != member).collect()
}

/// Each case once with the leader as its victim, and once with a follower.
fn in_both_roles<T: Copy>(cases: &[T]) -> Vec<(Victim, T)> {
    cases.iter().flat_map(|case| [(Leader, *case), (Follower, *case)]).collect()
}

/// Runs each case with each seed on a new cluster.
fn scenarios<C: Copy + Debug>(members: u64, cases: &[C], run: impl AsyncFn(&Cluster, &Rng, C) -> Result<(), String>) {
    let mut failures = Vec::new();
    for case in cases {
        let errors = Choice::of_the_environment(SEEDS, &[]).seeds().filter_map(|seed| {
            let story = async {
                let rng = Rng::new(seed);
                let cluster =
                    Cluster::create(&rng, Settings { members, limits: ROOMY, injected_bug: None, tenant: None }).await;
                let _closing = cluster.net.closing();
                serves(&cluster, GRACE).await?;
                // The fault comes at any phase of the members' timers.
                let before = Timeline::record(&cluster, &[], 0, rng.millis(3000..4000)).await;
                before.check(&[("all is clear before the fault", before.last().is_clear())])?;
                run(&cluster, &rng, *case).await?;
                cluster.failures().pop().map_or(Ok(()), Err)
            };
            Some((seed, in_simulated_time(seed, false, story).err()?))
        });
        let (seeds, errors): (Vec<_>, Vec<_>) = errors.unzip();
        failures.extend(errors.first().map(|first| format!("{case:?} fails with seeds {seeds:?}. The first: {first}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Restarts members together, and checks that all is clear soon after.
async fn restart(cluster: &Cluster, members: &[Place], how: Crash) -> Result<(), String> {
    members.iter().for_each(|place| cluster.crash(*place, how));
    for place in members {
        cluster.bring_back(*place).await;
    }
    cluster.failures().pop().map_or(Ok(()), Err)?;
    let seen = Timeline::record(cluster, &[], 0, GRACE).await;
    seen.check(&[("all is clear after the restart", seen.last().is_clear())])
}

/// Only load makes a narrow link a problem.
fn write_bytes(sickness: Sickness) -> usize {
    if sickness == Sickness::Links(NARROW) { HEAVY_WRITE_BYTES } else { WRITE_BYTES }
}

/// Whether a symptom points at the cause. Heavy loss and congestion can look like each other.
fn fits(symptom: Symptom, sickness: Sickness) -> bool {
    match sickness {
        Sickness::Links(Flaw::BlackHole) | Sickness::LinkTo(_, Flaw::BlackHole) => symptom == Symptom::Stuck,
        Sickness::Links(NARROW) => matches!(symptom, Symptom::Late | Symptom::Stuck | Symptom::Behind),
        Sickness::Links(_) | Sickness::LinkTo(..) => matches!(symptom, Symptom::Late | Symptom::Stuck),
        Sickness::Starved => matches!(symptom, Symptom::Late | Symptom::Starved),
        Sickness::Clock { ahead_seconds: actual } => {
            matches!(symptom, Symptom::Clock { ahead_seconds } if ahead_seconds.abs_diff(actual) <= 2)
        }
    }
}

async fn member_is_bypassed(
    cluster: &Cluster,
    rng: &Rng,
    (victim, sickness): (Victim, Sickness),
) -> Result<(), String> {
    let sick = victim.of(cluster, rng)?;
    let healthy = all_but(cluster, sick);
    cluster.sicken(sick, sickness);
    let seen = Timeline::record(cluster, &healthy, write_bytes(sickness), NAMED_WITHIN).await;
    let is_culprit = |it: &Impairment| it.member == sick && it.peer.is_none() && fits(it.symptom, sickness);
    let named =
        seen.first_time(|now| healthy.iter().all(|at| matches!(&now.impairments[at][..], [it] if is_culprit(it))));
    let withdrew = seen.first_time(|now| now.withdrawn.contains_key(&sick));
    // One of its links may be blamed before the others are. Its own view is out of date, since reports reach it late.
    let is_fair = |now: &Opinions| {
        healthy.iter().flat_map(|at| &now.impairments[at]).all(|it| it.member == sick || it.peer == Some(sick))
    };
    seen.check(&[
        ("the healthy members serve", seen.is_served()),
        ("a healthy member leads", seen.last().leader.is_some_and(|leader| leader != sick)),
        ("leadership does not circle", seen.elections() <= ELECTIONS_MAX),
        ("every healthy member names the culprit", named.is_some()),
        ("nobody else is blamed", seen.since(GRACE + NEXT_READ).all(is_fair)),
        ("the culprit withdraws", withdrew.is_some()),
        ("nobody else withdraws", seen.since(GRACE + NEXT_READ).all(|now| now.withdrawn.keys().all(|it| *it == sick))),
    ])
    .map_err(|error| format!("member {sick} is sick; {error}"))?;
    eprintln!(
        "{victim:?}, {sickness:?}: named at {named:?}, withdrawn at {withdrew:?}, {} elections",
        seen.elections()
    );
    recovers(cluster, sick).await
}

async fn recovers(cluster: &Cluster, sick: Place) -> Result<(), String> {
    cluster.cure(sick);
    let seen = Timeline::record(cluster, &[sick], WRITE_BYTES, CLEAR_WITHIN).await;
    seen.check(&[
        ("all is clear after the cure", seen.last().is_clear()),
        ("the cured member serves", seen.is_served()),
    ])
}

#[test]
fn a_member_that_drops_large_packets_is_bypassed() {
    scenarios(3, &in_both_roles(&[Sickness::Links(Flaw::BlackHole)]), member_is_bypassed);
}

#[test]
fn a_member_that_loses_packets_is_bypassed() {
    let flaws = [Flaw::Lossy { percent: 10 }, LOSSY, FLAPPING];
    scenarios(3, &in_both_roles(&flaws.map(Sickness::Links)), member_is_bypassed);
}

#[test]
fn a_member_whose_links_are_too_narrow_for_the_load_is_bypassed() {
    scenarios(3, &in_both_roles(&[Sickness::Links(NARROW)]), member_is_bypassed);
}

#[test]
fn a_starved_member_is_bypassed() {
    scenarios(3, &in_both_roles(&[Sickness::Starved]), member_is_bypassed);
}

#[test]
fn a_member_with_a_wrong_clock_is_bypassed() {
    let cases = [(Leader, Sickness::HOURS_AHEAD), (Follower, Sickness::A_YEAR_AHEAD), (Leader, Sickness::IN_1970)];
    scenarios(3, &cases, member_is_bypassed);
}

#[test]
fn a_sick_leader_of_five_is_bypassed() {
    scenarios(5, &[Flaw::BlackHole, LOSSY].map(|flaw| (Leader, Sickness::Links(flaw))), member_is_bypassed);
}

/// The link is between the victim and a follower. Under a third member as leader, nobody needs it.
async fn link_is_bypassed(cluster: &Cluster, rng: &Rng, (victim, flaw): (Victim, Flaw)) -> Result<(), String> {
    let a = victim.of(cluster, rng)?;
    let b = all_but(cluster, leader(cluster)?).into_iter().find(|place| *place != a).ok_or("no other follower")?;
    let sickness = Sickness::LinkTo(b, flaw);
    cluster.sicken(a, sickness);
    let seen = Timeline::record(cluster, &cluster.places(), WRITE_BYTES, NAMED_WITHIN).await;
    let is_link = |it: &Impairment| [(a, Some(b)), (b, Some(a))].contains(&(it.member, it.peer));
    let names_it = |all: &Vec<Impairment>| matches!(&all[..], [it] if is_link(it) && fits(it.symptom, sickness));
    let named = seen.first_time(|now| now.impairments.values().all(names_it) && now.withdrawn.is_empty());
    // An end of the link may be behind until leadership has moved.
    let is_fair = |it: &Impairment| is_link(it) || it.symptom == Symptom::Behind && [a, b].contains(&it.member);
    seen.check(&[
        ("all members serve", seen.is_served()),
        ("neither end leads", seen.last().leader.is_some_and(|leader| ![a, b].contains(&leader))),
        ("leadership does not circle", seen.elections() <= ELECTIONS_MAX),
        ("every member names the link", named.is_some()),
        ("nothing else is blamed", seen.since(GRACE).flat_map(Opinions::blamed).all(is_fair)),
        ("nobody stays withdrawn", seen.last().withdrawn.is_empty()),
    ])
    .map_err(|error| format!("the link {a}-{b} is sick; {error}"))?;
    eprintln!("{victim:?}, {sickness:?}: named at {named:?}, {} elections", seen.elections());
    recovers(cluster, b).await
}

#[test]
fn a_sick_link_is_bypassed() {
    scenarios(3, &[(Leader, Flaw::BlackHole), (Leader, LOSSY), (Follower, Flaw::BlackHole)], link_is_bypassed);
}

#[test]
fn a_sick_link_among_five_is_bypassed() {
    scenarios(5, &[(Leader, Flaw::BlackHole)], link_is_bypassed);
}

#[test]
fn a_large_entry_crosses_a_narrow_link_once() {
    const BYTES: usize = 900_000;
    // It takes 3.6 s with the link to itself.
    scenarios(3, &[2000], async |cluster, rng, kbit_per_second| {
        let (writer, slow) = (member(cluster, leader(cluster)?), Follower.of(cluster, rng)?);
        cluster.sicken(slow, Sickness::Links(Flaw::Narrow { kbit_per_second }));
        let began = Instant::now();
        put(&writer, vec![0; BYTES]).await.map_err(|error| error.to_string())?;
        let sent = || cluster.places().into_iter().map(|from| cluster.net.carried_bytes(from, slow)).sum::<usize>();
        let traffic = || format!("{} bytes were sent in {:?}", sent(), began.elapsed());
        within(ms(40_000), ms(100), async || {
            let has_arrived = member(cluster, slow).status().revision == writer.status().revision;
            if has_arrived { Ok(()) } else { Err(format!("it has not arrived, though {}", traffic())) }
        })
        .await?;
        if (BYTES..BYTES * 3 / 2).contains(&sent()) {
            at_most("the transfer", began.elapsed(), ms(6000))
        } else {
            Err(traffic())
        }
    });
}

#[test]
fn a_lossy_member_serves_again_when_a_healthy_one_dies() {
    scenarios(3, &[Leader, Follower], async |cluster, rng, dying| {
        let lossy = Follower.of(cluster, rng)?;
        let healthy = all_but(cluster, lossy);
        cluster.sicken(lossy, Sickness::Links(LOSSY));
        let seen = Timeline::record(cluster, &healthy, WRITE_BYTES, ms(10_000)).await;
        seen.check(&[("the lossy member withdraws", seen.last().withdrawn.contains_key(&lossy))])?;

        // This is enough to keep the complaints up. With more, one retransmission too many could fail a request.
        cluster.sicken(lossy, Sickness::Links(Flaw::Lossy { percent: 5 }));
        let leader = leader(cluster)?;
        let dead = healthy.into_iter().find(|place| (*place == leader) == matches!(dying, Leader));
        cluster.crash(dead.ok_or("the lossy member leads")?, Crash::Power);
        let seen = Timeline::record(cluster, &[lossy], WRITE_BYTES, CLEAR_WITHIN).await;
        seen.check(&[
            ("the lossy member serves", seen.is_served()),
            ("neither survivor withdraws", seen.since(GRACE).all(|now| now.withdrawn.is_empty())),
        ])
    });
}

#[test]
fn a_restart_beside_a_stuck_follower_keeps_the_leader() {
    scenarios(3, &[Crash::Process], async |cluster, rng, crash| {
        let (stuck, before) = (Follower.of(cluster, rng)?, leader(cluster)?);
        let healthy = all_but(cluster, stuck).into_iter().find(|place| *place != before).ok_or("no third member")?;
        cluster.sicken(stuck, Sickness::Links(Flaw::BlackHole));
        cluster.crash(healthy, crash);
        sleep(CLEAR_WITHIN).await;
        cluster.bring_back(healthy).await;
        let seen = Timeline::record(cluster, &[], 0, GRACE * 2).await;
        seen.check(&[("the leader stays", seen.elections() == 0)])
    });
}

#[test]
fn a_second_sick_leader_is_replaced_too() {
    scenarios(3, &[[Flaw::BlackHole, Flaw::Distant { round_trip: ms(130) }]], async |cluster, _, flaws| {
        for flaw in flaws {
            let sick = leader(cluster)?;
            cluster.sicken(sick, Sickness::Links(flaw));
            let seen = Timeline::record(cluster, &all_but(cluster, sick), WRITE_BYTES, GRACE * 2).await;
            seen.check(&[("another member leads", seen.last().leader.is_some_and(|leader| leader != sick))])?;
            cluster.cure(sick);
        }
        Ok(())
    });
}

/// The second fault comes 4 s after the first, and either one follower has a client, or both have.
#[test]
fn writes_stop_only_briefly_under_two_sick_leaders_in_a_row() {
    // A link that still delivers now and then looks like load for longer.
    let crawling = Flaw::Narrow { kbit_per_second: 100 };
    let cases = [(Flaw::BlackHole, 1, 2000), (Flaw::BlackHole, 2, 2000), (NARROW, 2, 2000), (crawling, 2, 3000)];
    scenarios(3, &cases, async |cluster, _, (flaw, clients, limit)| {
        for turn in ["first", "second"] {
            let sick = leader(cluster)?;
            let sickness = Sickness::Links(flaw);
            cluster.sicken(sick, sickness);
            let healthy = all_but(cluster, sick);
            let seen = Timeline::record(cluster, &healthy[..clients], write_bytes(sickness), ms(4000)).await;
            let pause = seen.longest_pause();
            eprintln!("{flaw:?} with {clients} clients, the {turn} time: {pause:?}");
            seen.check(&[
                (&format!("the {turn} pause of {pause:?} is short"), pause <= ms(limit)),
                ("no follower stands with too short a log", seen.elections() <= 1),
            ])?;
            cluster.cure(sick);
        }
        Ok(())
    });
}

/// Single requests get through, so the followers have to add up their waits. A takeover by the verdict alone comes later.
#[test]
fn a_leader_that_loses_a_third_of_its_packets_is_replaced_within_two_seconds() {
    scenarios(3, &[LOSSY], async |cluster, _, flaw| {
        // The followers learn what a healthy leader delivers.
        Timeline::record(cluster, &cluster.places(), HEAVY_WRITE_BYTES, ms(2000)).await;
        let sick = leader(cluster)?;
        cluster.sicken(sick, Sickness::Links(flaw));
        let seen = Timeline::record(cluster, &all_but(cluster, sick), WRITE_BYTES, GRACE).await;
        let replaced = seen.first_time(|now| now.leader.is_some_and(|leader| leader != sick));
        eprintln!("replaced at {replaced:?}");
        seen.check(&[("another member leads soon", replaced.is_some_and(|at| at <= ms(2000)))])
    });
}

#[test]
fn a_follower_whose_writes_alone_have_stopped_withdraws_soon() {
    scenarios(3, &[Flaw::BlackHole], async |cluster, rng, flaw| {
        let follower = Follower.of(cluster, rng)?;
        cluster.sicken(leader(cluster)?, Sickness::LinkTo(follower, flaw));
        let seen = Timeline::record(cluster, &cluster.places(), WRITE_BYTES, GRACE).await;
        let withdrew = seen.first_time(|now| now.withdrawn.keys().eq([&follower]));
        seen.check(&[("it alone withdraws soon", withdrew.is_some_and(|at| at <= ms(1500)))])
    });
}

/// Under load, nobody is ever blamed or withdrawn.
async fn raises_no_alarm(cluster: &Cluster, bytes: usize, time: Duration, elections_max: u64) -> Result<(), String> {
    let seen = Timeline::record(cluster, &cluster.places(), bytes, time).await;
    seen.check(&[
        ("all members serve", seen.is_served()),
        ("all stays clear", seen.since(Duration::ZERO).all(Opinions::is_clear)),
        ("leadership does not circle", seen.elections() <= elections_max),
    ])
}

#[test]
fn links_that_are_equally_lossy_or_slow_raise_no_alarm() {
    let cases = [(Flaw::Lossy { percent: 2 }, 120), (Flaw::Distant { round_trip: ms(300) }, 45)];
    scenarios(3, &cases, async |cluster, _, (flaw, seconds)| {
        cluster.places().into_iter().for_each(|place| cluster.sicken(place, Sickness::Links(flaw)));
        raises_no_alarm(cluster, WRITE_BYTES, Duration::from_secs(seconds), ELECTIONS_MAX).await
    });
}

#[test]
fn links_that_are_equally_narrow_raise_no_alarm() {
    // The larger writes saturate the interface of whichever member leads.
    scenarios(3, &[WRITE_BYTES, 4 * WRITE_BYTES], async |cluster, _, bytes| {
        cluster.places().into_iter().for_each(|place| cluster.sicken(place, Sickness::Links(NARROW)));
        raises_no_alarm(cluster, bytes, NAMED_WITHIN * 2, ELECTIONS_MAX).await
    });
}

#[test]
fn members_that_are_equally_short_of_cpu_raise_no_alarm() {
    scenarios(3, &[150], async |cluster, rng, hold_ms_max| {
        for place in cluster.places() {
            let (cluster, rng) = (cluster.clone(), rng.fork());
            tokio::spawn(async move {
                loop {
                    cluster.pause(place, rng.millis(1..hold_ms_max)).await;
                    sleep(ms(20)).await;
                }
            });
        }
        raises_no_alarm(cluster, WRITE_BYTES, NAMED_WITHIN * 2, ELECTIONS_MAX).await
    });
}

#[test]
fn a_distant_member_raises_no_alarm() {
    scenarios(3, &[Leader, Follower], async |cluster, rng, victim| {
        let (distant, near) = (Follower.of(cluster, rng)?, leader(cluster)?);
        cluster.sicken(distant, Sickness::Links(Flaw::Distant { round_trip: ms(150) }));
        // It has been there since its start. A sudden delay would be congestion.
        restart(cluster, &[distant], Crash::Process).await?;
        if matches!(victim, Leader) {
            member(cluster, near).move_leader(distant).await.map_err(|error| error.to_string())?;
        }
        raises_no_alarm(cluster, WRITE_BYTES, NAMED_WITHIN, 0).await
    });
}

#[test]
fn one_restart_or_pause_raises_no_alarm() {
    let outages = [(Some(Crash::Process), ms(500)), (Some(Crash::Power), ms(6000)), (None, ms(1800)), (None, ms(6000))];
    scenarios(3, &in_both_roles(&outages), async |cluster, rng, (victim, (crash, time))| {
        let absent = victim.of(cluster, rng)?;
        let outage = async {
            let Some(how) = crash else { return cluster.pause(absent, time).await };
            cluster.crash(absent, how);
            sleep(time).await;
            cluster.bring_back(absent).await;
        };
        let others = all_but(cluster, absent);
        let (seen, ()) = tokio::join!(Timeline::record(cluster, &others, WRITE_BYTES, time + GRACE * 2), outage);
        // It is behind until its first read.
        let is_fair = |it: &Impairment| (it.member, it.symptom) == (absent, Symptom::Behind);
        seen.check(&[
            ("the others serve", seen.is_served()),
            ("nobody is blamed", seen.since(Duration::ZERO).flat_map(Opinions::blamed).all(is_fair)),
            ("all is clear soon after its return", seen.since(time + GRACE).all(Opinions::is_clear)),
            ("leadership does not circle", seen.elections() <= if matches!(victim, Leader) { 2 } else { 0 }),
        ])
    });
}

#[test]
fn clocks_withdraw_nobody_unless_a_quorum_agrees_against_one() {
    let all_differ = [Sickness::HOURS_AHEAD, Sickness::A_YEAR_AHEAD, Sickness::IN_1970];
    scenarios(3, &[all_differ, [Sickness::IN_1970; 3]], async |cluster, _, clocks| {
        cluster.places().into_iter().zip(clocks).for_each(|(place, clock)| cluster.sicken(place, clock));
        restart(cluster, &cluster.places(), Crash::Power).await?;
        let seen = Timeline::record(cluster, &cluster.places(), WRITE_BYTES, CLEAR_WITHIN).await;
        seen.check(&[
            ("all members serve", seen.is_served()),
            ("nobody withdraws", seen.since(Duration::ZERO).all(|now| now.withdrawn.is_empty())),
            ("the leader stays", seen.elections() == 0),
        ])
    });
}

#[test]
fn a_flipped_bit_in_every_log_is_repaired_before_all_restart() {
    // With one later write the damage is in the open segment, and with twenty in a closed one.
    scenarios(3, &[(1, Crash::Process), (20, Crash::Power)], async |cluster, _, (later_writes, crash)| {
        let (writer, places) = (member(cluster, leader(cluster)?), cluster.places());
        let marker = |place: &Place| format!("the entry that rots at member {place}").into_bytes();
        for value in places.iter().map(marker).chain(vec![vec![0; WRITE_BYTES]; later_writes]) {
            put(&writer, value).await.map_err(|error| error.to_string())?;
        }
        serves(cluster, GRACE).await?;
        assert!(places.iter().all(|place| cluster.disk(*place).rot_in_log(&marker(place))), "each log has its entry");
        let seen = Timeline::record(cluster, &places, 0, ms(40_000)).await;
        seen.check(&[("all members serve during the repair", seen.is_served())])?;

        let acknowledged = writer.read_index().await.map_err(|error| error.to_string())?;
        restart(cluster, &places, crash).await?;
        for store in running(cluster) {
            let found = store.read_index().await;
            if found != Ok(acknowledged) {
                return Err(format!("revision {acknowledged} was acknowledged, but a member finds {found:?}"));
            }
        }
        serves(cluster, GRACE).await
    });
}
