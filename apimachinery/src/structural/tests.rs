use serde_json::Value;

use super::*;
use crate::codec::json;
use crate::schema::FieldKind;
use crate::validation::{Errors, Path};
use crate::value::Node;

fn read(yaml: &str) -> Value {
    serde_json::from_slice(&crate::codec::yaml::to_json(yaml).unwrap()).unwrap()
}

fn value(yaml: &str) -> Node {
    parse::node(&read(yaml))
}

fn text(node: &Node) -> String {
    let mut out = vec![];
    json::write_node(&mut out, &FieldKind::Raw, node);
    String::from_utf8(out).unwrap()
}

#[test]
fn what_the_schema_does_not_name_is_dropped_and_told() {
    let open = "{type: object, x-kubernetes-preserve-unknown-fields: true, properties: {a: {type: object, properties: {b: {type: string}}}}}";
    let table = [
        ("{type: object, properties: {a: {type: string}}}", "{a: x, b: z}", r#"{"a":"x"}"#, "b"),
        ("{type: object}", "{a: x}", "{}", "a"),
        (open, "{a: {b: x, c: z}, d: {e: 1}}", r#"{"a":{"b":"x"},"d":{"e":1}}"#, "a.c"),
        ("{type: object, additionalProperties: true}", "{a: {b: 1}}", r#"{"a":{"b":1}}"#, ""),
        (
            "{type: object, additionalProperties: {type: object, properties: {a: {type: integer}}}}",
            "{k: {a: 1, b: 2}}",
            r#"{"k":{"a":1}}"#,
            "k.b",
        ),
        (
            "{type: object, properties: {l: {type: array, items: {type: object, properties: {a: {type: integer}}}}}}",
            "{l: [{a: 1}, {a: 2, b: 3}]}",
            r#"{"l":[{"a":1},{"a":2}]}"#,
            "l[1].b",
        ),
        (
            "{type: object, properties: {e: {type: object, x-kubernetes-embedded-resource: true, properties: {spec: {type: object}}}}}",
            "{e: {apiVersion: v1, kind: Pod, metadata: {name: a, foo: 1, ownerReferences: [{uid: u, bar: 2}]}, x: 1}}",
            r#"{"e":{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","ownerReferences":[{"uid":"u"}]}}}"#,
            "e.metadata.foo,e.metadata.ownerReferences[0].bar,e.x",
        ),
        (
            "{type: object, x-kubernetes-embedded-resource: true, properties: {metadata: {type: object}, spec: {type: object}}}",
            "{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {b: c}}, spec: {d: 1}}",
            r#"{"apiVersion":"v1","kind":"Pod","metadata":{"labels":{"b":"c"},"name":"a"},"spec":{}}"#,
            "spec.d",
        ),
    ];
    for (schema, given, want, told) in table {
        let (mut node, mut paths) = (value(given), vec![]);
        prune(Some(&Structural::parse(&read(schema))), &mut node, "", &mut |path| paths.push(path.to_owned()));
        assert_eq!((text(&node).as_str(), paths.join(",").as_str()), (want, told), "{schema}");
    }
}

#[test]
fn defaults_fill_what_is_absent_and_null_where_null_is_not_allowed() {
    let schema = "
type: object
properties:
  a: {type: integer, default: 1}
  nil: {type: integer, default: 2, nullable: true}
  o: {type: object, properties: {p: {type: string, default: x}}}
  d: {type: object, default: {}, properties: {p: {type: string, default: z}}}
  l: {type: array, items: {type: object, properties: {q: {type: boolean, default: true}}}}
  m: {type: object, additionalProperties: {type: object, properties: {r: {type: number, default: 1.5}}}}
";
    let table = [
        ("{}", r#"{"a":1,"d":{"p":"z"},"nil":2}"#),
        ("{a: null, nil: null}", r#"{"a":1,"d":{"p":"z"},"nil":null}"#),
        (
            "{a: 7, nil: 8, d: {p: w}, o: {}, l: [{}, {q: false}], m: {k: {}}}",
            r#"{"a":7,"d":{"p":"w"},"l":[{"q":true},{"q":false}],"m":{"k":{"r":1.5}},"nil":8,"o":{"p":"x"}}"#,
        ),
    ];
    let schema = Structural::parse(&read(schema));
    for (given, want) in table {
        let mut node = value(given);
        default(&schema, &mut node);
        assert_eq!(text(&node), want, "{given}");
    }
}

#[test]
fn null_counts_as_absent_where_it_is_not_allowed() {
    let schema = "
type: object
properties:
  a: {type: string}
  nil: {type: string, nullable: true}
  l: {type: array, items: {type: object, properties: {b: {type: string}}}}
additionalProperties: {type: object, properties: {c: {type: string}}}
";
    let mut node = value("{a: null, nil: null, l: [{b: null}, null], more: {c: null}, other: null}");
    drop_nulls(&Structural::parse(&read(schema)), &mut node);
    assert_eq!(text(&node), r#"{"l":[{},null],"more":{},"nil":null,"other":null}"#);
}

fn wrong(schema: &str, given: &str, old: Option<&str>) -> Vec<String> {
    let schema = Structural::parse(&read(&format!("{{type: object, properties: {{v: {schema}}}}}")));
    let (node, old) = (value(given), old.map(value));
    let mut errors = Errors::new();
    let path = Path::Root.field("spec");
    validate(schema.property("v").unwrap(), &node, old.as_ref(), &path, &mut errors);
    errors.iter().map(ToString::to_string).collect()
}

/// A schema, a value, and what is wrong with it.
const VALUES: &[(&str, &str, &[&str])] = &[
    ("{type: integer}", "1", &[]),
    ("{type: integer}", "1.0", &[]),
    ("{type: integer}", "a", &["spec: Invalid value: \"string\": spec in body must be of type integer: \"string\""]),
    ("{type: string}", "null", &["spec: Invalid value: \"null\": spec in body must be of type string: \"null\""]),
    ("{type: string, nullable: true}", "null", &[]),
    ("{x-kubernetes-int-or-string: true}", "5", &[]),
    ("{x-kubernetes-int-or-string: true}", "50%", &[]),
    (
        "{x-kubernetes-int-or-string: true}",
        "true",
        &["spec: Invalid value: \"boolean\": spec in body must be of type integer,string: \"boolean\""],
    ),
    (
        "{type: integer, minimum: 1}",
        "0",
        &["spec: Invalid value: 0: spec in body should be greater than or equal to 1"],
    ),
    (
        "{type: integer, maximum: 10, exclusiveMaximum: true}",
        "10",
        &["spec: Invalid value: 10: spec in body should be less than 10"],
    ),
    (
        "{type: number, multipleOf: 0.5}",
        "1.25",
        &["spec: Invalid value: 1.25: spec in body should be a multiple of 0.5"],
    ),
    (
        "{type: string, pattern: '^[a-z]+$'}",
        "A1",
        &["spec: Invalid value: \"A1\": spec in body should match '^[a-z]+$'"],
    ),
    (
        "{type: string, minLength: 3}",
        "äö",
        &["spec: Invalid value: \"äö\": spec in body should be at least 3 chars long"],
    ),
    ("{type: string, maxLength: 2}", "abc", &["spec: Too long: may not be more than 2 bytes"]),
    ("{type: string, enum: [a, 1]}", "c", &["spec: Unsupported value: \"c\": supported values: \"a\", \"1\""]),
    (
        "{type: string, maxLength: 1, pattern: '^x$', format: date, enum: [a]}",
        "bc",
        &[
            "spec: Too long: may not be more than 1 byte",
            "spec: Invalid value: \"bc\": spec in body must be of type date: \"bc\"",
            "spec: Unsupported value: \"bc\": supported values: \"a\"",
        ],
    ),
    (
        "{type: string, allOf: [{minLength: 2}, {pattern: a}]}",
        "a",
        &[
            "spec: Invalid value: \"a\": spec in body should be at least 2 chars long",
            "spec: Invalid value: \"\": \"spec\" must validate all the schemas (allOf)",
        ],
    ),
    ("{type: array, items: {type: string}, maxItems: 1}", "[a, b]", &["spec: Too many: 2: must have at most 1 item"]),
    (
        "{type: array, items: {type: string}, minItems: 1}",
        "[]",
        &["spec: Invalid value: 0: spec in body should have at least 1 items"],
    ),
    (
        "{type: object, required: [a], properties: {a: {type: string}}, maxProperties: 1}",
        "{b: 1, c: 2}",
        &["spec: Too many: 2: must have at most 1 item", "spec.a: Required value"],
    ),
    (
        "{type: array, x-kubernetes-list-type: set, items: {type: string}}",
        "[a, b, a]",
        &["spec[2]: Duplicate value: \"a\""],
    ),
    (
        "{type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [key], items: {type: object, properties: {key: {type: string}, v: {type: integer}}}}",
        "[{key: a, v: 1}, {key: a, v: 2}]",
        &["spec[1]: Duplicate value: {\"key\":\"a\"}"],
    ),
    (
        "{type: object, additionalProperties: {type: integer}}",
        "{a: x}",
        &["spec.a: Invalid value: \"string\": spec.a in body must be of type integer: \"string\""],
    ),
    (
        "{type: string, format: date}",
        "2026-13-01",
        &["spec: Invalid value: \"2026-13-01\": spec in body must be of type date: \"2026-13-01\""],
    ),
    ("{type: string, format: something}", "x", &[]),
    (
        "{type: object, properties: {a: {type: integer}, b: {type: integer}}, oneOf: [{required: [a]}, {required: [b]}]}",
        "{a: 1, b: 1}",
        &[
            "spec: Invalid value: \"\": \"spec\" must validate one and only one schema (oneOf). Found 2 valid alternatives",
        ],
    ),
    (
        "{type: integer, anyOf: [{minimum: 10}, {maximum: 5}]}",
        "7",
        &[
            "spec: Invalid value: \"\": \"spec\" must validate at least one schema (anyOf)",
            "spec: Invalid value: 7: spec in body should be greater than or equal to 10",
        ],
    ),
    (
        "{type: integer, not: {minimum: 5}}",
        "7",
        &["spec: Invalid value: \"\": \"spec\" must not validate the schema (not)"],
    ),
    (
        "{type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}",
        "{kind: Pod}",
        &["spec.apiVersion: Required value: must not be empty"],
    ),
    (
        "{type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}",
        "{apiVersion: v1, kind: Pod, metadata: {labels: 1}}",
        &[
            "spec.metadata: Invalid value: {\"labels\":1}: json: cannot unmarshal number into Go struct field ObjectMeta.labels of type map[string]string",
        ],
    ),
];

#[test]
fn values_are_held_against_their_schemas_in_kubernetes_words() {
    for (schema, given, want) in VALUES {
        assert_eq!(wrong(schema, given, None), *want, "{schema}: {given}");
    }
}

#[test]
fn what_did_not_change_is_not_held_against_a_schema_that_became_stricter() {
    let object = "{type: object, properties: {a: {type: integer, maximum: 5}, b: {type: integer, maximum: 5}}}";
    assert_eq!(wrong(object, "{a: 7, b: 1}", Some("{a: 7}")), Vec::<String>::new());
    assert_eq!(wrong(object, "{a: 7, b: 8}", Some("{a: 7}")).len(), 1);
    let list = "{type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [key], items: {type: object, properties: {key: {type: string}, v: {type: integer, maximum: 5}}}}";
    assert_eq!(wrong(list, "[{key: b, v: 1}, {key: a, v: 9}]", Some("[{key: a, v: 9}]")), Vec::<String>::new());
    let (short, old) = (list.replace("type: array", "type: array, maxItems: 1"), Some("[{key: a}, {key: b}]"));
    assert_eq!(wrong(&short, "[{key: b}, {key: a}]", old), Vec::<String>::new());
    assert_eq!(wrong(&short, "[{key: b}, {key: a, v: 1}]", old).len(), 1);
}

#[test]
fn an_embedded_object_needs_a_valid_type_and_name() {
    let schema = "{type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}";
    let found = wrong(schema, "{apiVersion: a/b/c, kind: 'A b', metadata: {name: '.', namespace: A}}", None);
    let fields: Vec<&str> = found.iter().map(|error| error.split(": Invalid value").next().unwrap()).collect();
    assert_eq!(fields, ["spec.apiVersion", "spec.kind", "spec.metadata.name", "spec.metadata.namespace"]);
    assert_eq!(wrong(schema, "{apiVersion: a/b, kind: Ab, metadata: {}}", None), Vec::<String>::new());
}

#[test]
fn texts_are_of_their_formats() {
    let table = [
        ("date-time", "2026-01-02T03:04:05Z", "yesterday"),
        ("duration", "1m30s", "soon"),
        ("duration", "7d", "7"),
        ("duration", "2 hours 30 minutes", "2 apples"),
        ("duration", "PT15M", "P1"),
        ("ipv4", "10.0.0.1", "10.0.0.256"),
        ("ipv6", "::1", "10.0.0.1"),
        ("cidr", "10.0.0.0/8", "10.0.0.0/33"),
        ("mac", "01:02:03:04:05:06", "01:02:03"),
        ("uuid4", "f47ac10b-58cc-4372-a567-0e02b2c3d479", "f47ac10b-58cc-1372-a567-0e02b2c3d479"),
        ("hostname", "a.example.com", "-a.example"),
        ("email", "a@example.com", "example.com"),
        ("uri", "https://example.com/x?y", "not a uri"),
        ("byte", "aGVsbG8=", "a"),
        ("k8s-short-name", "a-b", "A"),
    ];
    for (format, good, bad) in table {
        assert!(formats::is_valid(format, good), "{format}: {good}");
        assert!(!formats::is_valid(format, bad), "{format}: {bad}");
    }
}

#[test]
fn what_every_object_has_counts_as_there() {
    let schema = "{type: object, required: [kind, spec], allOf: [{required: [metadata]}], minProperties: 4}";
    let mut errors = Errors::new();
    validate_root(&Structural::parse(&read(schema)), &[], &|_| None, &mut errors);
    let told: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(told, ["Invalid value: 3:  in body should have at least 4 properties", "spec: Required value"]);
}
