use super::*;

fn read(yaml: &str) -> Value {
    serde_json::from_slice(&crate::codec::yaml::to_json(yaml).unwrap()).unwrap()
}

fn problems(schema: &str, has_status: bool) -> Vec<String> {
    let mut errors = Errors::new();
    check(&read(schema), has_status, &Path::Root.field("s"), &mut errors);
    errors.iter().map(ToString::to_string).collect()
}

/// A schema, and what is wrong with it.
const SCHEMAS: &[(&str, &[&str])] = &[
    ("{type: object, properties: {spec: {type: object, properties: {a: {type: string}}}}}", &[]),
    ("{}", &["s.type: Required value: must not be empty at the root"]),
    ("{type: array, items: {type: string}}", &["s.type: Invalid value: \"array\": must be object at the root"]),
    (
        "{type: object, additionalProperties: true}",
        &["s.additionalProperties: Forbidden: must not be used at the root"],
    ),
    (
        "{type: object, properties: {a: {}, b: {type: array}, c: {type: list}, d: {type: 'null'}}}",
        &[
            "s.properties[a].type: Required value: must not be empty for specified object fields",
            "s.properties[b].items: Required value: must be specified",
            "s.properties[c].type: Unsupported value: \"list\": supported values: \"array\", \"boolean\", \"integer\", \"number\", \"object\", \"string\"",
            "s.properties[d].type: Unsupported value: \"null\": supported values: \"array\", \"boolean\", \"integer\", \"number\", \"object\", \"string\"",
            "s.properties[d].type: Forbidden: type cannot be set to null, use nullable as an alternative",
        ],
    ),
    (
        "{type: object, properties: {a: {type: array, items: {}, uniqueItems: true}}}",
        &[
            "s.properties[a].items.type: Required value: must not be empty for specified array items",
            "s.properties[a].uniqueItems: Forbidden: uniqueItems cannot be set to true since the runtime complexity becomes quadratic",
        ],
    ),
    (
        "{type: object, properties: {a: {type: object, additionalProperties: false}, b: {type: object, properties: {x: {type: string}}, additionalProperties: {type: string}}}}",
        &["s.properties[b].additionalProperties: Forbidden: additionalProperties and properties are mutual exclusive"],
    ),
    (
        "{type: object, properties: {metadata: {type: object, description: d, default: {}}, kind: {type: integer}}}",
        &[
            "s.properties[kind].type: Invalid value: \"integer\": must be string",
            "s.properties[metadata]: Forbidden: must not specify anything other than name and generateName, but metadata is implicitly specified",
            "s.properties[metadata].default: Forbidden: must not be set in top-level metadata",
        ],
    ),
    (
        "{type: object, properties: {a: {type: integer, allOf: [{type: integer, minimum: 1}]}}, anyOf: [{properties: {b: {minimum: 1}}}]}",
        &[
            "s.properties[a].allOf[0].type: Forbidden: must be empty to be structural",
            "s.properties[b]: Required value: because it is defined in s.anyOf[0].properties[b]",
        ],
    ),
    (
        "{type: object, properties: {a: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}, b: {x-kubernetes-int-or-string: true, allOf: [{anyOf: [{type: integer}, {type: string}]}]}}}",
        &[],
    ),
    (
        "{type: object, properties: {a: {x-kubernetes-int-or-string: true, anyOf: [{type: string}]}, b: {x-kubernetes-int-or-string: true, x-kubernetes-preserve-unknown-fields: true}}}",
        &[
            "s.properties[a].anyOf[0].type: Forbidden: must be empty to be structural",
            "s.properties[b].x-kubernetes-preserve-unknown-fields: Invalid value: true: must be false if x-kubernetes-int-or-string is true",
        ],
    ),
    (
        "{type: object, properties: {l: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [key, other], items: {type: object, nullable: true, properties: {key: {type: string}}}}}}",
        &[
            "s.properties[l].x-kubernetes-list-map-keys: Invalid value: [\"key\",\"other\"]: entries must all be names of item properties",
            "s.properties[l].items.nullable: Forbidden: cannot be nullable when x-kubernetes-list-type is map",
            "s.properties[l].items.properties[key].default: Required value: this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property",
        ],
    ),
    (
        "{type: object, properties: {l: {type: string, x-kubernetes-list-type: bag}}}",
        &[
            "s.properties[l].type: Invalid value: \"string\": must be array if x-kubernetes-list-type is specified",
            "s.properties[l].x-kubernetes-list-type: Unsupported value: \"bag\": supported values: \"atomic\", \"set\", \"map\"",
        ],
    ),
    (
        "{type: object, properties: {a: {type: integer, default: x}, b: {type: object, properties: {c: {type: string}}, default: {d: 1}}, c: {type: object, required: [d], properties: {d: {type: string, default: x}}, default: {}}}}",
        &[
            "s.properties[a].default: Invalid value: \"string\":  in body must be of type integer: \"string\"",
            "s.properties[b].default: Invalid value: {\"d\":1}: must not have unknown fields",
            "s.properties[c].default.d: Required value",
        ],
    ),
    (
        "{type: object, properties: {a: {$ref: '#/x', type: string}}}",
        &["s.properties[a].$ref: Forbidden: $ref is not supported"],
    ),
    (
        "{type: object, properties: {e: {type: object, x-kubernetes-embedded-resource: true}}}",
        &[
            "s.properties[e].properties: Required value: must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields",
        ],
    ),
    (
        "{type: object, x-kubernetes-validations: [{rule: ' '}, {rule: \"a\\nb\"}, {rule: a, reason: Odd}]}",
        &[
            "s.x-kubernetes-validations[0].rule: Required value: rule is not specified",
            "s.x-kubernetes-validations[1].message: Required value: message must be specified if rule contains line breaks",
            "s.x-kubernetes-validations[2].reason: Unsupported value: \"Odd\": supported values: \"FieldValueDuplicate\", \"FieldValueForbidden\", \"FieldValueInvalid\", \"FieldValueRequired\"",
        ],
    ),
];

#[test]
fn mistakes_in_schemas_are_told_with_their_paths() {
    for (schema, want) in SCHEMAS {
        assert_eq!(problems(schema, false), *want, "{schema}");
    }
    let bad_pattern = problems("{type: object, properties: {a: {type: string, pattern: '['}}}", false);
    assert!(bad_pattern[0].starts_with("s.properties[a].pattern: Invalid value: \"[\": must be a valid regular"));
}

#[test]
fn a_schema_with_a_status_apart_has_its_rules_below_the_root() {
    let told = |schema: &str| problems(schema, true);
    assert_eq!(
        told("{type: object, description: d, x-kubernetes-preserve-unknown-fields: true}"),
        Vec::<String>::new()
    );
    let found = told("{type: object, maxProperties: 1}");
    assert!(found[0].starts_with("s: Invalid value: {") && found[0].contains(": only [Description Type"), "{found:?}");
}
