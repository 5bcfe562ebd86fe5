//! The JSON decoder.

use std::borrow::Cow;
use std::fmt;

use super::scan::{Scanner, compact};
use super::{Error, scalar};
use crate::object::Object;
use crate::schema::{FieldDef, FieldKind, Type};
use crate::value::{Map, Node, Struct, same_as_absent};

mod open;
mod repeated;

/// Typed values nest at most this deep; the deepest built-in type needs less than 30.
const DEPTH_MAX: usize = 200;
/// Upstream stops counting strict errors here as well.
const PROBLEMS_MAX: usize = 100;
/// Fields below this index are noted in a bit mask. Only a custom resource can have more.
const LAST_BIT: u16 = 127;
/// A problem that repeats counts once above, and each time here.
const REPORTS_MAX: usize = 1000;
/// The path of a problem shows so much of a key.
const KEY_BYTES: usize = 512;

/// How to read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Collect unknown and duplicate fields.
    pub check: bool,
    /// Keep nulls and the zero values that Go would not tell from absence: server-side apply owns what was written.
    pub keep_zeros: bool,
}

impl Options {
    /// Collect unknown and duplicate fields.
    pub const CHECKED: Self = Self { check: true, keep_zeros: false };
    /// Drop unknown fields without a word.
    pub const LENIENT: Self = Self { check: false, keep_zeros: false };
}

/// A field that the schema does not know, or that was given twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// Full path of an unknown field.
    Unknown(String),
    /// Full path of a repeated field.
    Duplicate(String),
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(path) => write!(formatter, "unknown field {path:?}"),
            Self::Duplicate(path) => write!(formatter, "duplicate field {path:?}"),
        }
    }
}

/// The envelope of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TypeMeta {
    /// As in `apps/v1`; empty if absent.
    pub api_version: Box<str>,
    /// As in `Deployment`; empty if absent.
    pub kind: Box<str>,
}

/// What was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    /// The object; its envelope is as given, perhaps empty.
    pub object: Object,
    /// Unknown and duplicate fields, in the order of the text.
    pub problems: Vec<Problem>,
}

/// The text of a document. What is no UTF-8 in it is replaced, as Go does.
pub(crate) fn text(bytes: &[u8]) -> Cow<'_, str> {
    // Looking for what has to be replaced takes much longer than seeing that there is nothing.
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// Reads kind and apiVersion alone.
pub fn peek_type_meta(bytes: &[u8]) -> Result<TypeMeta, Error> {
    let text = text(bytes);
    let mut scan = Scanner::new(&text);
    let mut found = TypeMeta::default();
    if scan.peek()? != b'{' {
        let found = value_name(scan.peek()?);
        return Err(Error::Value { found: found.into(), expected: "struct".into() });
    }
    let mut more = scan.open(b'}')?;
    while more {
        let key = scan.key()?;
        let slot = match &*key {
            "kind" => Some(&mut found.kind),
            "apiVersion" => Some(&mut found.api_version),
            _ => None,
        };
        match (slot, scan.peek()?) {
            (Some(slot), b'"') => *slot = scan.string()?.into(),
            (Some(_), byte) if byte != b'n' => {
                let place = format!("TypeMeta.{key}");
                return Err(Error::Field { found: value_name(byte).into(), place, expected: "string".into() });
            }
            _ => scan.pass()?,
        }
        more = scan.more(b'}')?;
    }
    scan.end()?;
    Ok(found)
}

/// Whether a text is one JSON object, whatever is in it, or null.
pub fn check_object(text: &str) -> Result<(), Error> {
    let mut scan = Scanner::new(text);
    let first = scan.peek()?;
    scan.pass()?;
    scan.end()?;
    if matches!(first, b'{' | b'n') {
        return Ok(());
    }
    Err(Error::Value { found: value_name(first).into(), expected: "map[string]interface {}".into() })
}

/// Reads an object of a known type. Of a repeated field the last value counts, as in YAML and in custom resources.
pub fn decode(ty: Type, bytes: &[u8], options: Options) -> Result<Decoded, Error> {
    Decoder::new(&text(bytes), options).object(ty)
}

/// The same, but merges the values of a repeated field, as Kubernetes does in the JSON of a built-in kind. Such an object keeps
/// no zeros.
pub fn decode_merging(ty: Type, bytes: &[u8], options: Options) -> Result<Decoded, Error> {
    let text = text(bytes);
    let mut decoder = Decoder::new(&text, options);
    let mut decoded = decoder.object(ty)?;
    if decoder.has_repeated_field {
        decoded.object.body = repeated::merge_structs(ty, &[&*text])?;
    }
    Ok(decoded)
}

impl Decoded {
    /// Forgets that fields with these paths are unknown.
    pub fn forgive(&mut self, paths: &[&str]) {
        self.problems.retain(|problem| match problem {
            Problem::Unknown(path) => !paths.contains(&path.as_str()),
            Problem::Duplicate(_) => true,
        });
    }
}

/// Reads a struct that is no whole object.
pub fn decode_struct(ty: Type, bytes: &[u8], options: Options) -> Result<(Struct, Vec<Problem>), Error> {
    decode(ty, bytes, options).map(|decoded| (decoded.object.body, decoded.problems))
}

enum Step {
    Field(Type, &'static str),
    Index(usize),
    Key(Box<str>),
}

struct Decoder<'a> {
    scan: Scanner<'a>,
    options: Options,
    path: Vec<Step>,
    problems: Vec<Problem>,
    reports: usize,
    has_repeated_field: bool,
}

pub(crate) fn value_name(first: u8) -> &'static str {
    match first {
        b'"' => "string",
        b't' | b'f' => "bool",
        b'{' => "object",
        b'[' => "array",
        b'n' => "null",
        _ => "number",
    }
}

impl<'a> Decoder<'a> {
    fn new(text: &'a str, options: Options) -> Self {
        Self {
            scan: Scanner::new(text),
            options,
            path: vec![],
            problems: vec![],
            reports: 0,
            has_repeated_field: false,
        }
    }

    fn object(&mut self, ty: Type) -> Result<Decoded, Error> {
        let mut meta = TypeMeta::default();
        self.demand_object(ty)?;
        let body = self.fields(ty, Some(&mut meta))?;
        self.scan.end()?;
        let object = Object { api_version: meta.api_version, kind: meta.kind, body };
        Ok(Decoded { object, problems: std::mem::take(&mut self.problems) })
    }

    fn demand_object(&mut self, ty: Type) -> Result<(), Error> {
        match self.scan.peek()? {
            b'{' => Ok(()),
            byte if matches!(byte, b'"' | b't' | b'f' | b'[' | b'n' | b'-' | b'0'..=b'9') => {
                Err(Error::Value { found: value_name(byte).into(), expected: ty.go_name() })
            }
            _ => Err(self.scan.unexpected("looking for beginning of value")),
        }
    }

    fn fields(&mut self, ty: Type, mut meta: Option<&mut TypeMeta>) -> Result<Struct, Error> {
        if self.path.len() > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        let mut more = self.scan.open(b'}')?;
        let mut fields: Vec<(u16, Node)> = Vec::with_capacity(if more { ty.fields.len().min(8) } else { 0 });
        let mut seen_late = std::collections::BTreeSet::new();
        let (mut hint, mut seen, mut ordered, mut rest) = (0, 0_u128, true, vec![]);
        while more {
            let key = self.scan.key()?;
            match ty.field_near(&key, hint) {
                Some((index, field)) => {
                    hint = index + 1;
                    let bit = 1_u128 << index.min(LAST_BIT);
                    let repeated = if index < LAST_BIT { seen & bit != 0 } else { !seen_late.insert(index) };
                    seen |= bit;
                    if repeated {
                        self.has_repeated_field = true;
                        self.problem(field.name, Problem::Duplicate);
                        if index < LAST_BIT {
                            fields.retain(|(present, _)| *present != index);
                        }
                    }
                    self.path.push(Step::Field(ty, field.name));
                    let value = self.field(field)?;
                    self.path.pop();
                    if let Some(value) = value {
                        ordered &= fields.last().is_none_or(|(last, _)| *last < index);
                        fields.push((index, value));
                    }
                }
                None if ty.object && matches!(&*key, "kind" | "apiVersion") => {
                    self.envelope(&key, meta.as_deref_mut())?
                }
                None => match ty.rest() {
                    Some(_) => rest.push(self.rest(&key)?),
                    None => {
                        self.problem(&key, Problem::Unknown);
                        self.scan.skip()?;
                    }
                },
            }
            more = self.scan.more(b'}')?;
        }
        if let Some(index) = ty.rest().filter(|_| !rest.is_empty()) {
            self.report_repeated(&rest);
            fields.push((index, Node::Map(Map::from_entries(rest))));
            ordered = false;
        }
        if !ordered {
            // Of repeated fields the last stays.
            fields.reverse();
            fields.sort_by_key(|(index, _)| *index);
            fields.dedup_by_key(|(index, _)| *index);
        }
        Ok(Struct::from_fields(ty, fields))
    }

    fn envelope(&mut self, key: &str, meta: Option<&mut TypeMeta>) -> Result<(), Error> {
        match self.scan.peek()? {
            b'n' => self.scan.literal("null"),
            b'"' => {
                let text = self.scan.string()?;
                if let Some(meta) = meta {
                    let slot = if key == "kind" { &mut meta.kind } else { &mut meta.api_version };
                    *slot = text.into();
                }
                Ok(())
            }
            byte => {
                let place = format!("TypeMeta.{key}");
                Err(Error::Field { found: value_name(byte).into(), place, expected: "string".into() })
            }
        }
    }

    /// The value of a field; `None` if it means the same as absence.
    fn field(&mut self, field: &'static FieldDef) -> Result<Option<Node>, Error> {
        if self.scan.peek()? == b'n' && !matches!(field.kind, FieldKind::Open(_)) {
            self.scan.literal("null")?;
            // Nobody can own these two, and code that fills in names expects a struct or nothing.
            let is_kept = self.options.keep_zeros && !matches!(field.name, "metadata" | "managedFields");
            return Ok(is_kept.then_some(Node::Null));
        }
        let value = self.value(&field.kind)?;
        let absent = !self.options.keep_zeros && same_as_absent(field, &value);
        Ok(if absent { None } else { Some(value) })
    }

    fn value(&mut self, kind: &'static FieldKind) -> Result<Node, Error> {
        let first = self.scan.peek()?;
        match (kind, first) {
            (FieldKind::Raw | FieldKind::FieldsV1, b'n') => self.scan.literal("null").map(|()| Node::Null),
            (FieldKind::Raw | FieldKind::FieldsV1, _) => Ok(Node::Raw(compact(self.scan.skip()?))),
            (FieldKind::Open(property), _) => self.open(property),
            (FieldKind::List(_), b'n') => self.scan.literal("null").map(|()| Node::Null),
            (_, b'n') => self.scan.literal("null").map(|()| Node::zero(kind)),
            (FieldKind::OrBool(_), b't') => self.scan.literal("true").map(|()| Node::Bool(true)),
            (FieldKind::OrBool(_), b'f') => self.scan.literal("false").map(|()| Node::Bool(false)),
            (FieldKind::OrList(ty), b'[') => self.structs(ty),
            (FieldKind::Struct(ty) | FieldKind::OrBool(ty) | FieldKind::OrList(ty), b'{') => {
                self.fields(ty, None).map(Node::Struct)
            }
            (FieldKind::List(element), b'[') => self.list(|decoder| decoder.value(element)),
            (FieldKind::Map(value), b'{') => self.map(value),
            (FieldKind::Bool, b't') => self.scan.literal("true").map(|()| Node::Bool(true)),
            (FieldKind::Bool, b'f') => self.scan.literal("false").map(|()| Node::Bool(false)),
            (
                FieldKind::Int32 | FieldKind::Int64 | FieldKind::IntOrString | FieldKind::Float | FieldKind::Quantity,
                b'-' | b'0'..=b'9',
            ) => self.number(kind),
            (_, b'"') => self.text(kind),
            _ => Err(self.mismatch(kind, first)),
        }
    }

    fn number(&mut self, kind: &FieldKind) -> Result<Node, Error> {
        let text = self.scan.number()?;
        let value = match kind {
            FieldKind::Quantity => return scalar::quantity(Cow::Borrowed(text)).map(Node::Str),
            FieldKind::Float => text.parse().ok().filter(|value: &f64| value.is_finite()).map(Node::Float),
            FieldKind::Int64 => text.parse().ok().map(Node::Int),
            _ => text.parse::<i32>().ok().map(|value| Node::Int(value.into())),
        };
        let expected = if matches!(kind, FieldKind::IntOrString) { "int32".into() } else { kind.go_name() };
        value.ok_or_else(|| self.type_error(format!("number {text}"), expected))
    }

    fn text(&mut self, kind: &FieldKind) -> Result<Node, Error> {
        let text = match kind {
            FieldKind::String | FieldKind::IntOrString => self.scan.string()?.into(),
            FieldKind::Bytes => scalar::bytes(self.scan.string()?)?,
            FieldKind::Time => scalar::time(self.scan.string()?, false)?,
            FieldKind::MicroTime => scalar::time(self.scan.string()?, true)?,
            FieldKind::Duration => scalar::duration(&self.scan.string()?)?,
            FieldKind::Quantity => scalar::quantity(self.scan.string()?)?,
            _ => return Err(self.mismatch(kind, b'"')),
        };
        Ok(Node::Str(text))
    }

    fn structs(&mut self, ty: Type) -> Result<Node, Error> {
        self.list(|decoder| {
            let first = decoder.scan.peek()?;
            if first != b'{' {
                return Err(decoder.mismatch(&FieldKind::Struct(ty), first));
            }
            Ok(Node::Struct(decoder.fields(ty, None)?))
        })
    }

    fn list(&mut self, read: impl Fn(&mut Self) -> Result<Node, Error>) -> Result<Node, Error> {
        let mut items = vec![];
        let mut more = self.scan.open(b']')?;
        while more {
            self.path.push(Step::Index(items.len()));
            items.push(read(self)?);
            self.path.pop();
            more = self.scan.more(b']')?;
        }
        Ok(Node::List(items))
    }

    fn map(&mut self, kind: &'static FieldKind) -> Result<Node, Error> {
        let nested = matches!(kind, FieldKind::Struct(_) | FieldKind::List(_) | FieldKind::Map(_));
        self.entries(nested, |decoder| decoder.value(kind))
    }

    /// Reads a map. Only the keys of `nested` values become part of the path.
    fn entries(&mut self, nested: bool, read: impl Fn(&mut Self) -> Result<Node, Error>) -> Result<Node, Error> {
        let mut entries: Vec<(Box<str>, Node)> = vec![];
        let mut sorted = true;
        let mut more = self.scan.open(b'}')?;
        while more {
            let key: Box<str> = self.scan.key()?.into();
            if nested {
                self.path.push(Step::Key(key.clone()));
            }
            let value = read(self)?;
            if nested {
                self.path.pop();
            }
            sorted &= entries.last().is_none_or(|(last, _)| *last < key);
            entries.push((key, value));
            more = self.scan.more(b'}')?;
        }
        if !sorted {
            self.report_repeated(&entries);
        }
        Ok(Node::Map(Map::from_entries(entries)))
    }

    /// Reports the keys that stand more than once.
    fn report_repeated(&mut self, entries: &[(Box<str>, Node)]) {
        let mut keys: Vec<&str> = entries.iter().map(|(key, _)| &**key).collect();
        keys.sort_unstable();
        for pair in keys.windows(2).filter(|pair| pair[0] == pair[1]) {
            self.problem(pair[0], Problem::Duplicate);
        }
    }

    fn problem(&mut self, name: &str, make: fn(String) -> Problem) {
        if !self.options.check || self.problems.len() >= PROBLEMS_MAX || self.reports >= REPORTS_MAX {
            return;
        }
        self.reports += 1;
        let mut path = self.path_text();
        if !path.is_empty() {
            path.push('.');
        }
        path.push_str(crate::text::clip(name, KEY_BYTES));
        let problem = make(path);
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    fn path_text(&self) -> String {
        let mut text = String::new();
        for step in &self.path {
            if !matches!(step, Step::Index(_)) && !text.is_empty() {
                text.push('.');
            }
            match step {
                Step::Field(_, name) => text.push_str(name),
                Step::Key(key) => text.push_str(crate::text::clip(key, KEY_BYTES)),
                Step::Index(index) => text.push_str(&format!("[{index}]")),
            }
        }
        text
    }

    fn mismatch(&self, kind: &FieldKind, first: u8) -> Error {
        if !matches!(first, b'"' | b't' | b'f' | b'{' | b'[' | b'-' | b'0'..=b'9') {
            return self.scan.unexpected("looking for beginning of value");
        }
        let found = value_name(first);
        match kind {
            FieldKind::IntOrString => self.type_error(found.into(), "int32".into()),
            FieldKind::Time | FieldKind::MicroTime | FieldKind::Duration => {
                self.type_error(found.into(), "string".into())
            }
            FieldKind::Quantity => Error::Text(
                "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'".into(),
            ),
            _ => self.type_error(found.into(), kind.go_name()),
        }
    }

    /// Go names the innermost struct, then the fields from the root; indexes and map keys are left out.
    fn type_error(&self, found: String, expected: String) -> Error {
        let mut names = vec![];
        let mut owner = None;
        for step in &self.path {
            if let Step::Field(ty, name) = step {
                owner = Some(ty.name);
                names.push(*name);
            }
        }
        match owner {
            None => Error::Value { found, expected },
            Some(owner) => Error::Field { found, place: format!("{owner}.{}", names.join(".")), expected },
        }
    }
}
