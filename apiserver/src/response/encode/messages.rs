//! Transcodes stored JSON to protobuf.
//!
//! A protobuf list starts with its length, so all items are encoded first. They are buffered up to a budget shared by
//! all lists, and the rest is encoded again while sending. That bounds the memory of any number of lists.

use std::{ops::Range, sync::Arc};

use api::status::Status;
use apimachinery::{
    Struct,
    codec::protobuf,
    schema::Type,
    view::{
        View as _,
        meta::v1::{ListMeta, PartialObjectMetadata},
    },
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt as _};
use tokio::sync::Semaphore;

use super::{PIECE, list::Element, stream};
use crate::{
    error::Result,
    registry::{resource::Resource, storage::read::About},
    request::negotiation::Target,
};

/// How many KiB are kept of all lists together.
const KEPT: usize = 64 * 1024;
static ROOM: Semaphore = Semaphore::const_new(KEPT);
/// Pieces of one list that are made at once. Whoever waits for a long list has nothing of it before all of it is made.
const TOGETHER: usize = 4;
/// Pieces of all long lists that wait for a request thread at once. Other requests wait behind no more than these.
static MAKING: Semaphore = Semaphore::const_new(2 * TOGETHER);

/// What an object is sent as.
struct Form {
    ty: Type,
    api_version: String,
    kind: String,
    list_kind: String,
}

impl Form {
    fn new(resource: &Resource, target: Target) -> Self {
        let kind = resource.kind;
        if target == Target::Object {
            let (api_version, list_kind) = (kind.api_version(), kind.list_kind());
            return Self { ty: kind.ty, api_version, kind: kind.kind.to_owned(), list_kind };
        }
        Self {
            ty: PartialObjectMetadata::TYPE,
            api_version: "meta.k8s.io/v1".to_owned(),
            kind: "PartialObjectMetadata".to_owned(),
            list_kind: "PartialObjectMetadataList".to_owned(),
        }
    }
}

/// An object from its JSON.
pub(super) fn object(resource: &Resource, json: &[u8], target: Target) -> Result<Vec<u8>> {
    let form = Form::new(resource, target);
    let message = protobuf::message(form.ty, json).map_err(Status::internal)?;
    Ok(protobuf::wrap(&form.api_version, &form.kind, &message))
}

/// A list of these elements; the second value says whether it is compressed.
pub(super) async fn list<T: Element + Send + Sync + 'static>(
    resource: &Resource,
    about: &About,
    elements: Vec<T>,
    target: Target,
    gzip: bool,
) -> Result<(Body, bool)> {
    let form = Form::new(resource, target);
    let items = Arc::new(Items::new(form.ty, elements));
    let count = items.pieces.len();
    let make = |number| {
        let items = items.clone();
        tokio::spawn(FutureExt::boxed(async move {
            if count == 1 {
                return items.piece(number);
            }
            let _turn = MAKING.acquire().await;
            tokio::task::yield_now().await;
            items.piece(number)
        }))
    };
    let mut made = futures_util::stream::iter(0..count).map(make).buffered(TOGETHER);
    let (mut size, mut kept, mut number) = (0, Vec::new(), 0);
    while let Some(piece) = made.next().await {
        let piece = piece.map_err(Status::internal)??;
        size += piece.len();
        if kept.len() == number
            && let Ok(room) = ROOM.try_acquire_many(u32::try_from(piece.len().div_ceil(1024)).unwrap_or(u32::MAX))
        {
            kept.push((piece, room));
        }
        number += 1;
    }
    drop(made);
    let (head, tail) = protobuf::list_around(&form.api_version, &form.list_kind, &metadata(about), size);
    // What could be made once can be made again.
    let others = (kept.len()..count).map_while(move |number| items.piece(number).ok());
    let kept = kept.into_iter().map(|(piece, _)| piece);
    let pieces =
        std::iter::once(head.into()).chain(kept).chain(others).chain(std::iter::once(Bytes::from_static(tail)));
    Ok(if size < PIECE { (Body::from(pieces.collect::<Vec<_>>().concat()), false) } else { stream(pieces, gzip) })
}

fn metadata(about: &About) -> Struct {
    let mut metadata = Struct::new(ListMeta::TYPE);
    let mut editor = ListMeta::edit(&mut metadata);
    editor.resource_version().set(about.revision.to_string());
    if !about.next.is_empty() {
        editor.continue_().set(about.next.as_str());
    }
    if let Some(remaining) = about.remaining {
        editor.remaining_item_count().set(i64::try_from(remaining).unwrap_or(i64::MAX));
    }
    metadata
}

/// The items of a list, and in which pieces they are made.
struct Items<T> {
    ty: Type,
    elements: Vec<T>,
    pieces: Vec<Range<usize>>,
}

impl<T: Element> Items<T> {
    fn new(ty: Type, elements: Vec<T>) -> Self {
        let (mut pieces, mut begin, mut size) = (Vec::new(), 0, 0);
        for (at, element) in elements.iter().enumerate() {
            size += element.len();
            if size >= PIECE || at + 1 == elements.len() {
                pieces.push(begin..at + 1);
                (begin, size) = (at + 1, 0);
            }
        }
        Self { ty, elements, pieces }
    }

    fn piece(&self, number: usize) -> Result<Bytes> {
        let elements = &self.elements[self.pieces[number].clone()];
        let (mut out, mut json) = (Vec::with_capacity(elements.iter().map(Element::len).sum()), Vec::new());
        let mut writer = protobuf::ItemWriter::new(self.ty);
        for element in elements {
            json.clear();
            element.write(&mut json);
            writer.write(&mut out, &json).map_err(Status::internal)?;
        }
        // It may be kept for long, and only what is written is counted.
        out.shrink_to_fit();
        Ok(out.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{config::runtime_config::RuntimeConfig, registry::resource::Resources};

    #[tokio::test]
    async fn lists_are_the_same_when_there_is_no_room_to_keep_them() {
        let resource = Resources::new(&RuntimeConfig::default()).get("", "configmaps").unwrap();
        let text = "x".repeat(PIECE / 3);
        let item = |number| format!(r#"{{"metadata":{{"name":"{number}"}},"data":{{"a":"{text}"}}}}"#).into_bytes();
        let about = About { revision: 7, next: "next".to_owned(), remaining: Some(1) };
        let made = async || {
            let items: Vec<Vec<u8>> = (0..8).map(item).collect();
            let (body, _) = list(&resource, &about, items, Target::Object, false).await.unwrap();
            axum::body::to_bytes(body, usize::MAX).await.unwrap()
        };
        let kept = made().await;
        let all = ROOM.acquire_many(u32::try_from(KEPT).unwrap()).await.unwrap();
        assert!(made().await == kept);
        drop(all);
        let read = protobuf::decode(&kept).unwrap();
        assert_eq!((&*read.kind, read.body.items_at("items").len()), ("ConfigMapList", 8));
        assert_eq!((read.str_at("metadata.continue"), read.resource_version()), ("next", "7"));
    }
}
