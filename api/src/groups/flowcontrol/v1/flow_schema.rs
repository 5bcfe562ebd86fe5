//! `FlowSchema`: classifies requests into flows, and assigns their priority level.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{View as _, flowcontrol::v1::FlowSchema},
};

use super::{conditions, fixed};
use crate::meta::shown_in_full;
use crate::strategy::{Generation, Kind, Scope, Subresource};
use crate::table::{Cell, age_column, column, name_column};

mod rules;

const PRECEDENCE_MAX: i64 = 10000;
const PRECEDENCE_DEFAULT: i64 = 1000;
/// The only schema that can come first of all.
const EXEMPT: &str = "exempt";
const METHODS: [&str; 2] = ["ByNamespace", "ByUser"];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "flowschemas",
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        column("PriorityLevel", "The priority level of the requests."),
        column("MatchingPrecedence", "The matching precedence; the lowest number wins."),
        column("DistinguisherMethod", "The distinguisher method of the schema's flows."),
        age_column(),
        column("MissingPL", "Whether the priority level does not exist."),
    ],
    cells,
    generation: Generation::Spec,
    defaults: |schema: &mut Struct| {
        let mut schema = FlowSchema::edit(schema);
        if schema.view().spec().matching_precedence() == 0 {
            schema.spec().matching_precedence().set(PRECEDENCE_DEFAULT);
        }
    },
    check,
    check_status_update: |new, _, errors| conditions::check(new, errors),
    ..Kind::BASE.for_type(&types::FLOWCONTROL_V1_FLOW_SCHEMA)
};

fn cells(schema: &Object) -> Vec<Cell> {
    let spec = FlowSchema::of(schema).spec();
    let method = match spec.distinguisher_method().type_() {
        "" => "<none>",
        method => method,
    };
    let conditions = FlowSchema::of(schema).status().conditions();
    let dangling = conditions.iter().find(|condition| condition.type_() == "Dangling");
    vec![
        spec.priority_level_configuration().name().into(),
        Cell::Int(spec.matching_precedence()),
        method.into(),
        dangling.map_or("?", |condition| condition.status()).into(),
    ]
}

fn check(schema: &Object, errors: &mut Errors) {
    let spec = FlowSchema::of(schema).spec();
    let path = Path::SPEC;
    let (precedence, precedence_path) = (spec.matching_precedence(), path.field("matchingPrecedence"));
    if precedence <= 0 {
        errors.invalid(&precedence_path, precedence, "must be a positive value");
    }
    if precedence > PRECEDENCE_MAX {
        errors.invalid(&precedence_path, precedence, format!("must not be greater than {PRECEDENCE_MAX}"));
    }
    if precedence == 1 && schema.name() != EXEMPT {
        let detail = "only the schema named 'exempt' may have matchingPrecedence 1";
        errors.invalid(&precedence_path, precedence, detail);
    }
    let method = spec.distinguisher_method();
    if method.is_set() && !METHODS.contains(&method.type_()) {
        let path = path.field("distinguisherMethod");
        errors.not_supported(&path.field("type"), shown_in_full(method.as_node()), &METHODS);
    }
    let level = spec.priority_level_configuration().name();
    let level_path = path.field("priorityLevelConfiguration");
    if level.is_empty() {
        errors.required(&level_path.field("name"), "must reference a priority level");
    } else {
        errors.check(&level_path.field("name"), level, names::dns1123_subdomain);
    }
    for (path, rule) in path.field("rules").items(spec.rules()) {
        rules::check(rule, &path, errors);
    }
    conditions::check(schema, errors);
    fixed::check(schema, &fixed::SCHEMAS, errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, row};

    fn with_rule(rule: &str) -> String {
        format!("spec: {{priorityLevelConfiguration: {{name: p}}, rules: [{{{rule}}}]}}")
    }

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {priorityLevelConfiguration: {name: p}, distinguisherMethod: {type: ByUser}}", &[]),
            (
                &KIND,
                "spec: {matchingPrecedence: 1, distinguisherMethod: {type: ByMood}}",
                &[
                    "spec.matchingPrecedence: Invalid value: 1: only the schema named 'exempt' may have matchingPrecedence 1",
                    "spec.distinguisherMethod.type: Unsupported value: {\"Type\":\"ByMood\"}: supported values: \"ByNamespace\", \"ByUser\"",
                    "spec.priorityLevelConfiguration.name: Required value: must reference a priority level",
                ],
            ),
            (
                &KIND,
                "spec: {matchingPrecedence: 10001, priorityLevelConfiguration: {name: p}}",
                &["spec.matchingPrecedence: Invalid value: 10001: must not be greater than 10000"],
            ),
        ]);
        assert_eq!(created(&KIND, "spec: {}").body.i64_at("spec.matchingPrecedence"), Some(1000));
        let yaml = "spec: {matchingPrecedence: 7, priorityLevelConfiguration: {name: p}}\nstatus: {conditions: [{type: Dangling, status: 'False'}]}";
        assert_eq!(row(&KIND, yaml), "web | p | 7 | <none> | <unknown> | False");
    }

    #[test]
    fn rules_name_somebody_and_something() {
        check_all(&[
            (
                &KIND,
                &with_rule(
                    "subjects: [{kind: Group, group: {name: g}}], resourceRules: [{verbs: [get], apiGroups: [''], resources: [pods], namespaces: ['*']}]",
                ),
                &[],
            ),
            (
                &KIND,
                &with_rule("subjects: []"),
                &[
                    "spec.rules[0].subjects: Required value: subjects must contain at least one value",
                    "spec.rules[0]: Required value: at least one of resourceRules and nonResourceRules has to be non-empty",
                ],
            ),
            (
                &KIND,
                &with_rule(
                    "subjects: [{kind: User, group: {name: g}}, {kind: Cat}, {kind: ServiceAccount, serviceAccount: {name: '*'}}], nonResourceRules: [{verbs: ['*', get], nonResourceURLs: [a, /a*b, //]}]",
                ),
                &[
                    "spec.rules[0].subjects[0].user: Required value: user is required when subject kind is 'User'",
                    "spec.rules[0].subjects[0].group: Forbidden: group is forbidden when subject kind is not 'Group'",
                    "spec.rules[0].subjects[1].kind: Unsupported value: \"Cat\": supported values: \"Group\", \"ServiceAccount\", \"User\"",
                    "spec.rules[0].subjects[2].serviceAccount.namespace: Required value: must specify namespace for service account",
                    "spec.rules[0].nonResourceRules[0].verbs: Invalid value: [\"*\",\"get\"]: if '*' is present, must not specify other verbs",
                    "spec.rules[0].nonResourceRules[0].nonResourceURLs[0]: Invalid value: \"a\": must start with slash",
                    "spec.rules[0].nonResourceRules[0].nonResourceURLs[1]: Invalid value: \"/a*b\": wildcard can only do suffix matching",
                    "spec.rules[0].nonResourceRules[0].nonResourceURLs[2]: Invalid value: \"//\": must not contain double slash",
                ],
            ),
        ]);
    }
}
