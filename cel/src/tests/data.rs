//! Reading API objects, and building JSON.

use std::cell::Cell;
use std::sync::Arc;

use apimachinery::codec::json::{encode, write_node};
use apimachinery::schema::FieldKind;
use apimachinery::{Node, Object};

use super::{check_with, run_in};
use crate::{Activation, Arena, Context, Environment, Error, ListKind, Schema, Shape, Value};

fn check_on(schema: &Schema, json: &str, table: &str) {
    let (arena, node) = (Arena::new(), Node::Raw(json.into()));
    let value = Value::from_node(&arena, &node, schema).unwrap();
    let environment = Environment::new().variable("self", schema.clone());
    check_with(&|source| run_in(&environment, source, &[value]), table);
}

#[test]
fn the_schema_says_how_a_property_is_named_and_read() {
    let shapes = [
        ("x-y.z", Shape::Int),
        ("namespace", Shape::String),
        ("ratio", Shape::Double),
        ("port", Shape::IntOrString),
        ("key", Shape::Bytes),
        ("wait", Shape::Duration),
        ("day", Shape::Date),
        ("at", Shape::DateTime),
        ("none", Shape::String),
        ("wrong", Shape::Int),
    ];
    check_on(
        &Schema::object("Spec", shapes.map(|(name, shape)| (name, shape.into()))),
        r#"{"x-y.z": 1, "namespace": "a", "ratio": 2, "port": "http", "key": "aGk=", "wait": "1 day 2h", "day": "2024-05-06",
            "at": "2024-05-06T03:00:00+02:00", "none": null, "wrong": "1", "unknown": 1}"#,
        "
        self.x__dash__y__dot__z == 1 && self.namespace == 'a' && self.__namespace__ == 'a'
        self.ratio / 4.0 == 0.5 && type(self.port) == string && self.key == b'hi'
        self.wait == duration('26h') && self.at - self.day == duration('1h')
        !has(self.none) && !has(dyn(self).unknown) && dyn(self).exists(name, name == 'x__dash__y__dot__z')
        self.none => no such key: none
        self.wrong => invalid data, expected int, got string
        ",
    );
}

#[test]
fn sets_and_map_lists_ignore_order() {
    let port = Schema::object("Port", [("name", Shape::String.into()), ("port", Shape::Int.into())]);
    let by_name = Shape::List(Arc::new(port), ListKind::Map(["name".into()].into()));
    let set = Shape::List(Arc::new(Shape::Int.into()), ListKind::Set);
    check_on(
        &Schema::object("Spec", [("set", set.into()), ("ports", Schema::map(by_name))]),
        r#"{"set": [1, 2], "ports": {
            "ab": [{"name": "a", "port": 1}, {"name": "b", "port": 2}],
            "ba": [{"name": "b", "port": 2}, {"name": "a", "port": 1}],
            "kept": [{"name": "a", "port": 1}, {"name": "b", "port": 2, "unknown": 1}],
            "bc": [{"name": "b", "port": 5}, {"name": "c", "port": 3}]}}"#,
        "
        self.set == [2, 1] && [2, 1] != self.set && self.set != [1, 3]
        self.set != [1, 1] && self.ports.ab != [self.ports.ab[0], self.ports.ab[0]]
        [1, 2, 3] == self.set + [3, 2, 3] && self.set + [3] == [3, 2, 1]
        self.ports.ab == self.ports.ba && self.ports.ab != self.ports.bc && self.ports.ab != self.ports.kept
        (self.ports.ab + self.ports.bc).map(p, p.port) == [1, 5, 3]
        ",
    );
}

#[test]
fn a_built_in_object_reads_as_its_json() {
    let mut deployment = Object::of("apps/v1", "Deployment").unwrap();
    deployment.set("metadata.name", "web");
    deployment.set("spec.replicas", 0_i64);
    deployment.set("spec.minReadySeconds", 0_i64);
    let (arena, json) = (Arena::new(), Node::Raw(String::from_utf8(encode(&deployment)).unwrap().into()));
    let values = [
        Value::from_object(&deployment, Schema::dynamic()),
        Value::from_node(&arena, &json, Schema::dynamic()).unwrap(),
    ];
    let environment = Environment::new().variable("object", Shape::Dyn).variable("json", Shape::Dyn);
    check_with(
        &|source| run_in(&environment, source, &values),
        "
        object == json && json == object && object.all(key, key in json)
        object.kind == 'Deployment' && object.metadata.name == 'web' && object.spec.replicas == 0
        !has(object.spec.minReadySeconds) && object.spec.selector == null && has(object.spec.template.spec)
        object.metadata.labels => no such key: labels
        ",
    );
}

#[test]
fn object_literals_become_json() {
    let source = "Object{spec: Object.spec{n: 1u, ?gone: optional.none(), list: [b'hi'], wait: duration('1m')}}";
    let (program, arena) = (Environment::new().with_mutation().compile(source).unwrap(), Arena::new());
    let value = program.evaluate(&arena, &[], 1_000).result.unwrap();
    assert_eq!(value.type_name(), "Object");
    let mut json = Vec::new();
    write_node(&mut json, &FieldKind::Raw, &value.to_node(&Context::new(&arena, &[], 1_000)).unwrap());
    assert_eq!(String::from_utf8(json).unwrap(), r#"{"spec":{"list":["aGk="],"n":1,"wait":"60s"}}"#);
}

#[test]
fn lazy_fields_are_computed_only_when_read() {
    struct Counting<'a>(&'a Schema, Cell<i64>);
    impl<'a> Activation<'a> for Counting<'a> {
        fn variable(&self, _: usize) -> Result<Value<'a>, Error> {
            Ok(Value::lazy(self.0))
        }

        fn lazy(&self, name: &str) -> Result<Value<'a>, Error> {
            assert_eq!(name, "a__b");
            Ok(Value::Int(self.1.replace(self.1.get() + 1)))
        }
    }
    let schema = Schema::object_unescaped("Variables", [("a__b", Shape::Int.into()), ("c", Shape::Int.into())]);
    let environment = Environment::new().variable("unused", Shape::Dyn).variable("variables", schema.clone());
    let program = environment.compile("variables.a__b == 0 || variables.c == 0").unwrap();
    assert!(program.uses(1) && !program.uses(0));
    let (arena, activation) = (Arena::new(), Counting(&schema, Cell::new(0)));
    assert_eq!(program.evaluate(&arena, &activation, 100).result.and_then(Value::as_bool), Ok(true));
    assert_eq!(activation.1.get(), 1);
}
