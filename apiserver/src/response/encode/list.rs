//! Encodes lists. JSON streams the stored bytes, protobuf is transcoded from them, and other encodings decode the
//! objects.

use apimachinery::{Object, stored::StoredObject};
use axum::body::Body;
use bytes::Bytes;

use super::{PIECE, Raw, Show, decode, finish, is_direct, messages, partial, stream};
use crate::{
    error::Result,
    registry::{
        resource::Resource,
        storage::read::{About, Page},
    },
    request::negotiation::{Encoding, MediaType, Target},
    response::table,
};

/// Whether lists of a resource hold what is stored, or what that is once it is decrypted.
fn as_stored(resource: &Resource) -> bool {
    resource.kind.conversion.is_none() && resource.kind.custom.is_none()
}

/// A list of what is stored, none of which is looked at.
pub(crate) async fn copied<T: Element + Send + Sync + 'static>(
    resource: &Resource,
    about: &About,
    elements: Vec<T>,
    encoding: Encoding,
    gzip: bool,
) -> Result<(Body, bool)> {
    if encoding.media == MediaType::Protobuf {
        return messages::list(resource, about, elements, encoding.target, gzip).await;
    }
    let size: usize = elements.iter().map(Element::len).sum();
    let pieces = Pieces::new(resource, about, elements);
    Ok(if size < PIECE { (Body::from(pieces.collect::<Vec<_>>().concat()), false) } else { stream(pieces, gzip) })
}

/// A list, as a body that is made while it is sent.
pub(crate) async fn list(
    resource: &Resource,
    page: Page,
    encoding: Encoding,
    show: Show,
    gzip: bool,
) -> Result<(Body, bool)> {
    if as_stored(resource) && is_direct(encoding) {
        return copied(resource, &page.about, page.objects, encoding, gzip).await;
    }
    if encoding.media == MediaType::Protobuf {
        let json = |stored: &StoredObject| -> Result<Vec<u8>> {
            Ok(apimachinery::codec::json::encode_struct(&decode(resource, stored)?.body))
        };
        let objects = page.objects.iter().map(json).collect::<Result<Vec<_>>>()?;
        return copied(resource, &page.about, objects, encoding, gzip).await;
    }
    let bytes = match (encoding.target, encoding.media) {
        (Target::Table(version), _) => {
            let revision = page.about.revision.to_string();
            let head =
                table::Head { version, revision: &revision, next: &page.about.next, remaining: page.about.remaining };
            let objects: Vec<Object> =
                page.objects.iter().map(|stored| decode(resource, stored)).collect::<Result<_>>()?;
            table::table(resource.kind, &head, objects, show)
        }
        (Target::Object, _) if as_stored(resource) => {
            Pieces::new(resource, &page.about, page.objects).collect::<Vec<_>>().concat()
        }
        (target, _) => json_list(resource, &page, target)?,
    };
    let bytes = finish(bytes, encoding);
    if bytes.len() < PIECE {
        return Ok((Body::from(bytes), false));
    }
    Ok(stream(std::iter::once(Bytes::from(bytes)), gzip))
}

/// A list of objects that are not sent as they are stored.
fn json_list(resource: &Resource, page: &Page, target: Target) -> Result<Vec<u8>> {
    let whole = target == Target::Object;
    let mut out = if whole {
        head(&resource.kind.list_kind(), &resource.kind.api_version(), &page.about)
    } else {
        head("PartialObjectMetadataList", "meta.k8s.io/v1", &page.about)
    };
    for (at, stored) in page.objects.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        let object = decode(resource, stored)?;
        if whole && resource.kind.custom.is_some() {
            // Clients have no type for such objects: each says its kind.
            apimachinery::codec::json::write_object(&mut out, &object);
        } else if whole {
            out.extend_from_slice(&apimachinery::codec::json::encode_struct(&object.body));
        } else {
            apimachinery::codec::json::write_object(&mut out, &partial(object));
        }
    }
    out.extend_from_slice(b"]}");
    Ok(out)
}

/// Everything of a JSON list before its first item.
fn head(kind: &str, api_version: &str, about: &About) -> Vec<u8> {
    let mut out = format!(
        "{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{{\"resourceVersion\":\"{}\"",
        about.revision
    );
    if !about.next.is_empty() {
        out.push_str(&format!(",\"continue\":\"{}\"", about.next));
    }
    if let Some(remaining) = about.remaining {
        out.push_str(&format!(",\"remainingItemCount\":{remaining}"));
    }
    out.push_str("},\"items\":[");
    out.into_bytes()
}

/// What can stand in a list.
pub(crate) trait Element {
    /// How long it is, nearly.
    fn len(&self) -> usize;
    /// Writes it without kind and apiVersion, which stand above the list.
    fn write(&self, out: &mut Vec<u8>);
}

impl Element for Raw {
    fn len(&self) -> usize {
        self.json().len()
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.write_item(out);
    }
}

impl Element for StoredObject {
    fn len(&self) -> usize {
        self.json().len()
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.write_item(out);
    }
}

/// An object that was decoded, as JSON of its own.
impl Element for Vec<u8> {
    fn len(&self) -> usize {
        self.len()
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
}

/// A JSON list, piece by piece.
struct Pieces<T> {
    elements: std::vec::IntoIter<T>,
    buffer: Vec<u8>,
    first: bool,
    ended: bool,
}

impl<T: Element> Pieces<T> {
    fn new(resource: &Resource, about: &About, elements: Vec<T>) -> Self {
        let buffer = head(&resource.kind.list_kind(), &resource.kind.api_version(), about);
        Self { elements: elements.into_iter(), buffer, first: true, ended: false }
    }
}

impl<T: Element> Iterator for Pieces<T> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.ended {
            return None;
        }
        for element in self.elements.by_ref() {
            if !std::mem::take(&mut self.first) {
                self.buffer.push(b',');
            }
            element.write(&mut self.buffer);
            if self.buffer.len() >= PIECE {
                // The next one is as large: what grows is not moved.
                let next = Vec::with_capacity(self.buffer.len() + PIECE / 8);
                return Some(std::mem::replace(&mut self.buffer, next).into());
            }
        }
        self.ended = true;
        self.buffer.extend_from_slice(b"]}");
        Some(std::mem::take(&mut self.buffer).into())
    }
}
