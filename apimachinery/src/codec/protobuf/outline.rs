//! A one-pass index of a JSON text by its schema. Values are linked in reverse wire order, because messages are written
//! backwards. Only strings with escapes are copied.

use std::{borrow::Cow, ops::Range};

use super::items::Neighbour;
use crate::codec::json::{Error, Scanner, value_name};
use crate::schema::{FieldDef, FieldKind, Type};

/// Structs nest at most this deep: deeper than whatever another codec reads.
const DEPTH_MAX: usize = 250;

/// Where a chain of values ends.
pub(super) const NONE: usize = 0;

/// A value as far as it has to be understood to be written.
pub(super) enum Value<'a> {
    /// Null, or nothing at all.
    Zero,
    /// An integer or truth value.
    Int(i64),
    /// A float.
    Float(f64),
    /// Text, or free-form JSON.
    Text(Cow<'a, str>),
    /// A struct, by its last field.
    Struct(usize),
    /// A list by its last element, or a map by its last value. Before each value of a map stands its key.
    Items(usize),
    /// A whole field as the neighbour has it on the wire.
    Same(&'a [u8]),
}

/// A value with its place.
pub(super) struct Found<'a> {
    /// The field's place on the wire; 0 for what is no field.
    pub(super) place: u16,
    /// The value before it.
    pub(super) before: usize,
    pub(super) value: Value<'a>,
    /// Where the object or list of a field stands in the text; empty for all else.
    pub(super) text: Range<usize>,
}

impl Value<'_> {
    pub(super) fn int(&self) -> i64 {
        if let Self::Int(value) = self { *value } else { 0 }
    }

    pub(super) fn float(&self) -> f64 {
        if let Self::Float(value) = self { *value } else { 0.0 }
    }

    pub(super) fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }

    /// The last of the values in this one.
    pub(super) fn last(&self) -> usize {
        if let Self::Struct(last) | Self::Items(last) = self { *last } else { NONE }
    }
}

/// Finds the fields of a struct of type `ty`; the second value is the last of them.
pub(super) fn outline<'a>(ty: Type, text: &'a str, neighbour: &'a Neighbour) -> Result<(Vec<Found<'a>>, usize), Error> {
    let mut found = Vec::with_capacity(text.len() / 32 + 16);
    found.push(Found { place: 0, before: NONE, value: Value::Zero, text: 0..0 });
    let mut finder = Finder { scan: Scanner::new(text), found, neighbour, depth: 0 };
    let Value::Struct(last) = finder.value(&FieldKind::Struct(ty))? else {
        return Err(Error::Value { found: "null".into(), expected: ty.go_name() });
    };
    finder.scan.end()?;
    Ok((finder.found, last))
}

struct Finder<'a> {
    scan: Scanner<'a>,
    found: Vec<Found<'a>>,
    neighbour: &'a Neighbour,
    depth: usize,
}

impl<'a> Finder<'a> {
    fn fields(&mut self, ty: Type) -> Result<usize, Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        let (mut last, mut hint) = (NONE, 0);
        let mut more = self.scan.open(b'}')?;
        while more {
            let key = self.scan.key()?;
            match ty.field_near(&key, hint) {
                Some((index, field)) if field.place > 0 => {
                    hint = index + 1;
                    self.field(ty, field, &mut last)?;
                }
                _ => self.scan.pass()?,
            }
            more = self.scan.more(b'}')?;
        }
        self.depth -= 1;
        Ok(last)
    }

    fn field(&mut self, owner: Type, field: &FieldDef, last: &mut usize) -> Result<(), Error> {
        if !matches!(self.scan.peek()?, b'{' | b'[') {
            match self.value(&field.kind)? {
                Value::Zero => {}
                Value::Text(text) if text.is_empty() && !field.pointer => {}
                value => self.insert(last, field.place, value, 0..0),
            }
            return Ok(());
        }
        let start = self.scan.position();
        let value = match self.neighbour.same(owner, field.place, self.scan.rest()) {
            Some((length, wire)) => {
                self.scan.advance_by(length);
                Value::Same(wire)
            }
            None => self.value(&field.kind)?,
        };
        self.insert(last, field.place, value, start..self.scan.position());
        Ok(())
    }

    /// Links a field where it belongs among those found already, mostly behind them. Of equal ones the last stays.
    fn insert(&mut self, last: &mut usize, place: u16, value: Value<'a>, text: Range<usize>) {
        let (mut before, mut behind) = (*last, NONE);
        while self.found[before].place > place {
            behind = before;
            before = self.found[before].before;
        }
        if self.found[before].place == place {
            before = self.found[before].before;
        }
        let new = self.push(before, place, value);
        self.found[new].text = text;
        if behind == NONE { *last = new } else { self.found[behind].before = new }
    }

    fn push(&mut self, before: usize, place: u16, value: Value<'a>) -> usize {
        self.found.push(Found { place, before, value, text: 0..0 });
        self.found.len() - 1
    }

    fn value(&mut self, kind: &FieldKind) -> Result<Value<'a>, Error> {
        let first = self.scan.peek()?;
        Ok(match (kind, first) {
            (_, b'n') => self.scan.literal("null").map(|()| Value::Zero)?,
            (FieldKind::Raw | FieldKind::FieldsV1, _) => Value::Text(self.scan.skip()?.into()),
            (FieldKind::Struct(ty) | FieldKind::OrBool(ty) | FieldKind::OrList(ty), b'{') => {
                Value::Struct(self.fields(ty)?)
            }
            (FieldKind::OrList(ty), b'[') => Value::Items(self.list(&FieldKind::Struct(ty))?),
            (FieldKind::List(element), b'[') => Value::Items(self.list(element)?),
            (FieldKind::Map(value), b'{') => Value::Items(self.map(value)?),
            (FieldKind::Bool | FieldKind::OrBool(_), b't') => self.scan.literal("true").map(|()| Value::Int(1))?,
            (FieldKind::Bool | FieldKind::OrBool(_), b'f') => self.scan.literal("false").map(|()| Value::Int(0))?,
            (FieldKind::Quantity, b'-' | b'0'..=b'9') => Value::Text(self.scan.number()?.into()),
            (FieldKind::Float, b'-' | b'0'..=b'9') => Value::Float(self.number(kind)?),
            (FieldKind::Int32 | FieldKind::Int64 | FieldKind::IntOrString, b'-' | b'0'..=b'9') => {
                Value::Int(self.number(kind)?)
            }
            (
                FieldKind::String
                | FieldKind::Bytes
                | FieldKind::Time
                | FieldKind::MicroTime
                | FieldKind::Duration
                | FieldKind::Quantity
                | FieldKind::IntOrString,
                b'"',
            ) => Value::Text(self.scan.string()?),
            _ => return Err(Error::Value { found: value_name(first).into(), expected: kind.go_name() }),
        })
    }

    fn number<T: std::str::FromStr>(&mut self, kind: &FieldKind) -> Result<T, Error> {
        let text = self.scan.number()?;
        text.parse().map_err(|_| Error::Value { found: format!("number {text}"), expected: kind.go_name() })
    }

    fn list(&mut self, element: &FieldKind) -> Result<usize, Error> {
        let mut last = NONE;
        let mut more = self.scan.open(b']')?;
        while more {
            let value = self.value(element)?;
            last = self.push(last, 0, value);
            more = self.scan.more(b']')?;
        }
        Ok(last)
    }

    fn map(&mut self, kind: &FieldKind) -> Result<usize, Error> {
        let mut last = NONE;
        let mut more = self.scan.open(b'}')?;
        while more {
            let key = self.scan.key()?;
            last = self.push(last, 0, Value::Text(key));
            let value = self.value(kind)?;
            last = self.push(last, 0, value);
            more = self.scan.more(b'}')?;
        }
        Ok(last)
    }
}
