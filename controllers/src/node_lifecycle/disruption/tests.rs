//! Clusters as strings, with one letter for each node and a space between zones.

use super::*;
use crate::framework::plan::Action;
use crate::node_health::{NOT_READY, UNREACHABLE};
use crate::testing::NOW;

const GRACE: Duration = Duration::from_secs(10);

/// `r` ready; `l` ready, but late with its lease; `b` ready again for 2 s; `x` ready and excluded; `u` unreachable; `n` not ready;
/// `E` and `O` unreachable, with the NoExecute taint for 4 s and for 40 s; `F` with that taint from an hour ahead.
/// `a` and `A` ready again for one and for six minutes; `j` joined a minute ago; `m` and `M` missing since the masters started,
/// one and six minutes ago.
fn node(name: usize, zone: usize, letter: char) -> Observed {
    let (ready, key) = match letter {
        'r' | 'l' | 'b' | 'x' | 'a' | 'A' | 'j' => ("True", None),
        'n' => ("False", Some(NOT_READY)),
        _ => ("Unknown", Some(UNREACHABLE)),
    };
    let at = |time: &str| format!("2026-01-01T{time}Z");
    let mut taints = Vec::from_iter(key.map(|key| json!({"key": key, "effect": "NoSchedule"})));
    let evicting = [('E', "00:09:56"), ('O', "00:09:20"), ('F', "01:10:00")].into_iter().find(|(of, _)| *of == letter);
    taints.extend(evicting.map(|(_, time)| json!({"key": key, "effect": "NoExecute", "timeAdded": at(time)})));
    let mut labels = json!({"topology.kubernetes.io/zone": format!("zone-{zone}")});
    if letter == 'x' {
        labels[EXCLUDED] = "".into();
    }
    let since = at(match letter {
        'b' => "00:09:58",
        'a' | 'j' | 'm' => "00:09:00",
        'A' | 'M' => "00:04:00",
        _ => "00:00:00",
    });
    let created = (letter == 'j').then_some(&since);
    let reason = matches!(letter, 'm' | 'M').then_some(NOT_BACK);
    let node = json!({
        "metadata": {"name": name.to_string(), "labels": labels, "creationTimestamp": created}, "spec": {"taints": taints},
        "status": {"conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": since, "reason": reason}]},
    });
    let silent_for = Duration::from_secs(if letter == 'l' { 7 } else { 1 });
    Observed { node: serde_json::from_value(node).unwrap(), silent_for }
}

/// `+N` and `-N`: the node at position N gains or loses its NoExecute taint.
fn decide_after(watching_for: Duration, cluster: &str) -> String {
    decide_with(GRACE, watching_for, cluster)
}

fn decide_with(grace: Duration, watching_for: Duration, cluster: &str) -> String {
    let letters = cluster.split(' ').enumerate().flat_map(|(zone, nodes)| nodes.chars().map(move |node| (zone, node)));
    let nodes: Vec<_> = letters.enumerate().map(|(name, (zone, letter))| node(name, zone, letter)).collect();
    let plan = reconcile(&View { nodes: &nodes, watching_for, grace, passed_over: 0, now: NOW.parse().unwrap() });
    let requests = plan.requests().map(|request| {
        let Action::Patch { key, patch, .. } = &request.action else { panic!("{}", request.action) };
        assert!(patch.to_string().contains("NoSchedule"), "{patch}");
        format!("{}{}", if patch.to_string().contains("NoExecute") { '+' } else { '-' }, key.name)
    });
    requests.chain(plan.wake_after.map(|after| format!("wait {after:?}"))).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn check(table: &[(&str, &str)]) {
    for (cluster, expected) in table {
        assert_eq!(decide_after(Duration::from_secs(3600), cluster), *expected, "{cluster}");
    }
}

#[test]
fn one_node_of_a_zone_is_tainted_in_ten_seconds() {
    check(&[("rr", ""), ("ru", "+1"), ("rn", "+1"), ("ruu", "+1"), ("rEu", "wait 6s"), ("rOu", "+2"), ("rFu", "+2")]);
    check(&[("ruu ruu", "+1 +4"), ("rEu ruu", "+4 wait 6s")]);
}

#[test]
fn a_full_disruption_evicts_nothing() {
    check(&[("u", ""), ("un", ""), ("uu uu", ""), ("EOu", "-0 -1"), ("xO", "-1")]);
}

#[test]
fn a_zone_that_is_lost_beside_a_healthy_one_is_evicted_at_the_normal_rate() {
    check(&[("r uuuu", "+1"), ("r Euuu", "wait 6s")]);
}

#[test]
fn a_partial_disruption_stops_a_small_zone_and_slows_a_large_one() {
    let zone = |ready: usize, first: &str, lost: usize| format!("{first}{}{}", "u".repeat(lost - 1), "r".repeat(ready));
    check(&[("ruuu", "wait 5s"), ("rruuu", "wait 5s"), ("rrruuu", "+3"), ("rOuu", "wait 5s")]);
    check(&[(&zone(9, "u", 11), "wait 5s"), (&zone(10, "u", 12), "+0"), (&zone(20, "u", 30), "wait 5s")]);
    check(&[(&zone(20, "u", 31), "+0"), (&zone(20, "O", 31), "wait 60s"), (&zone(40, "O", 31), "+1")]);
}

#[test]
fn nodes_that_fall_silent_together_are_judged_together() {
    check(&[("ul", "wait 5s"), ("rrull", "wait 5s"), ("rul", "+1")]);
}

#[test]
fn a_new_leader_and_the_end_of_a_full_disruption_give_a_fresh_grace_period() {
    assert_eq!(decide_after(Duration::from_secs(9), "ru"), "wait 5s");
    assert_eq!(decide_after(GRACE, "ru"), "+1");
    check(&[("bu", "wait 5s"), ("rbu", "+2")]);
}

#[test]
fn after_an_outage_of_the_site_nodes_get_time_to_boot_while_at_most_half_are_back() {
    check(&[("rmm", "wait 5s"), ("r m m", "wait 5s"), ("rm", "wait 5s"), ("rMM", "+1"), ("rrm", "+2")]);
    check(&[("auu", "wait 5s"), ("ann", "wait 5s"), ("aMM", "wait 5s"), ("Auu", "+1"), ("aau", "+2")]);
    check(&[("ju", "+1"), ("rauu", "+2"), ("rmu", "+2 wait 5s")]);
}

#[test]
fn a_longer_grace_period_does_not_extend_the_time_to_boot() {
    let decide = |cluster| decide_with(Duration::from_secs(50), Duration::from_secs(3600), cluster);
    assert_eq!(decide("rMM"), "+1");
    assert!(decide("rmm").starts_with("wait"));
}
