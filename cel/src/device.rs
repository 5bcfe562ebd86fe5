//! The selectors of dynamic resource allocation: expressions about the variable `device`.

use std::collections::BTreeMap;

use crate::library::{QUANTITY, quantity_value, semver_value};
use crate::limits::EXPRESSION_COST;
use crate::{Arena, Context, Environment, Error, Map, Program, Schema, Shape, Type, Value};

/// The value of a device's attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// An `int`.
    Int(i64),
    /// A `bool`.
    Bool(bool),
    /// A `string`.
    String(String),
    /// A semantic version.
    Version(String),
    /// Several values of one of the other types.
    List(Vec<Attribute>),
}

/// What a selector sees of a device. Attributes and capacities are named `domain/name`.
#[derive(Clone, Debug, Default)]
pub struct Device {
    /// The driver's name.
    pub driver: String,
    /// Whether several claims can have it at a time.
    pub allow_multiple_allocations: bool,
    /// Its attributes.
    pub attributes: BTreeMap<String, Attribute>,
    /// Its capacities, as the texts of quantities.
    pub capacity: BTreeMap<String, String>,
}

/// A compiled selector.
#[derive(Debug)]
pub struct Selector(Program);

impl Selector {
    /// Compiles an expression. The error is in the words of Kubernetes' validation.
    pub fn compile(source: &str) -> Result<Self, String> {
        let fields = [
            ("driver", Shape::String.into()),
            ("attributes", Schema::map(Schema::map(Shape::Dyn))),
            ("capacity", Schema::map(Schema::map(QUANTITY))),
            ("allowMultipleAllocations", Shape::Bool.into()),
        ];
        let device = Schema::object("kubernetes.DRADevice", fields);
        match Environment::new().with_bindings().variable("device", device).compile(source) {
            Err(error) => Err(format!("compilation failed: {error}")),
            Ok(program) if matches!(program.result_type(), Type::Bool | Type::Dyn) => Ok(Self(program)),
            Ok(program) => Err(format!("must evaluate to bool or the unknown type, not {}", program.result_type())),
        }
    }

    /// Whether the device matches, and the cost of finding out.
    pub fn matches(&self, device: &Device) -> (Result<bool, Error>, u64) {
        let arena = Arena::new();
        let none: [Value<'_>; 0] = [];
        let cx = Context::new(&arena, &none, EXPRESSION_COST);
        let variables = match device.value(&cx) {
            Ok(value) => [value],
            Err(error) => return (Err(error), cx.cost()),
        };
        let outcome = self.0.evaluate(&arena, &variables, EXPRESSION_COST);
        let matches = outcome.result.and_then(|value| match value {
            Value::Bool(matches) => Ok(matches),
            other => Err(Error::new(format!("the result has the type {} instead of bool", other.type_name()))),
        });
        (matches, outcome.cost + cx.cost())
    }
}

impl Attribute {
    /// The items of a list, or the value alone.
    pub fn values(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            single => std::slice::from_ref(single),
        }
    }

    fn value<'a>(&'a self, cx: &Context<'a, '_>) -> Result<Value<'a>, Error> {
        match self {
            Self::Int(number) => Ok(Value::Int(*number)),
            Self::Bool(flag) => Ok(Value::Bool(*flag)),
            Self::String(text) => Ok(Value::String(text)),
            Self::Version(text) => semver_value(cx, text),
            Self::List(items) => cx.list(&items.iter().map(|item| item.value(cx)).collect::<Result<Vec<_>, _>>()?),
        }
    }
}

impl Device {
    fn value<'a>(&'a self, cx: &Context<'a, '_>) -> Result<Value<'a>, Error> {
        cx.map(&[
            (Value::String("driver"), Value::String(&self.driver)),
            (Value::String("allowMultipleAllocations"), Value::Bool(self.allow_multiple_allocations)),
            (Value::String("attributes"), by_domain(cx, &self.attributes, |attribute| attribute.value(cx))?),
            (Value::String("capacity"), by_domain(cx, &self.capacity, |text| quantity_value(cx, text))?),
        ])
    }
}

/// A map of maps, in which an unknown domain is empty.
fn by_domain<'a, T>(
    cx: &Context<'a, '_>,
    named: &'a BTreeMap<String, T>,
    value: impl Fn(&'a T) -> Result<Value<'a>, Error>,
) -> Result<Value<'a>, Error> {
    let mut domains: BTreeMap<&'a str, Vec<(Value<'a>, Value<'a>)>> = BTreeMap::new();
    for (name, item) in named {
        let (domain, name) = name.split_once('/').unwrap_or(("", name.as_str()));
        domains.entry(domain).or_default().push((Value::String(name), value(item)?));
    }
    let mut entries = Vec::new();
    for (domain, members) in domains {
        entries.push((Value::String(domain), cx.map(&members)?));
    }
    Ok(Value::Map(Map::build(cx, entries)?.with_empty_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_see_attributes_and_capacities_by_domain() {
        let attributes = [
            ("a.b/model", Attribute::String("x1".into())),
            ("a.b/firmware", Attribute::Version("1.10.0".into())),
            ("c.d/lanes", Attribute::List(vec![Attribute::Int(4), Attribute::Int(8)])),
            ("c.d/fast", Attribute::Bool(true)),
        ];
        let device = Device {
            driver: "a.b".into(),
            allow_multiple_allocations: false,
            attributes: attributes.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            capacity: BTreeMap::from([("a.b/memory".to_owned(), "16Gi".to_owned())]),
        };
        for (source, expected) in [
            ("device.driver == 'a.b' && !device.allowMultipleAllocations", Ok(true)),
            ("device.attributes['a.b'].model == 'x2'", Ok(false)),
            ("device.attributes['c.d'].fast", Ok(true)),
            ("8 in device.attributes['c.d'].lanes", Ok(true)),
            ("device.attributes['a.b'].firmware.isGreaterThan(semver('1.9.0'))", Ok(true)),
            ("device.capacity['a.b'].memory.compareTo(quantity('16G')) > 0", Ok(true)),
            ("'model' in device.attributes['e.f'] || 'e.f' in device.attributes", Ok(false)),
            ("device.attributes['e.f'].model == 'x1'", Err("no such key: model")),
            ("device.attributes['a.b'].model", Err("the result has the type string instead of bool")),
        ] {
            let (matches, _) = Selector::compile(source).unwrap().matches(&device);
            assert_eq!(matches.as_ref().copied().map_err(Error::message), expected, "{source}");
        }
    }
}
