//! Encodes watch events, once for all watchers that use the same encoding.

use std::sync::{Arc, OnceLock};

use api::status::Status;
use apimachinery::{Object, stored::StoredObject};
use bytes::{Buf, Bytes};
use parking_lot::Mutex;

use super::hub::Event;
use crate::{
    error::Result,
    registry::{
        resource::Resource,
        storage::read::{Narrowed, Selection},
    },
    request::negotiation::{Encoding, MediaType, Target},
    response::encode::{self, Include, Show},
};

/// The `type` of a watch event, which depends on the selection of the watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchEventType {
    Added,
    Modified,
    Deleted,
}

impl WatchEventType {
    fn name(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

type Form = (WatchEventType, Encoding, Show);

/// What was already made of an event.
#[derive(Default)]
pub(crate) struct Cached {
    /// There are few forms in use at a time.
    frames: Mutex<Vec<(Form, Bytes)>>,
    /// The event after a conversion webhook.
    pub(crate) converted: OnceLock<Arc<Event>>,
    /// Whether the change is hidden from watchers whose selection is narrowed.
    is_hidden: OnceLock<bool>,
    /// The frame for those watchers.
    narrowed: OnceLock<Bytes>,
}

/// What the event means to somebody who watches `selection` in `namespace`; `None` when nothing.
pub(crate) fn event_type(event: &Event, namespace: &str, selection: &Selection) -> Option<WatchEventType> {
    let wanted = |object: &Option<Arc<StoredObject>>| {
        object.as_ref().is_some_and(|object| {
            (namespace.is_empty() || &*object.header().namespace == namespace) && selection.matches(object)
        })
    };
    match (wanted(&event.previous), wanted(&event.object)) {
        (false, true) => Some(WatchEventType::Added),
        (true, true) => (!is_hidden(event, selection)).then_some(WatchEventType::Modified),
        // An object that left the selection is shown as it was, at the revision at which it left.
        (true, false) => Some(WatchEventType::Deleted),
        (false, false) => None,
    }
}

fn is_hidden(event: &Event, selection: &Selection) -> bool {
    let (Some(narrowed), Some(old), Some(new)) = (&selection.narrowed, &event.previous, &event.object) else {
        return false;
    };
    // Stored objects have no resource version, which would always differ.
    let shown = |object: &StoredObject| (narrowed.narrow)(object.json(), &narrowed.own).ok();
    let look_alike = || shown(old).zip(shown(new)).is_some_and(|(old, new)| old == new);
    new.header().name != narrowed.own && *event.cached.is_hidden.get_or_init(look_alike)
}

/// The frame of an event for a watcher whose selection is narrowed. It is made once for all who do not see the object whole.
pub(crate) fn narrowed_event(event: &Event, event_type: WatchEventType, narrowed: &Narrowed) -> Result<Bytes> {
    let Some(object) = event.object.as_ref().or(event.previous.as_ref()) else { return Ok(Bytes::new()) };
    let make = || narrowed_frame(event_type, object, event.revision, narrowed);
    if object.header().name == narrowed.own {
        return make();
    }
    if let Some(frame) = event.cached.narrowed.get() {
        return Ok(frame.clone());
    }

    let made = make()?;
    Ok(event.cached.narrowed.get_or_init(|| made).clone())
}

/// The frame of an object's visible part at a revision. It is always JSON.
pub(crate) fn narrowed_frame(
    event_type: WatchEventType,
    object: &StoredObject,
    revision: i64,
    narrowed: &Narrowed,
) -> Result<Bytes> {
    let mut whole = Vec::new();
    object.write_json_at(&mut whole, revision);
    let shown = (narrowed.narrow)(&whole, &narrowed.own).map_err(Status::internal)?;
    Ok(wrap(event_type.name(), shown.as_bytes(), Encoding::JSON))
}

/// The frame of an event, made at most once for each form.
pub(crate) fn event(
    event: &Event,
    event_type: WatchEventType,
    resource: &Resource,
    encoding: Encoding,
    show: Show,
) -> Result<Bytes> {
    let form = (event_type, encoding, show);
    if let Some((_, frame)) = event.cached.frames.lock().iter().find(|(known, _)| *known == form) {
        return Ok(frame.clone());
    }
    let object = match event_type {
        WatchEventType::Deleted => event.previous.as_ref(),
        WatchEventType::Added | WatchEventType::Modified => event.object.as_ref(),
    };
    let Some(object) = object else { return Ok(Bytes::new()) };
    let made = frame(event_type, object, event.revision, resource, encoding, show)?;
    event.cached.frames.lock().push((form, made.clone()));
    Ok(made)
}

/// The frame of an object at a revision.
pub(crate) fn frame(
    event_type: WatchEventType,
    object: &StoredObject,
    revision: i64,
    resource: &Resource,
    encoding: Encoding,
    show: Show,
) -> Result<Bytes> {
    if resource.kind.served_as_stored() && encoding.target == Target::Object && encoding.media != MediaType::Protobuf {
        let mut out = begin(event_type.name(), object.json().len());
        object.write_json_at(&mut out, revision);
        out.extend_from_slice(b"}\n");
        return Ok(out.into());
    }
    let body = encode::one(resource, object, revision, encoding, show)?;
    Ok(wrap(event_type.name(), &body, encoding))
}

/// A bookmark: every event up to `revision` has been told.
pub(crate) fn bookmark(
    resource: &Resource,
    revision: i64,
    initial_end: bool,
    encoding: Encoding,
    mut show: Show,
) -> Bytes {
    let kind = resource.kind;
    let mut object = Object::new(&kind.api_version(), kind.kind, kind.ty);
    object.set_resource_version(revision);
    if initial_end {
        object.set_annotation("k8s.io/initial-events-end", "true");
        // In a table the annotation is in the row's object, so that is never left out.
        if show.include == Include::None {
            show.include = Include::Metadata;
        }
    }
    let body = encode::object_as(resource, object, encoding, show);
    wrap("BOOKMARK", &body, encoding)
}

/// The failure that ends a watch.
pub(crate) fn error(status: &Status, encoding: Encoding) -> Bytes {
    let json = status.to_json();
    if encoding.media != MediaType::Protobuf {
        return wrap("ERROR", &json, encoding);
    }
    wrap("ERROR", &encode::status_protobuf(&json), encoding)
}

/// The events of a piece of a watch, each by itself.
pub(crate) fn apart(mut piece: Bytes, media: MediaType) -> Vec<Bytes> {
    let mut events = Vec::new();
    while !piece.is_empty() {
        let length = match media {
            MediaType::Protobuf => piece.try_get_u32().map_or(usize::MAX, |length| length as usize),
            MediaType::Json | MediaType::Yaml => {
                piece.iter().position(|byte| *byte == b'\n').map_or(usize::MAX, |end| end + 1)
            }
        };
        events.push(piece.split_to(length.min(piece.len())));
    }
    events
}

fn begin(name: &str, room: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(room + 96);
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    out
}

fn wrap(name: &str, body: &[u8], encoding: Encoding) -> Bytes {
    if encoding.media == MediaType::Protobuf {
        return apimachinery::codec::protobuf::watch_frame(name, body).into();
    }
    let mut out = begin(name, body.len());
    out.extend_from_slice(body);
    out.extend_from_slice(b"}\n");
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_one_piece_are_told_apart() {
        let protobuf = Encoding { media: MediaType::Protobuf, ..Encoding::JSON };
        for (encoding, alone) in [(Encoding::JSON, 0), (protobuf, 4)] {
            let frames = ["one", "two\t"].map(|text| wrap(text, format!("\"{text}\"").as_bytes(), encoding));
            let events = apart(frames.concat().into(), encoding.media);
            assert_eq!(events, frames.map(|frame| frame.slice(alone..)), "{encoding:?}");
        }
    }
}
