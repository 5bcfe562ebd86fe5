use std::fmt::Write;

use serde_json::json;

use super::table::{Entry, TABLE};
use super::*;
use crate::pod::fixture::pod;

/// The fields of the schema that `entries` lack, and those that they name though no pod can have them.
fn mismatches(entries: &[Entry]) -> (Vec<String>, Vec<String>) {
    let each = entries
        .iter()
        .flat_map(|(of, fields, support)| fields.split(' ').map(move |field| (format!("{of}.{field}"), *support)));
    let mut unvisited: Vec<(String, Support)> = each.collect();
    let (mut missing, mut seen) = (Vec::new(), BTreeSet::new());
    let mut types = vec![&CORE_V1_POD_SPEC];
    while let Some(schema) = types.pop() {
        if !seen.insert(schema.name) {
            continue;
        }
        for field in schema.fields {
            let name = format!("{}.{}", schema.name, field.name);
            match unvisited.iter().position(|(known, _)| *known == name).map(|at| unvisited.remove(at).1) {
                Some(Support::Honoured) => types.extend(inner_type(&field.kind)),
                Some(_) => {}
                None => missing.push(name),
            }
        }
    }
    (missing, unvisited.into_iter().map(|(name, _)| name).collect())
}

#[test]
fn every_field_of_the_schema_is_in_the_table_once() {
    assert_eq!(mismatches(TABLE), (Vec::new(), Vec::new()));
}

#[test]
fn a_forgotten_field_and_a_doubled_one_are_noticed() {
    let mut entries: Vec<Entry> = TABLE.iter().copied().filter(|(of, ..)| *of != "SleepAction").collect();
    entries.push(("Sysctl", "name", Support::Refused("")));
    assert_eq!(mismatches(&entries), (vec!["SleepAction.seconds".to_owned()], vec!["Sysctl.name".to_owned()]));
}

#[test]
fn what_is_not_honoured_is_named_by_its_path() {
    let findings = check(&pod(json!({
        "affinity": { "podAffinity": {}, "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [] } },
        "evictionResponders": [],
        "volumes": [
            { "name": "unused", "flocker": { "datasetName": "u" } },
            { "name": "data", "flocker": { "datasetName": "c" } },
        ],
        "containers": [{
            "name": "a",
            "volumeMounts": [{ "name": "data", "mountPath": "/d" }],
            "lifecycle": { "preStop": { "tcpSocket": { "port": 80 } } },
        }],
    })));
    let paths = |sentences: &[String]| -> Vec<String> {
        sentences.iter().map(|sentence| sentence.split(' ').next().unwrap().to_owned()).collect()
    };
    assert_eq!(paths(&findings.refused), ["spec.volumes[1].flocker"]);
    assert_eq!(paths(&findings.not_enforced), ["spec.containers[0].lifecycle.preStop.tcpSocket"]);
    assert_eq!(findings.refusal().unwrap().reason, REASON);
    assert_eq!(check(&crate::pod::fixture::single("Always")), Findings::default());
}

const INTRODUCTION: &str = "# Pod fields

What becomes of each field of a pod's `spec`. None is silently ignored. This page is generated from
`node-agent/src/pod/admission/fields/table.rs`: run `UPDATE_EXPECT=1 cargo test --workspace --lib the_reference_page`.
[Pods on a node](pods.md) describes admission, probes, restarts and resizing.
";

fn section(page: &mut String, title: &str, text: &str, heading: &str, note: fn(Support) -> Option<&'static str>) {
    let (heading, rule) = if heading.is_empty() { (String::new(), "") } else { (format!(" {heading} |"), "---|") };
    write!(page, "\n## {title}\n\n{text}\n\n| type | fields |{heading}\n|---|---|{rule}\n").unwrap();
    for (of, fields, support) in TABLE {
        if let Some(note) = note(*support) {
            let note = if note.is_empty() { String::new() } else { format!(" {note} |") };
            writeln!(page, "| {of} | `{}` |{note}", fields.replace(' ', "`, `")).unwrap();
        }
    }
}

#[test]
fn the_reference_page_is_the_table() {
    let mut page = INTRODUCTION.to_owned();
    let text = "The pod stays Pending with the reason `Unsupported` and a Warning Event, both of which name the field.\n\
                A volume that no container mounts does not count.";
    section(&mut page, "Refused", text, "what to do", |support| match support {
        Support::Refused(advice) => Some(advice),
        _ => None,
    });
    let text = "The pod runs and gets a Warning Event with the reason `NotEnforced`.";
    section(&mut page, "Not enforced", text, "effect", |support| match support {
        Support::NotEnforced(effect) => Some(effect),
        _ => None,
    });
    let text = "These fields, and all below them, are not the node's to act on.";
    section(&mut page, "Handled elsewhere", text, "where", |support| match support {
        Support::Elsewhere(whose) => Some(whose),
        _ => None,
    });
    let text = "The node does what the kubelet with containerd does.";
    section(&mut page, "Honoured", text, "", |support| (support == Support::Honoured).then_some(""));
    expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/pod-fields.md")].assert_eq(&page);
}
