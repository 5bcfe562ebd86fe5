//! Compares the schema tables with the published schema, for missing and extra fields.

use std::collections::BTreeSet;

use apimachinery::schema::type_named;
use serde_json::Value;

/// Generated from k8s-openapi. With its feature `schemars`, every build would compile all the schemas instead.
const PUBLISHED: &str = include_str!("../../../apiserver/descriptions/descriptions.json");

/// What belongs to features that are off, which the tables leave out.
const OFF: [&str; 4] = [
    "resource/v1.DeviceCounterConsumption.compatibilityGroups",
    "resource/v1.DeviceDerivedAttribute",
    "resource/v1.DeviceSubRequest.derivedAttributes",
    "resource/v1.ExactDeviceRequest.derivedAttributes",
];

/// The name of a type in the tables, from its name in the published schema.
fn our_name(name: &str) -> Option<String> {
    let prefixes = [
        "io.k8s.api.",
        "io.k8s.apimachinery.pkg.apis.",
        "io.k8s.apiextensions-apiserver.pkg.apis.",
        "io.k8s.kube-aggregator.pkg.apis.",
    ];
    let rest = prefixes.iter().find_map(|prefix| name.strip_prefix(prefix))?;
    let (package, name) = rest.rsplit_once('.')?;
    Some(format!("{}.{name}", package.replace('.', "/")))
}

#[test]
fn every_type_has_exactly_the_published_fields() {
    let published: Value = serde_json::from_str(PUBLISHED).unwrap();
    let (mut compared, mut different) = (0, vec![]);
    for (name, schema) in published["types"].as_object().unwrap() {
        let mut published = BTreeSet::from_iter(schema["fields"].as_object().unwrap().keys().map(String::as_str));
        published.extend(schema["undescribed"].as_array().into_iter().flatten().filter_map(Value::as_str));
        // In the tables, this beta shares most of its types with the stable version.
        if published.is_empty() || name.contains(".resource.v1beta1.") {
            continue;
        }
        let name = our_name(name).unwrap_or_else(|| panic!("{name}: no such package"));
        if OFF.contains(&name.as_str()) {
            continue;
        }
        let ty = type_named(&name).unwrap_or_else(|| panic!("{name} is missing in the tables"));
        published.retain(|key| !(ty.object && matches!(*key, "kind" | "apiVersion")));
        let ours: BTreeSet<&str> = ty.fields.iter().map(|field| field.name).collect();
        for field in ours.symmetric_difference(&published) {
            let place = format!("{name}.{field}");
            if !OFF.contains(&place.as_str()) {
                different.push(place);
            }
        }
        compared += published.len();
    }
    assert_eq!(different, Vec::<String>::new());
    assert!(compared > 1000, "only {compared} fields were compared");
}
