//! Records the lists that the node follows, and replays them while no master responds.

use std::sync::Arc;

use apimachinery::stored::StoredObject;
use bytes::Bytes;
use client::{Selection, Source, SourceEvent};
use futures_util::{StreamExt as _, stream};
use node_agent_network::lists::{Events, Lists};

use super::Checkpoint;

/// An entry that only a whole list sets. Without it, the file holds no more than some changes.
const WHOLE: &str = "whole";

fn file(plural: &str) -> String {
    format!("list-{plural}")
}

fn name(object: &StoredObject) -> String {
    format!("{}/{}", object.header().namespace, object.header().name)
}

struct Recorded<S> {
    source: S,
    checkpoint: Checkpoint,
}

impl<S: Source> Source for Recorded<S> {
    fn list_and_watch(&self, selection: Selection) -> Events {
        let plural = selection.resource.plural.clone();
        self.checkpoint.record(&plural, self.source.list_and_watch(selection))
    }
}

impl Checkpoint {
    /// `source`, with [`Lists::record`] applied.
    pub(crate) fn recording<S: Source>(&self, source: S) -> impl Source + use<S> {
        Recorded { source, checkpoint: self.clone() }
    }

    fn note(&self, file: &str, event: &SourceEvent) {
        match event {
            SourceEvent::Reset(all, _) => {
                let entries = all.iter().map(|object| (name(object), object.json().clone()));
                self.directory.replace(file, entries.chain([(WHOLE.to_owned(), Bytes::new())]));
            }
            SourceEvent::Applied(object) => self.directory.set(file, name(object), Some(object.json().clone())),
            SourceEvent::Deleted(object, _) => self.directory.set(file, name(object), None),
            SourceEvent::Bookmark(_) => {}
        }
    }

    /// All revisions are zero, so whoever needs a certain revision waits for a master.
    async fn recall(&self, file: String) -> Option<SourceEvent> {
        let mut entries = self.directory.read(file).await;
        entries.remove(WHOLE)?;
        let objects = entries.into_values().map(|json| StoredObject::from_json(json, 0, &[]).ok().map(Arc::new));
        Some(SourceEvent::Reset(objects.collect::<Option<_>>()?, 0))
    }
}

impl Lists for Checkpoint {
    fn record(&self, plural: &str, events: Events) -> Events {
        let (this, file) = (self.clone(), file(plural));
        let (recorder, recorded) = (self.clone(), file.clone());
        let mut live = events.inspect(move |event| recorder.note(&recorded, event));
        let begin = async move {
            let first = match this.contact.unless_lost(live.next()).await {
                Some(first) => first,
                None => this.recall(file).await,
            };
            stream::iter(first).chain(live)
        };
        stream::once(begin).flatten().boxed()
    }

    fn forget(&self, plural: &str) {
        self.directory.replace(&file(plural), []);
    }
}
