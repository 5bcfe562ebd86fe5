use super::*;
use crate::groups::kinds::KINDS;
use crate::groups::kinds::testing::{advice, created, errors, row, update_errors};

const TABS: &str = "
metadata: {name: tabs.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: tabs, kind: Tab, shortNames: [tb]}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {a: {type: string}}}}}}}
";

fn with(change: &[(&str, &str)]) -> String {
    change.iter().fold(TABS.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "{from}");
        text.replace(from, to)
    })
}

#[test]
fn names_and_conversion_have_defaults() {
    let definition = created(&KIND, TABS);
    assert_eq!(definition.str_at("spec.names.singular"), "tab");
    assert_eq!(definition.str_at("spec.names.listKind"), "TabList");
    assert_eq!(definition.str_at("spec.conversion.strategy"), "None");
    assert_eq!(definition.body.items_at("status.storedVersions")[0].as_str(), Some("v1"));

    let listed = "
        metadata: {name: tabs.a.b, creationTimestamp: '2026-01-01T00:00:00Z'}
        spec:
          group: a.b
          scope: Cluster
          names: {kind: Tab, shortNames: [t, tb]}
          versions: [{name: v2, served: true}, {name: v1, served: true, storage: true}, {name: v3, served: false}]";
    assert_eq!(
        row(&KIND, listed),
        "tabs.a.b | Cluster | v1(storage),v2 | 2026-01-01T00:00:00Z | a.b | Tab | t,tb | false"
    );
}

/// Replacements in a good definition, and what is wrong with what comes out.
type Case<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str]);

fn check(table: &[Case<'_>]) {
    for (change, want) in table {
        assert_eq!(errors(&KIND, &with(change)), *want, "{change:?}");
    }
}

#[test]
fn mistakes_in_names_and_scope_are_told_with_their_paths() {
    let label = &apimachinery::names::dns1035_label("t_")[0];
    check(&[
        (&[], &[]),
        (
            &[("name: tabs.example.com", "name: tabs")],
            &["metadata.name: Invalid value: \"tabs\": must be spec.names.plural+\".\"+spec.group"],
        ),
        (
            &[("tabs.example.com", "tabs.tabs.k8s.io"), ("group: example.com", "group: tabs.k8s.io")],
            &[
                "metadata.annotations[api-approved.kubernetes.io]: Required value: protected groups must have approval annotation \"api-approved.kubernetes.io\", see https://github.com/kubernetes/enhancements/pull/1111",
            ],
        ),
        (
            &[("tabs.example.com", "tabs.example"), ("group: example.com", "group: example")],
            &["spec.group: Invalid value: \"example\": should be a domain with at least one dot"],
        ),
        (
            &[("scope: Namespaced", "scope: World")],
            &["spec.scope: Unsupported value: \"World\": supported values: \"Cluster\", \"Namespaced\""],
        ),
        (
            &[("storage: true", "storage: false")],
            &[
                "spec.versions: Invalid value: [{\"Name\":\"v1\",\"Served\":true,\"Storage\":false,\"Deprecated\":false,\"DeprecationWarning\":null,\"Schema\":null,\"Subresources\":null,\"AdditionalPrinterColumns\":null,\"SelectableFields\":null}]: must have exactly one version marked as storage version",
                "status.storedVersions: Invalid value: null: must have at least one stored version",
            ],
        ),
        (
            &[("kind: Tab", "kind: T_"), ("scope: Namespaced", "scope: Namespaced\n  conversion: {}")],
            &[
                &format!("spec.names.singular: Invalid value: \"t_\": {label}"),
                &format!(
                    "spec.names.kind: Invalid value: \"T_\": may have mixed case, but should otherwise match: {label}"
                ),
                &format!(
                    "spec.names.listKind: Invalid value: \"T_List\": may have mixed case, but should otherwise match: {label}"
                ),
                "spec.conversion.strategy: Required value",
            ],
        ),
        (
            &[("storage: true", "storage: true, deprecationWarning: old")],
            &["spec.versions[0].deprecationWarning: Invalid value: \"old\": can only be set for deprecated versions"],
        ),
    ]);
    assert!(errors(&KIND, "metadata: {name: a.b}").len() > 5);
}

#[test]
fn mistakes_in_versions_are_told_with_their_paths() {
    check(&[
        (
            &[("scope: Namespaced", "scope: Namespaced\n  conversion: {strategy: Webhook}")],
            &[
                "spec.conversion.webhookClientConfig: Required value: required when strategy is set to Webhook",
                "spec.conversion.conversionReviewVersions: Required value",
            ],
        ),
        (
            &[("scope: Namespaced", "scope: Namespaced\n  preserveUnknownFields: true")],
            &[
                "spec.preserveUnknownFields: Invalid value: true: cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead",
            ],
        ),
        (
            &[("a: {type: string}", "a: {}")],
            &[
                "spec.validation.openAPIV3Schema.properties[spec].properties[a].type: Required value: must not be empty for specified object fields",
            ],
        ),
        (
            &[(
                "storage: true,",
                "storage: true, additionalPrinterColumns: [{name: A, type: text, jsonPath: spec}], selectableFields: [{jsonPath: .spec.b}], subresources: {scale: {specReplicasPath: .replicas, statusReplicasPath: .status.replicas}},",
            )],
            &[
                "spec.subresources.scale.specReplicasPath: Invalid value: \".replicas\": should be a json path under .spec",
                "spec.additionalPrinterColumns[0].type: Invalid value: \"text\": must be one of boolean,date,integer,number,string",
                "spec.additionalPrinterColumns[0].JSONPath: Invalid value: \"spec\": must be a simple json path starting with .",
                "spec.selectableFields[0].jsonPath: Invalid value: \".spec.b\": is an invalid path: does not refer to a valid field",
            ],
        ),
        (
            &[(
                "  - {name: v1",
                "  - {name: v2, schema: {openAPIV3Schema: {type: object, properties: {b: {}}}}}\n  - {name: v1",
            )],
            &[
                "spec.versions[0].schema.openAPIV3Schema.properties[b].type: Required value: must not be empty for specified object fields",
            ],
        ),
    ]);
}

#[test]
fn group_and_plural_never_change() {
    let other = with(&[("tabs.example.com", "tabs.other.com"), ("group: example.com", "group: other.com")]);
    let found = update_errors(&KIND, TABS, &other);
    assert!(found.contains(&"spec.group: Invalid value: \"other.com\": field is immutable".to_owned()), "{found:?}");
    // The scope may change until the definition has its names.
    assert_eq!(update_errors(&KIND, TABS, &with(&[("Namespaced", "Cluster")])), Vec::<String>::new());
}

fn settled(definition: &Object, others: &[&Object]) -> Object {
    let now = "2026-01-01T00:00:00Z";
    settle(definition, others.iter().copied(), KINDS.iter().copied(), now)
}

fn conditions(definition: &Object) -> Vec<String> {
    let conditions = definition.body.items_at("status.conditions").iter();
    conditions.map(|one| format!("{}={} {}", one.str_at("type"), one.str_at("status"), one.str_at("reason"))).collect()
}

#[test]
fn who_has_a_name_keeps_it() {
    let first = settled(&created(&KIND, TABS), &[]);
    assert_eq!(conditions(&first), ["NamesAccepted=True NoConflicts", "Established=True InitialNamesAccepted"]);
    assert_eq!(first.str_at("status.acceptedNames.listKind"), "TabList");
    assert_eq!(settled(&first, &[&first]), first, "once is enough");
    let second = with(&[
        ("tabs.example.com", "others.example.com"),
        ("plural: tabs, kind: Tab", "plural: others, singular: other, kind: Tab"),
    ]);
    let second = settled(&created(&KIND, &second), &[&first]);
    assert_eq!(conditions(&second), ["NamesAccepted=False KindConflict", "Established=False NotAccepted"]);
    assert_eq!(second.body.items_at("status.conditions")[0].str_at("message"), "\"Tab\" is already in use");
    // When the first is gone, its names are free.
    let second = settled(&second, &[]);
    assert_eq!(conditions(&second), ["NamesAccepted=True NoConflicts", "Established=True InitialNamesAccepted"]);
}

#[test]
fn objects_go_before_their_definition() {
    let mut definition = created(&KIND, TABS);
    (KIND.on_delete)(&mut definition);
    assert_eq!(definition.finalizers().collect::<Vec<_>>(), [CLEANUP_FINALIZER]);
}

#[test]
fn rules_in_cel_are_accepted_without_a_warning() {
    let with_rules =
        with(&[("a: {type: string}", "a: {type: string, x-kubernetes-validations: [{rule: 'self != \"\"'}]}")]);
    assert_eq!(errors(&KIND, &with_rules), Vec::<String>::new());
    assert!(advice(&KIND, &with_rules).is_empty());
}

#[test]
fn what_a_schema_says_in_vain_is_told() {
    let odd = "a: {type: string, format: odd}, b: {type: array, x-kubernetes-list-type: set, items: {type: array, items: {type: string}}}";
    assert_eq!(
        advice(&KIND, &with(&[("a: {type: string}", odd)])),
        [
            "unrecognized format \"odd\"",
            "x-kubernetes-list-type: set for items of type \"array\" is not supported by server-side apply or CEL validation rules",
        ]
    );
}

#[test]
fn conditions_report_an_invalid_ca_and_the_approval_of_a_protected_group() {
    let reasons = |definition: &Object| -> Vec<String> {
        let settled = settled(definition, &[]);
        let conditions = settled.body.items_at("status.conditions").iter().skip(1);
        conditions.map(|one| format!("{} {}", one.str_at("status"), one.str_at("reason"))).collect()
    };
    let mut definition = created(&KIND, TABS);
    definition.set("spec.conversion.webhook.clientConfig.caBundle", "Cg==");
    assert_eq!(reasons(&definition), ["False InvalidCABundle"]);
    for (approval, want) in
        [("https://example.com/1", "True ApprovedAnnotation"), ("unapproved", "False UnapprovedAnnotation")]
    {
        let yaml = format!(
            "metadata: {{annotations: {{api-approved.kubernetes.io: '{approval}'}}}}\nspec: {{group: a.k8s.io}}"
        );
        let definition = crate::groups::kinds::testing::defaulted(&KIND, &yaml);
        assert_eq!(reasons(&definition), ["True InitialNamesAccepted", want]);
    }
}
