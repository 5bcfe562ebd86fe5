//! Groups identical watches, so that their events are filtered and encoded once.
//!
//! A group has no task and no queue. The first of its watches that comes to a revision leaves what it found for the others. One
//! that is behind finds nothing left for it and reads on by itself, so it costs the others nothing.

use std::{
    collections::BTreeMap,
    iter,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use proto::{
    etcdserverpb::{ResponseHeader, WatchResponse},
    mvccpb,
};

use super::{Step, WatchBatch, WatchRange, WatchStream};
use crate::{command::REQUEST_BYTES_MAX, error::Error};

/// Events of whole revisions, ready for the wire.
#[derive(Debug, Clone)]
pub(crate) struct EncodedBatch {
    /// Every event up to this revision has been delivered with this batch.
    revision: i64,
    events: usize,
    /// Each a [`WatchResponse`] but for the number of the watch; more than one only as fragments.
    pub(crate) answers: Arc<[Bytes]>,
}

/// How a watch wants its events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Form {
    /// With what the keys were before.
    pub(crate) previous: bool,
    /// In parts that the client joins, each as large as a request may be, or a single event.
    pub(crate) fragments: bool,
}

impl Form {
    fn encode(self, batch: &WatchBatch, header: ResponseHeader) -> EncodedBatch {
        let header = Some(ResponseHeader { revision: batch.revision, ..header });
        let mut rest = batch.events.iter().map(|event| event.to_proto(self.previous)).peekable();
        let answers = iter::from_fn(|| {
            let first = rest.next()?;
            let mut bytes = first.encoded_len();
            let mut fits = |event: &mvccpb::Event| {
                bytes += event.encoded_len();
                !self.fragments || bytes <= REQUEST_BYTES_MAX
            };
            let events = iter::once(first).chain(iter::from_fn(|| rest.next_if(&mut fits))).collect();
            let answer = WatchResponse { header, events, fragment: rest.peek().is_some(), ..WatchResponse::default() };
            Some(answer.encode_to_vec().into())
        });
        EncodedBatch { revision: batch.revision, events: batch.events.len(), answers: answers.collect() }
    }
}

/// All that decides what a watch is told of a revision.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Topic {
    key: Bytes,
    range_end: Bytes,
    no_put: bool,
    no_delete: bool,
    form: Form,
}

/// The groups of a member. Clones are the same ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Groups(Arc<Mutex<BTreeMap<Topic, Weak<Group>>>>);

impl Groups {
    /// The group of a watch. Each cursor holds it once.
    pub(crate) fn join(&self, range: &WatchRange, form: Form) -> Arc<Group> {
        let WatchRange { key, range_end, no_put, no_delete, .. } = range.clone();
        let topic = Topic { key, range_end, no_put, no_delete, form };
        let mut groups = self.0.lock();
        groups.get(&topic).and_then(Weak::upgrade).unwrap_or_else(|| {
            let group = Arc::new(Group { groups: self.clone(), topic: topic.clone(), newest: Mutex::default() });
            groups.insert(topic, Arc::downgrade(&group));
            group
        })
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Group {
    groups: Groups,
    topic: Topic,
    newest: Mutex<Option<Left>>,
}

/// What one watch has left for the others.
#[derive(Debug)]
struct Left {
    /// The revision that it began to look at.
    from: i64,
    batch: EncodedBatch,
    /// So many have not taken it yet. The last one frees it: a group may be quiet for long.
    others: usize,
}

impl Group {
    /// [`WatchStream::step`] of one of the group's watches.
    pub(crate) fn step(
        self: &Arc<Self>,
        watch: &mut WatchStream,
        header: ResponseHeader,
    ) -> Result<Step<EncodedBatch>, Error> {
        let from = watch.begin_look();
        if let Some(batch) = self.take(from) {
            watch.pass(batch.revision, batch.events);
            return Ok(Step::Events(batch));
        }
        let found = match watch.look()? {
            Step::Events(found) => found,
            Step::Behind => return Ok(Step::Behind),
            Step::Idle => return Ok(Step::Idle),
        };
        let batch = self.topic.form.encode(&found, header);
        let (mut newest, others) = (self.newest.lock(), Arc::strong_count(self) - 1);
        if newest.as_ref().is_none_or(|left| left.batch.revision < batch.revision) {
            *newest = (others > 0).then(|| Left { from, batch: batch.clone(), others });
        }
        Ok(Step::Events(batch))
    }

    fn take(&self, from: i64) -> Option<EncodedBatch> {
        let mut newest = self.newest.lock();
        let left = newest.as_mut().filter(|left| left.from == from)?;
        left.others -= 1;
        if left.others > 0 { Some(left.batch.clone()) } else { newest.take().map(|left| left.batch) }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let mut groups = self.groups.0.lock();
        // A new group may have taken the topic meanwhile.
        if groups.get(&self.topic).is_some_and(|group| group.strong_count() == 0) {
            groups.remove(&self.topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::{
        etcdserverpb::PutRequest,
        raftpb::{Command, command::Body},
    };

    use super::*;
    use crate::state_machine::StateMachine;

    type Member = (Arc<Group>, WatchStream);

    fn member(state: &StateMachine, groups: &Groups, previous: bool) -> Member {
        let range = WatchRange { key: "a".into(), ..WatchRange::default() };
        (groups.join(&range, Form { previous, fragments: false }), state.watch(range))
    }

    fn put(state: &StateMachine, key: &'static str) -> i64 {
        let body = Some(Body::Put(PutRequest { key: key.into(), ..PutRequest::default() }));
        state.apply(1, state.view().revision().cast_unsigned(), &Command { body, ..Command::default() }).unwrap();
        state.view().revision()
    }

    fn step((group, watch): &mut Member) -> Arc<[Bytes]> {
        if let Step::Events(batch) = group.step(watch, ResponseHeader::default()).unwrap() {
            batch.answers
        } else {
            Arc::default()
        }
    }

    fn revisions(answers: &[Bytes]) -> Vec<i64> {
        let events = answers.iter().flat_map(|answer| WatchResponse::decode(&**answer).unwrap().events);
        events.map(|event| event.kv.unwrap().mod_revision).collect()
    }

    #[test]
    fn a_group_shares_its_bytes_and_keeps_nothing_afterwards() {
        let (state, groups) = (StateMachine::new(), Groups::default());
        let mut members = [false, false, true].map(|previous| member(&state, &groups, previous));
        let written = [put(&state, "a"), put(&state, "a")];
        let [one, other, with_previous] = members.each_mut().map(step);
        assert_eq!(revisions(&one), written);
        assert!(Arc::ptr_eq(&one, &other) && one != with_previous);
        assert_eq!((Arc::strong_count(&one), Arc::strong_count(&with_previous)), (2, 1));
        drop(members);
        assert!(groups.0.lock().is_empty());
    }

    proptest! {
        #[test]
        fn each_watch_hears_all_once_in_whatever_order_they_look(turns in prop::collection::vec(0..5_usize, 0..60)) {
            let (state, groups) = (StateMachine::new(), Groups::default());
            let mut members = [(); 3].map(|()| (member(&state, &groups, false), Vec::new()));
            let mut written = Vec::new();
            for turn in turns {
                match turn {
                    3 => written.push(put(&state, "a")),
                    4 => drop(put(&state, "b")),
                    _ => {
                        let (member, heard) = &mut members[turn];
                        heard.extend(revisions(&step(member)));
                        let reached = if member.1.is_behind() { member.1.reached() } else { i64::MAX };
                        prop_assert_eq!(&heard[..], &written[..written.partition_point(|at| *at <= reached)]);
                    }
                }
            }
        }
    }
}
