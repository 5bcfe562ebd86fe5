//! Maps and objects.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use super::json::JsonObject;
use super::{BYTES_PER_STEP, Flow};
use crate::{Context, Error, ObjectType, Schema, Shape, Value};

type Entry<'a> = (Value<'a>, Value<'a>);

/// The steps charged for one search, besides those for the length of the key.
const SEARCH_STEPS: usize = 4;

/// A map or an object.
#[derive(Clone, Copy, Debug)]
pub struct Map<'a>(Entries<'a>);

#[derive(Clone, Copy, Debug)]
enum Entries<'a> {
    /// Sorted by key.
    Values(&'a [Entry<'a>]),
    /// The same, and selecting any other key gives an empty map.
    Defaulting(&'a [Entry<'a>]),
    /// An object literal, sorted by field name.
    Literal(&'a &'a [Entry<'a>], &'a ObjectType),
    Json(JsonObject<'a>, &'a Schema),
    /// An object whose fields the activation computes.
    Lazy(&'a ObjectType),
}

/// Groups the keys that can be compared with each other. Values without a group cannot be keys.
fn rank(key: Value<'_>) -> Option<u8> {
    Some(match key {
        Value::Bool(_) => 0,
        Value::Int(_) | Value::Uint(_) => 1,
        Value::String(_) => 2,
        Value::Double(number) if !number.is_nan() => 3,
        Value::Duration(_) => 4,
        Value::Timestamp(_) => 5,
        _ => return None,
    })
}

/// A total order of keys, in which a whole `double` is the `int` that it equals.
fn key_order<'a>(a: Value<'a>, b: Value<'a>) -> Ordering {
    let [a, b] = [a, b].map(|key| key.as_whole_number().map_or(key, Value::Int));
    rank(a).cmp(&rank(b)).then_with(|| a.order(b).unwrap_or(Ordering::Equal))
}

fn search_steps(key: Value<'_>) -> usize {
    SEARCH_STEPS + key.byte_length() / BYTES_PER_STEP
}

/// The schema of a property, as JSON names it.
fn property_schema<'a>(schema: &'a Schema, name: &str) -> &'a Schema {
    match &schema.shape {
        Shape::Object(object) => object.property(name).map_or(Schema::dynamic(), |field| &field.schema),
        Shape::Map(value) => value,
        _ => Schema::dynamic(),
    }
}

fn proceed_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

impl<'a> Map<'a> {
    /// A map in which the last of equal keys stays.
    pub(crate) fn build(cx: &Context<'a, '_>, mut entries: Vec<Entry<'a>>) -> Result<Self, Error> {
        entries.reverse();
        sort(cx, &mut entries)?;
        entries.dedup_by(|a, b| key_order(a.0, b.0).is_eq());
        Ok(Self(Entries::Values(cx.arena.slice(&entries)?)))
    }

    /// A map whose keys must be distinct.
    pub(crate) fn build_distinct(cx: &Context<'a, '_>, mut entries: Vec<Entry<'a>>) -> Result<Self, Error> {
        sort(cx, &mut entries)?;
        if let Some(pair) = entries.windows(2).find(|pair| key_order(pair[0].0, pair[1].0).is_eq()) {
            return Err(Error::new(format!("insert failed: key {} already exists", pair[0].0.describe(cx))));
        }
        Ok(Self(Entries::Values(cx.arena.slice(&entries)?)))
    }

    /// Turns a map that was just built into an object literal.
    pub(crate) fn into_object(self, cx: &Context<'a, '_>, ty: &'a ObjectType) -> Result<Self, Error> {
        let Entries::Values(fields) = self.0 else { return Err(Error::no_such_overload()) };
        for field in ty.fields().iter().filter(|field| matches!(field.schema.shape, Shape::String)) {
            if let Some(value) = self.get(cx, Value::String(&field.name))?.filter(|value| value.as_str().is_err()) {
                let (found, name) = (value.type_name(), &field.name);
                return Err(Error::new(format!("unexpected type {found} for {}Type '{name}' field", ty.name())));
            }
        }
        Ok(Self(Entries::Literal(cx.arena.one(fields)?, ty)))
    }

    /// Turns a map that was just built into one that has an empty map for every other key.
    pub(crate) fn with_empty_default(self) -> Self {
        if let Entries::Values(entries) = self.0 { Self(Entries::Defaulting(entries)) } else { self }
    }

    /// What selecting a key gives if the map does not have it.
    pub(crate) fn default_value(self) -> Option<Value<'a>> {
        matches!(self.0, Entries::Defaulting(_)).then_some(Value::Map(Self(Entries::Values(&[]))))
    }

    pub(super) fn from_json(object: JsonObject<'a>, schema: &'a Schema) -> Self {
        Self(Entries::Json(object, schema))
    }

    pub(super) fn lazy(ty: &'a ObjectType) -> Self {
        Self(Entries::Lazy(ty))
    }

    /// `map`, or the name of an object's type.
    pub fn type_name(self) -> &'a str {
        match self.0 {
            Entries::Literal(_, ty) | Entries::Lazy(ty) => ty.name(),
            Entries::Values(_) | Entries::Defaulting(_) | Entries::Json(..) => "map",
        }
    }

    /// The number of entries.
    pub fn len(self) -> usize {
        match self.0 {
            Entries::Values(entries) | Entries::Defaulting(entries) | Entries::Literal(&entries, _) => entries.len(),
            Entries::Json(object, _) => object.len(),
            Entries::Lazy(ty) => ty.fields().len(),
        }
    }

    /// Whether there is no entry.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The value of a key, or of a field. A declared field that is `null` counts as absent.
    pub fn get(self, cx: &Context<'a, '_>, key: Value<'a>) -> Result<Option<Value<'a>>, Error> {
        cx.work(search_steps(key))?;
        match (self.0, key) {
            (Entries::Values(entries) | Entries::Defaulting(entries) | Entries::Literal(&entries, _), _) => {
                Ok(entries.binary_search_by(|entry| key_order(entry.0, key)).ok().map(|index| entries[index].1))
            }
            (Entries::Json(object, Schema { shape: Shape::Object(ty), .. }), Value::String(name)) => {
                let Some(field) = ty.field(name) else { return Ok(None) };
                let member = object.get(&field.property).filter(|member| !member.is_null());
                member.map(|member| member.read(cx, &field.schema)).transpose()
            }
            (Entries::Json(object, schema), Value::String(name)) => {
                object.get(name).map(|member| member.read(cx, property_schema(schema, name))).transpose()
            }
            (Entries::Lazy(ty), Value::String(name)) => {
                ty.field(name).map(|field| cx.activation.lazy(&field.property)).transpose()
            }
            _ => Ok(None),
        }
    }

    /// The value of a property as JSON names it, whether or not it is declared.
    pub(super) fn property(self, cx: &Context<'a, '_>, name: &'a str) -> Result<Option<Value<'a>>, Error> {
        let Entries::Json(object, schema) = self.0 else { return self.get(cx, Value::String(name)) };
        cx.work(search_steps(Value::String(name)))?;
        object.get(name).map(|member| member.read(cx, property_schema(schema, name))).transpose()
    }

    /// Visits the keys that [`get`](Self::get) finds.
    pub(crate) fn each_key(self, cx: &Context<'a, '_>, visit: &mut dyn FnMut(Value<'a>) -> Flow) -> Flow {
        let mut counted = |key: Value<'a>| cx.work(1).and_then(|()| visit(key));
        let keys: &mut dyn Iterator<Item = Value<'a>> = match self.0 {
            Entries::Values(entries) | Entries::Defaulting(entries) | Entries::Literal(&entries, _) => {
                &mut entries.iter().map(|(key, _)| *key)
            }
            Entries::Lazy(ty) => &mut ty.fields().iter().map(|field| Value::String(&field.name)),
            Entries::Json(object, schema) => {
                return object.each(&mut |name, member| match &schema.shape {
                    Shape::Object(ty) => match ty.property(name).filter(|_| !member.is_null()) {
                        Some(field) => counted(Value::String(&field.name)),
                        None => cx.work(search_steps(Value::String(name))).map(ControlFlow::Continue),
                    },
                    _ => counted(Value::String(name)),
                });
            }
        };
        for key in keys {
            if counted(key)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// All keys with their values.
    pub fn entries(self, cx: &Context<'a, '_>) -> Result<Vec<(Value<'a>, Value<'a>)>, Error> {
        let mut entries = Vec::new();
        let flow = self.each_key(cx, &mut |key| {
            entries.extend(self.get(cx, key)?.map(|value| (key, value)));
            Ok(ControlFlow::Continue(()))
        });
        flow.map(|_| entries)
    }

    pub(super) fn equals(self, cx: &Context<'a, '_>, other: Self, depth: usize) -> Result<bool, Error> {
        if self.len() != other.len() || self.type_name() != other.type_name() {
            return Ok(false);
        }
        let same = |own: Value<'a>, found: Option<Value<'a>>| match found {
            Some(found) => own.equals_at(cx, found, depth).map(proceed_if),
            None => Ok(ControlFlow::Break(())),
        };
        let flow = match self.0 {
            // Properties that the schema does not declare count too.
            Entries::Json(object, schema) => object.each(&mut |name, member| {
                same(member.read(cx, property_schema(schema, name))?, other.property(cx, name)?)
            }),
            _ => self.each_key(cx, &mut |key| same(self.get(cx, key)?.unwrap_or(Value::Null), other.get(cx, key)?)),
        };
        Ok(flow?.is_continue())
    }
}

/// Sorts by key, and keeps the order of equal keys.
fn sort<'a>(cx: &Context<'a, '_>, entries: &mut [Entry<'a>]) -> Result<(), Error> {
    let rounds = entries.len().max(1).ilog2() as usize + 1;
    for (key, _) in entries.iter() {
        if rank(*key).is_none() {
            return Err(Error::new(format!("unsupported key type: {}", key.type_name())));
        }
        cx.work(search_steps(*key) * rounds)?;
    }
    entries.sort_by(|a, b| key_order(a.0, b.0));
    Ok(())
}
