//! Encodes objects for responses. JSON copies the stored bytes, protobuf is transcoded from them, and other encodings
//! decode the object.

use std::io::Write;

use api::{kind::Kind, status::Status};
use apimachinery::{
    Object,
    codec::protobuf,
    schema::object_type,
    stored::StoredObject,
    validation::{Errors, Path},
    view::{Unstructured, View as _},
};
use axum::body::Body;
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};

use crate::{
    error::{Error, Result},
    registry::resource::Resource,
    request::negotiation::{Encoding, MediaType, Target},
    response::table,
};

mod list;
mod messages;
mod raw;

pub(crate) use list::{copied, list};
pub(crate) use raw::Raw;

/// Answers beyond this size leave in pieces, and compressed if the client likes.
const PIECE: usize = 128 * 1024;

/// What stands beside the cells of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Include {
    /// Nothing.
    None,
    /// The object's metadata.
    #[default]
    Metadata,
    /// The object.
    Object,
}

/// How a table is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Show {
    /// What stands beside the cells.
    pub include: Include,
    /// True when the columns were told before.
    pub columns_known: bool,
}

impl Show {
    /// Reads the option `includeObject`, which means something for tables only.
    pub(crate) fn parse(include: &str, encoding: Encoding) -> Result<Self> {
        let include = match include {
            "None" => Include::None,
            "Object" => Include::Object,
            other if matches!(encoding.target, Target::Table(_)) && !matches!(other, "" | "Metadata") => {
                let mut errors = Errors::default();
                errors.invalid(
                    &Path::Root.field("includeObject"),
                    other,
                    "must be 'Metadata', 'Object', 'None', or empty",
                );
                let message = format!("Unable to convert to Table as requested: {errors}");
                return Err(Status::bad_request(message).into());
            }
            _ => Include::Metadata,
        };
        Ok(Self { include, columns_known: false })
    }
}

/// Whether this form is made from the JSON that is stored, without looking at the object.
fn is_direct(encoding: Encoding) -> bool {
    match encoding.media {
        MediaType::Json => encoding.target == Target::Object && !encoding.pretty,
        MediaType::Protobuf => true,
        MediaType::Yaml => false,
    }
}

/// Whether a resource's objects are sent in this form from what is stored and their revision.
pub(crate) fn is_copied(resource: &Resource, encoding: Encoding) -> bool {
    resource.kind.served_as_stored() && is_direct(encoding)
}

/// A stored object in this form, if that takes nothing but what is stored.
pub(crate) fn copy(resource: &Resource, raw: &Raw, encoding: Encoding) -> Option<Vec<u8>> {
    if !is_copied(resource, encoding) {
        return None;
    }
    match encoding.media {
        // Decoding the object will tell what is wrong with it.
        MediaType::Protobuf => messages::object(resource, &raw.object(), encoding.target).ok(),
        MediaType::Json | MediaType::Yaml => Some(raw.object()),
    }
}

/// A stored object as it was at `revision`.
pub(crate) fn one(
    resource: &Resource,
    stored: &StoredObject,
    revision: i64,
    encoding: Encoding,
    show: Show,
) -> Result<Vec<u8>> {
    let direct = encoding.target == Target::Object || encoding.media == MediaType::Protobuf;
    if direct && resource.kind.served_as_stored() {
        let mut json = Vec::with_capacity(stored.json().len() + 44);
        stored.write_json_at(&mut json, revision);
        return match encoding.media {
            MediaType::Protobuf => messages::object(resource, &json, encoding.target),
            MediaType::Json | MediaType::Yaml => Ok(finish(json, encoding)),
        };
    }
    let mut object = decode(resource, stored)?;
    object.set_resource_version(revision);
    Ok(object_as(resource, object, encoding, show))
}

/// An object that need not be stored.
pub(crate) fn object_as(resource: &Resource, object: Object, encoding: Encoding, show: Show) -> Vec<u8> {
    match encoding.target {
        Target::Object => body(&object, encoding),
        Target::PartialMetadata => body(&partial(object), encoding),
        Target::Table(version) => {
            let revision = object.resource_version().to_owned();
            let head = table::Head { version, revision: &revision, next: "", remaining: None };
            finish(table::table(resource.kind, &head, std::iter::once(object), show), encoding)
        }
    }
}

/// An object of any type in one of the codecs.
pub(crate) fn body(object: &Object, encoding: Encoding) -> Vec<u8> {
    match encoding.media {
        MediaType::Protobuf => protobuf::encode(object),
        MediaType::Json | MediaType::Yaml => finish(apimachinery::codec::json::encode(object), encoding),
    }
}

/// A Status as protobuf, from its JSON.
pub(crate) fn status_protobuf(json: &[u8]) -> Vec<u8> {
    let message = object_type("", "v1", "Status").and_then(|ty| protobuf::message(ty, json).ok());
    message.map_or_default(|message| protobuf::wrap("v1", "Status", &message))
}

/// Decodes a stored object and gives it the envelope under which it is served.
pub(crate) fn decode(resource: &Resource, stored: &StoredObject) -> Result<Object> {
    decode_text(resource, stored.json(), stored.revision())
}

/// The same from the canonical JSON.
pub(crate) fn decode_text(resource: &Resource, json: &[u8], revision: i64) -> Result<Object> {
    let kind = resource.kind;
    let read =
        |ty| apimachinery::stored::object(json, revision, ty).map_err(|error| Error::from(Status::internal(error)));
    if let Some(custom) = kind.custom {
        // A read adds the defaults of the stored version. An object that a webhook has converted has them already.
        let mut object = read(kind.ty)?;
        if object.version() == kind.version {
            kind.default(&mut object);
        } else if !custom.has_conversion_webhook() {
            kind.storage().default(&mut object);
        }
        return Ok(kind.from_stored(object));
    }
    let object = read(kind.storage().ty)?;
    Ok(if kind.stored_as.is_some() { kind.from_stored(object) } else { object })
}

/// The bytes to store for an object, as the kind as which it is stored. A custom resource then gets what a read would add.
pub(crate) fn value(kind: &'static Kind, object: &mut Object) -> Bytes {
    if kind.stored_as.is_none() {
        return apimachinery::stored::value(object);
    }
    object.set_resource_version(0);
    let value = apimachinery::stored::value(&mut kind.to_stored(object.clone()));
    if kind.custom.is_some() {
        kind.storage().default(object);
    }
    value
}

/// The metadata alone.
pub(crate) fn partial(mut object: Object) -> Object {
    let metadata = Unstructured::edit(&mut object).metadata().take_node();
    let mut partial = Object::of("meta.k8s.io/v1", "PartialObjectMetadata").unwrap_or(object);
    if let Some(metadata) = metadata {
        Unstructured::edit(&mut partial).metadata().set(metadata);
    }
    partial
}

/// A body of pieces; the second value says whether it is compressed.
fn stream(pieces: impl Iterator<Item = Bytes> + Send + 'static, compress: bool) -> (Body, bool) {
    if compress {
        return (gzip(pieces), true);
    }
    (Body::from_stream(futures_util::stream::iter(pieces.map(Ok::<_, std::io::Error>))), false)
}

/// A compressed body of pieces, made while it is sent.
pub(crate) fn gzip(pieces: impl Iterator<Item = Bytes> + Send + 'static) -> Body {
    let mut encoder = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    let mut pieces = pieces;
    let compressed = std::iter::from_fn(move || {
        while let Some(open) = encoder.as_mut() {
            let Some(piece) = pieces.next() else {
                return encoder.take().map(|open| open.finish().map(Bytes::from));
            };
            if let Err(error) = open.write_all(&piece) {
                return Some(Err(error));
            }
            if !open.get_ref().is_empty() {
                return Some(Ok(std::mem::take(open.get_mut()).into()));
            }
        }
        None
    });
    Body::from_stream(futures_util::stream::iter(compressed))
}

/// JSON text in the form that was asked for: as YAML, indented for people, or as it is.
pub(crate) fn finish(json: Vec<u8>, encoding: Encoding) -> Vec<u8> {
    match encoding.media {
        MediaType::Yaml => apimachinery::codec::yaml::from_json(json),
        MediaType::Json if encoding.pretty => apimachinery::codec::json::pretty(&json),
        MediaType::Json | MediaType::Protobuf => json,
    }
}
