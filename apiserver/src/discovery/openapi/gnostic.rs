//! OpenAPI v2 as protobuf: the message `openapi.v2.Document` of google/gnostic, which kubectl up to 1.28 requires.
//!
//! Only the fields that our documents use are written, with the numbers of OpenAPIv2.proto.

use serde_json::Value;

use super::source::Section;

/// A protobuf message being written.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn number(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(u8::try_from(value & 0x7f).unwrap_or(0) | 0x80);
            value >>= 7;
        }
        self.0.push(u8::try_from(value).unwrap_or(0));
    }

    fn bytes(mut self, tag: u64, bytes: &[u8]) -> Self {
        self.number(tag << 3 | 2);
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    fn message(self, tag: u64, message: &Self) -> Self {
        self.bytes(tag, &message.0)
    }

    /// A message that has this one as its only field, as a `oneof` does.
    fn wrapped(self, tag: u64) -> Self {
        Self::default().message(tag, &self)
    }

    fn bool(mut self, tag: u64, value: Option<&Value>) -> Self {
        if value.and_then(Value::as_bool) == Some(true) {
            self.number(tag << 3);
            self.number(1);
        }
        self
    }

    fn text(self, tag: u64, value: Option<&Value>) -> Self {
        match value.and_then(Value::as_str) {
            Some(text) => self.bytes(tag, text.as_bytes()),
            None => self,
        }
    }

    fn texts(self, tag: u64, list: Option<&Value>) -> Self {
        items(list).fold(self, |message, text| message.text(tag, Some(text)))
    }

    /// One field for each value: an optional or a repeated message.
    fn each<T>(self, tag: u64, values: impl IntoIterator<Item = T>, encode: impl Fn(T) -> Self) -> Self {
        values.into_iter().fold(self, |message, value| message.message(tag, &encode(value)))
    }

    fn extensions(self, tag: u64, fields: &Value) -> Self {
        let extensions = fields.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("x-"));
        self.each(tag, extensions, |(name, value)| named(name, &any(value)))
    }
}

/// A `Named*` message, which is an entry of a map.
fn named(name: &str, value: &Message) -> Message {
    Message::default().bytes(1, name.as_bytes()).message(2, value)
}

/// A message whose first field has the members of an object.
fn members(object: Option<&Value>, encode: fn(&Value) -> Message) -> Message {
    let entries = object.and_then(Value::as_object).into_iter().flatten();
    Message::default().each(1, entries, |(name, value)| named(name, &encode(value)))
}

fn items(list: Option<&Value>) -> impl Iterator<Item = &Value> {
    list.and_then(Value::as_array).into_iter().flatten()
}

/// JSON is YAML.
fn any(value: &Value) -> Message {
    Message::default().bytes(2, value.to_string().as_bytes())
}

/// The start of the document, with its `info`.
pub(super) fn head(info: &Value) -> Vec<u8> {
    let info = Message::default().text(1, info.get("title")).text(2, info.get("version"));
    Message::default().bytes(1, b"2.0").message(2, &info).0
}

/// A document with one path or definition. A reader merges the protobuf messages that follow each other.
pub(super) fn entry(section: Section, name: &str, value: &Value) -> Vec<u8> {
    match section {
        Section::Paths => named(name, &path_item(value)).wrapped(2).wrapped(8).0,
        Section::Definitions => named(name, &schema(value)).wrapped(1).wrapped(9).0,
    }
}

fn path_item(item: &Value) -> Message {
    let mut message = Message::default();
    for (tag, method) in [(2, "get"), (3, "put"), (4, "post"), (5, "delete"), (8, "patch")] {
        message = message.each(tag, item.get(method), operation);
    }
    message.each(9, items(item.get("parameters")), parameter)
}

fn operation(value: &Value) -> Message {
    Message::default()
        .texts(1, value.get("tags"))
        .text(3, value.get("description"))
        .text(5, value.get("operationId"))
        .texts(6, value.get("produces"))
        .texts(7, value.get("consumes"))
        .each(8, items(value.get("parameters")), parameter)
        .message(9, &members(value.get("responses"), response))
        .texts(10, value.get("schemes"))
        .extensions(13, value)
}

fn response(value: &Value) -> Message {
    Message::default().text(1, value.get("description")).each(2, value.get("schema"), schema_item).wrapped(1)
}

fn parameter(value: &Value) -> Message {
    let parameter = if value["in"] == "body" { body(value).wrapped(1) } else { non_body(value).wrapped(2) };
    parameter.wrapped(1)
}

fn body(value: &Value) -> Message {
    Message::default().text(2, value.get("name")).text(3, value.get("in")).bool(4, value.get("required")).each(
        5,
        value.get("schema"),
        schema,
    )
}

fn non_body(value: &Value) -> Message {
    let common = Message::default()
        .bool(1, value.get("required"))
        .text(2, value.get("in"))
        .text(3, value.get("description"))
        .text(4, value.get("name"));
    if value["in"] == "path" {
        common.text(5, value.get("type")).bool(19, value.get("uniqueItems")).wrapped(4)
    } else {
        common.text(6, value.get("type")).bool(20, value.get("uniqueItems")).wrapped(3)
    }
}

fn schema(value: &Value) -> Message {
    Message::default()
        .text(1, value.get("$ref"))
        .text(2, value.get("format"))
        .text(4, value.get("description"))
        .each(5, value.get("default"), any)
        .texts(19, value.get("required"))
        .each(20, items(value.get("enum")), any)
        .each(21, value.get("additionalProperties"), schema_item)
        .each(22, value.get("type"), |kind| Message::default().text(1, Some(kind)))
        .each(23, value.get("items"), schema_item)
        .each(25, value.get("properties"), |properties| members(Some(properties), schema))
        .extensions(31, value)
}

fn schema_item(value: &Value) -> Message {
    schema(value).wrapped(1)
}
