//! Applies a schema's defaults.

use crate::model::structural::Structural;
use crate::size::Size;
use crate::value::Node;

/// Sets the defaults of everything that is absent below `value`. Null counts as absent where it is not allowed.
pub fn default(schema: &Structural, value: &mut Node) {
    default_within(schema, value, &mut Size::default());
}

/// The same, counting what is `added`. Defaults multiply by the items of lists, so this stops once they alone pass the limits on
/// the size of an object, for which a write is then refused.
pub fn default_within(schema: &Structural, value: &mut Node, added: &mut Size) {
    if !schema.defaults_below || added.check().is_err() {
        return;
    }
    match value {
        Node::Map(map) => {
            let mut absent = vec![];
            for name in schema.defaulted.iter().filter(|name| map.get(name).is_none()) {
                if let Some(default) = schema.property(name).and_then(|property| property.default.as_ref()) {
                    added.add(default);
                    added.text_bytes += name.len();
                    absent.push((name.clone(), default.clone()));
                }
            }
            map.extend(absent);
            for (name, member) in map.iter_mut() {
                if let Some(inner) = schema.member(name) {
                    default_member(inner, member, added);
                }
            }
        }
        Node::List(items) => {
            let Some(inner) = schema.element() else { return };
            items.iter_mut().for_each(|item| default_member(inner, item, added));
        }
        _ => {}
    }
}

fn default_member(schema: &Structural, member: &mut Node, added: &mut Size) {
    if let Some(default) = &schema.default
        && *member == Node::Null
        && !schema.nullable
        && added.check().is_ok()
    {
        added.add(default);
        *member = default.clone();
    }
    default_within(schema, member, added);
}

/// Takes out the properties that are null where that is not allowed: they count as absent. To be called after [`default`],
/// which gives those their defaults that have one.
pub fn drop_nulls(schema: &Structural, value: &mut Node) {
    match value {
        Node::Map(map) => {
            map.retain(|name, member| {
                *member != Node::Null || schema.property(name).is_none_or(|property| property.nullable)
            });
            for (name, member) in map.iter_mut() {
                if let Some(inner) = schema.member(name) {
                    drop_nulls(inner, member);
                }
            }
        }
        Node::List(items) => {
            let Some(inner) = schema.element() else { return };
            items.iter_mut().for_each(|item| drop_nulls(inner, item));
        }
        _ => {}
    }
}
