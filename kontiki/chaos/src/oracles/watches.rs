//! A watch delivers every change once and in order, including across resumptions.
//!
//! Ordered: revisions only increase. Unique: no change is delivered twice. Complete: every acknowledged write and every
//! final key up to the run's end mark was delivered at its revision, and all watches of one kind agree. Resumed: no watch
//! is stuck.

use std::collections::BTreeSet;

use kontiki_access::output::counted;

use super::{Evidence, some};
use crate::clients::watchers::{Event, Heard};

/// What is wrong with what watchers heard.
#[derive(Default)]
pub(crate) struct Wrongs {
    /// Changes that a watch was not told of.
    pub(crate) lost: Vec<String>,
    /// Changes that a watch was told of again.
    pub(crate) doubled: Vec<String>,
    /// Changes that came after later ones, and watches that could not go on.
    pub(crate) other: Vec<String>,
}

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    let wrongs = wrongs(evidence);
    let all = [wrongs.lost, wrongs.doubled, wrongs.other].concat();
    if !all.is_empty() {
        return Err(some(&all));
    }
    let events: usize = evidence.heard.iter().map(|heard| heard.events.len()).sum();
    Ok(format!(
        "{} told {}, resumed {}",
        counted(evidence.heard.len(), "watch"),
        counted(events, "event"),
        counted(evidence.resumed(), "time")
    ))
}

/// Everything that is wrong.
pub(crate) fn wrongs(evidence: &Evidence) -> Wrongs {
    let mut wrongs = Wrongs::default();
    // Everything that any watch told happened, so every watch of its kind had to tell it; so did all that was acknowledged.
    for api in ["etcd", "Kubernetes"] {
        let watches: Vec<&Heard> = evidence.heard.iter().filter(|heard| heard.name.starts_with(api)).collect();
        let mut happened: BTreeSet<Event> = watches.iter().flat_map(|heard| heard.events.iter().cloned()).collect();
        let mut acknowledged = BTreeSet::new();
        for writer in evidence.writers.iter().filter(|writer| writer.name.starts_with(api)) {
            happened.extend(writer.found.iter().map(|(key, at)| Event { key: key.clone(), revision: *at }));
            let writes = writer.history.acknowledged.iter();
            acknowledged
                .extend(writes.filter_map(|one| Some(Event { key: one.name.clone(), revision: one.revision? })));
        }
        happened.extend(acknowledged.iter().cloned());
        for heard in watches {
            one(heard, &happened, &acknowledged, &mut wrongs);
        }
    }
    wrongs
}

fn one(heard: &Heard, happened: &BTreeSet<Event>, acknowledged: &BTreeSet<Event>, wrongs: &mut Wrongs) {
    let name = &heard.name;
    let mut told = BTreeSet::new();
    let mut last = heard.after;
    for event in &heard.events {
        let Event { key, revision } = event;
        if !told.insert(event) {
            wrongs.doubled.push(format!("{name} told {key} at {revision} twice"));
        } else if *revision <= last {
            wrongs.other.push(format!("{name} told {key} at {revision} after {last}"));
        }
        last = last.max(*revision);
    }
    // A write that timed out during a cut may still arrive after the end mark, because TCP goes on retransmitting it.
    let is_in_time = |event: &&Event| event.revision <= heard.until.max(last) || acknowledged.contains(event);
    let due = happened.iter().filter(|event| event.revision > heard.after).filter(is_in_time);
    let lost = due.filter(|event| !told.contains(event));
    wrongs.lost.extend(lost.map(|event| format!("{name} never told {} at {}", event.key, event.revision)));
    wrongs.other.extend(heard.stuck.iter().map(|why| format!("{name} could not resume: {why}")));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::evidence::sample::evidence;

    #[test]
    fn a_lost_a_doubled_and_a_late_event_are_named() {
        let mut lost = evidence();
        let event = lost.heard[0].events.remove(40);
        assert!(check(&lost).unwrap_err().contains(&format!("never told {} at {}", event.key, event.revision)));
        assert_eq!(wrongs(&lost).lost.len(), 1);

        let mut doubled = evidence();
        let event = doubled.heard[1].events[40].clone();
        doubled.heard[1].events.insert(41, event);
        assert!(check(&doubled).unwrap_err().contains("twice"));

        let mut late = evidence();
        late.heard[0].events.swap(40, 41);
        assert!(check(&late).unwrap_err().contains("after"));
    }

    #[test]
    fn an_event_that_only_another_watch_told_is_lost_too() {
        let mut evidence = evidence();
        let mut other = evidence.heard[0].clone();
        other.name = "etcd watch 2".into();
        other.events.push(Event { key: "register-0".into(), revision: 900 });
        evidence.heard.push(other);
        assert!(check(&evidence).unwrap_err().contains("never told register-0 at 900"));
    }

    #[test]
    fn a_write_is_due_up_to_the_end_mark_and_not_after_it() {
        let mut evidence = evidence();
        let until = evidence.heard[0].until;
        evidence.writers[0].found.insert("register-1".into(), until + 1);
        assert_eq!(wrongs(&evidence).lost, [""; 0]);
        evidence.writers[0].found.insert("register-1".into(), until);
        assert_eq!(wrongs(&evidence).lost, [format!("etcd port never told register-1 at {until}")]);
    }

    #[test]
    fn a_write_after_the_end_mark_is_due_if_the_watch_told_a_later_one() {
        let mut evidence = evidence();
        let until = evidence.heard[0].until;
        evidence.writers[0].found.insert("register-1".into(), until + 1);
        evidence.heard[0].events.push(Event { key: "register-0".into(), revision: until + 2 });
        assert_eq!(wrongs(&evidence).lost, [format!("etcd port never told register-1 at {}", until + 1)]);
    }

    #[test]
    fn an_acknowledged_write_is_due_whatever_the_end_mark_says() {
        let mut evidence = evidence();
        evidence.heard[0].until = evidence.heard[0].events.pop().unwrap().revision - 1;
        assert_eq!(wrongs(&evidence).lost.len(), 1);
    }

    #[test]
    fn a_watch_that_could_not_go_on_is_named() {
        let mut evidence = evidence();
        evidence.heard[0].stuck = Some("compacted".into());
        assert!(check(&evidence).unwrap_err().contains("compacted"));
    }
}
