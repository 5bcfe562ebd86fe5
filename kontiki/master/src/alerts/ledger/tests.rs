//! The rules of the ledger, on a clock that counts seconds.

use std::ops::Range;

use super::*;

const FIXTURE: &str = include_str!("../../../../../testing/fixtures/format-41/alerts.json");

struct Run {
    ledger: Ledger,
    start: Instant,
}

fn problems(subjects: &[&str]) -> Problems {
    let mut found = Problems::default();
    for (at, subject) in subjects.iter().enumerate() {
        found.add(Topic::Node, (*subject).to_owned(), format!("symptom {at}"), "start it".to_owned());
    }
    found
}

impl Run {
    fn new() -> Self {
        Self { ledger: Ledger::default(), start: Instant::now() }
    }

    /// Checks every second, with the same result.
    fn observe(&mut self, scope: Scope, seconds: Range<u32>, found: &Problems) {
        for second in seconds {
            let now = self.start + Duration::from_secs(second.into());
            self.ledger.observe(scope, found, now, Timestamp::from_second(second.into()).unwrap());
        }
    }

    /// The same, and the messages that a working receiver then gets.
    fn messages(&mut self, scope: Scope, seconds: Range<u32>, found: &Problems) -> Vec<String> {
        self.observe(scope, seconds, found);
        let unposted = self.ledger.unposted();
        unposted.iter().for_each(|alert| self.ledger.note_posted(alert));
        let describe = |alert: &Alert| match alert.ends_at {
            None => format!("{} since {}: {}", alert.subject, alert.starts_at.as_second(), alert.summary),
            Some(end) => format!("{} until {}", alert.subject, end.as_second()),
        };
        unposted.iter().map(describe).collect()
    }

    fn machines(&mut self, seconds: Range<u32>, subjects: &[&str]) -> Vec<String> {
        self.messages(Scope::Machines, seconds, &problems(subjects))
    }
}

#[test]
fn disturbances_of_seconds_send_nothing_however_often_they_recur() {
    let mut run = Run::new();
    for start in (0..200).step_by(20) {
        assert!(run.machines(start..start + 15, &["machine/m1"]).is_empty());
        assert!(run.machines(start + 15..start + 20, &[]).is_empty());
    }
    assert!(run.ledger.is_empty());
}

#[test]
fn a_machine_gets_one_message_for_its_master_and_its_node_and_one_for_its_return() {
    let mut run = Run::new();
    assert!(run.machines(0..12, &["machine/m1"]).is_empty());
    assert_eq!(run.machines(12..60, &["machine/m1", "machine/m1"]), ["machine/m1 since 0: symptom 0; symptom 1"]);

    // It returns for a moment, and then its master returns before its node.
    assert!(run.machines(60..70, &[]).is_empty());
    assert!(run.machines(70..100, &["machine/m1"]).is_empty());
    assert_eq!(run.machines(100..200, &[]), ["machine/m1 until 100"]);
    assert!(run.ledger.is_empty());
}

#[test]
fn a_consequence_begins_no_alert_and_ends_none() {
    let mut run = Run::new();
    assert_eq!(run.messages(Scope::Everything, 0..200, &problems(&["pod/a"])).len(), 1);

    let mut on_lost_node = problems(&["pod/a", "pod/b"]);
    on_lost_node.items.iter_mut().for_each(|problem| problem.is_consequence = true);
    assert!(run.messages(Scope::Everything, 200..600, &on_lost_node).is_empty());
}

#[test]
fn only_a_complete_check_of_its_own_scope_ends_an_alert() {
    let mut run = Run::new();
    assert_eq!(run.messages(Scope::Everything, 0..200, &problems(&["machine/w1", "pod/a"])).len(), 2);
    assert!(run.machines(200..300, &["machine/w1"]).is_empty());

    let incomplete = Problems { unchecked: vec!["nodes: timed out".to_owned()], ..Problems::default() };
    assert!(run.messages(Scope::Machines, 300..400, &incomplete).is_empty());
    assert_eq!(run.machines(400..500, &[]), ["machine/w1 until 400"]);
    assert_eq!(run.messages(Scope::Everything, 500..700, &problems(&[])), ["pod/a until 500"]);
}

#[test]
fn a_problem_that_ends_while_the_receiver_fails_is_still_posted() {
    let mut run = Run::new();
    run.observe(Scope::Machines, 0..30, &problems(&["machine/w1"]));
    let in_flight = run.ledger.unposted().remove(0);
    run.observe(Scope::Machines, 30..60, &problems(&[]));

    run.ledger.note_posted(&in_flight);
    assert_eq!(run.machines(60..61, &[]), ["machine/w1 until 30"]);
}

#[test]
fn a_discarded_beginning_gets_no_end_but_a_posted_one_does() {
    let mut run = Run::new();
    assert_eq!(run.machines(0..30, &["posted"]).len(), 1);
    run.observe(Scope::Machines, 30..60, &problems(&["posted", "unposted"]));

    run.ledger.discard_unposted_beginnings();
    assert_eq!(run.machines(60..90, &[]), ["posted until 60"]);
}

#[test]
fn a_flood_of_problems_stays_bounded_while_nothing_is_delivered() {
    let mut run = Run::new();
    for round in 0..5 {
        let subjects = Vec::from_iter((0..200).map(|number| format!("machine/{round}-{number}")));
        let mut found = problems(&Vec::from_iter(subjects.iter().map(String::as_str)));
        found.items[0].message = "\x1b".repeat(5000);
        run.observe(Scope::Machines, round * 25..round * 25 + 25, &found);
    }

    let unposted = run.ledger.unposted();
    assert_eq!(unposted.len(), ALERTS_MAX + 1);
    assert!(unposted[0].summary.ends_with("and 147 more, which `kontiki why` lists"), "{}", unposted[0].summary);
    assert!(unposted.iter().all(|alert| alert.summary.len() <= CHARACTERS_MAX && !alert.summary.contains('\x1b')));
}

#[test]
fn a_stored_ledger_is_neither_repeated_nor_forgotten() {
    let mut run = Run { ledger: Ledger::decode(FIXTURE.as_bytes()).unwrap(), start: Instant::now() };
    let json = |bytes: &[u8]| serde_json::from_slice::<serde_json::Value>(bytes).unwrap();
    assert_eq!(json(&run.ledger.encode()), json(FIXTURE.as_bytes()));

    assert_eq!(run.machines(100..200, &["machine/m1"]), ["pod/web in namespace shop until 60"]);
    assert_eq!(run.machines(200..300, &[]), ["machine/m1 until 200"]);
    assert!(Ledger::decode(FIXTURE.replace("41", "42").as_bytes()).is_err());
}
