//! Histories as the master returns them, and what is printed.

use serde_json::json;

use super::*;
use crate::any_kind::Type;

const ALL: Options = Options { limit: LIMIT, before: None, reveal: false };

fn entry(manager: &str, second: u32, keys: &[&str]) -> Value {
    let fields: serde_json::Map<_, _> = keys.iter().map(|key| (format!("f:{key}"), json!({}))).collect();
    json!({"manager": manager, "operation": "Update", "time": time(second), "fieldsV1": {"f:data": fields}})
}

fn time(second: u32) -> String {
    format!("2030-01-01T00:00:{second:02}Z")
}

fn version(revision: u32, r#type: &str, data: Value, entries: &[Value]) -> Value {
    let metadata = json!({"managedFields": entries, "name": "c", "resourceVersion": revision.to_string()});
    let object = if data.is_null() { Value::Null } else { json!({"data": data, "metadata": metadata}) };
    json!({"revision": revision, "type": r#type, "observedTime": time(revision), "object": object})
}

/// `versions` are oldest first.
fn printed(kind: &'static str, versions: &[Value], options: Options) -> String {
    let versions: Vec<&Value> = versions.iter().rev().collect();
    let response = json!({"compactedRevision": 5, "compactedTime": time(5), "versions": versions});
    let subject = Subject::new(&Type::new("v1", kind, "things", true), "default", "c");
    build(&subject, response, options).map_or_else(|failure| failure.to_string(), |history| render(&history, false))
}

fn life() -> Vec<Value> {
    let both = [entry("helm", 10, &["a"]), entry("kubectl", 10, &["b"])];
    vec![
        version(10, "created", json!({"a": "one"}), &both[..1]),
        version(11, "modified", json!({"a": "one", "b": "two"}), &both),
        version(12, "modified", json!({"a": "uno", "b": "two"}), &both),
        version(20, "modified", json!({"b": "two"}), &both[1..]),
        version(30, "deleted", Value::Null, &[]),
    ]
}

#[test]
fn each_revision_is_a_diff_with_its_writer_where_that_is_known() {
    let expected = "\
revision 10: created at 2030-01-01T00:00:10Z by helm (Update)
+ data:
+   a: one
+ metadata:
+   name: c

revision 11: modified at 2030-01-01T00:00:10Z by kubectl (Update)
  data:
    a: one
+   b: two
  metadata:
    name: c

revision 12: modified at 2030-01-01T00:00:10Z by helm (Update)
  data:
-   a: one
+   a: uno
    b: two
  metadata:

revision 20: modified at 2030-01-01T00:00:20Z
  data:
-   a: uno
    b: two
  metadata:

revision 30: deleted at 2030-01-01T00:00:30Z
- data:
-   b: two
- metadata:
-   name: c

This history begins with the object's creation. All changes since 2030-01-01T00:00:05Z (revision 5) are retained.";
    assert_eq!(printed("ConfigMap", &life(), ALL), expected);
}

#[test]
fn it_says_how_far_back_it_reaches() {
    let compacted = printed("ConfigMap", &life()[3..], ALL);
    assert!(
        compacted.starts_with("revision 20: oldest retained state at 2030-01-01T00:00:20Z\n+ data:"),
        "{compacted}"
    );
    assert!(compacted.contains("History reaches back to 2030-01-01T00:00:05Z (revision 5)"), "{compacted}");
    let limited = printed("ConfigMap", &life()[2..], Options { limit: 2, ..ALL });
    assert!(limited.starts_with("revision 20: modified") && limited.contains("--before 20"), "{limited}");
    assert!(printed("ConfigMap", &[], ALL).contains("has not existed since 2030-01-01T00:00:05Z"));
}

#[test]
fn a_secret_shows_that_it_changed_but_not_its_values() {
    let mut versions = [
        version(10, "created", json!({"a": "aHVudGVyMg==", "b": "c2FtZQ=="}), &[]),
        version(11, "modified", json!({"a": "bmV3ZXI=", "b": "c2FtZQ=="}), &[]),
    ];
    let applied = r#"{"stringData":{"a":"hunter2"}}"#;
    versions[0]["object"]["metadata"]["annotations"] = json!({"copy": "is hunter2", "owner": "shop"});
    versions[1]["object"]["metadata"]["annotations"] = json!({"applied": applied, "owner": "shop"});
    let hidden = printed("Secret", &versions, ALL);
    assert!(["aHVu", "bmV3", "c2Ft", "hunter2"].iter().all(|value| !hidden.contains(value)), "{hidden}");
    assert!(hidden.contains("-   a: (hidden value 1)\n+   a: (hidden value 2)\n    b: (hidden value 1)"), "{hidden}");
    assert!(hidden.contains("owner: shop") && hidden.ends_with("--reveal shows them."), "{hidden}");
}

#[test]
fn a_revealed_secret_is_text_unless_it_is_binary() {
    let versions = [
        version(10, "created", json!({"a": "aHVudGVyMg==", "b": "/w=="}), &[]),
        version(11, "modified", json!({"a": "bmV3ZXI="}), &[]),
        version(12, "deleted", Value::Null, &[]),
    ];
    let revealed = printed("Secret", &versions, Options { reveal: true, ..ALL });
    assert!(revealed.contains("+ data:\n+   b: /w==\n"), "{revealed}");
    assert!(revealed.contains("  stringData:\n-   a: hunter2\n+   a: newer\n"), "{revealed}");
}

#[test]
fn escape_sequences_stay_text() {
    let versions = [version(10, "created", json!({"a\u{9b}": "\x1b[2J\r"}), &[entry("\x1b]0;x\x07", 10, &["a"])])];
    let text = printed("ConfigMap", &versions, ALL);
    assert!(text.contains("[2J") && text.chars().all(|it| it == '\n' || !it.is_control()), "{text:?}");
}

#[test]
fn a_gap_names_the_path_of_what_follows() {
    let pod = |image| diff::yaml(json!({"spec": {"containers": [{"a": 1, "b": 2, "c": 3, "image": image}]}}));
    let lines = diff::lines(&pod("one"), &pod("two"), std::time::Instant::now() + diff::TIME_MAX);
    assert_eq!((lines[0].op, lines[0].text.as_str()), ('@', "spec.containers"));
    assert_eq!(lines.iter().map(|line| line.op).collect::<String>(), "@  -+");
}
