//! Keeps secrets out of a bundle's logs. Allow-lists choose the lines and fields, and what remains is scrubbed of known shapes.

use std::sync::LazyLock;

use kontiki_access::service_report::HIDDEN;
use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// How the names of our crates begin. A library may log whole responses, as kube does when it cannot decode one.
const TARGETS: [&str; 7] = ["apiserver", "client", "controllers", "kontiki", "node_agent", "scheduler", "store"];
/// Debug lines may quote anything.
const LEVELS: [&str; 3] = ["INFO", "WARN", "ERROR"];
/// The fields whose text is kept. `why`, `problem` and `body` must stay out: they repeat hooks' output, manifests and objects.
const FIELDS: &str = "address claim code container controller dir error file image leader master member message name \
    namespace node object path peer phase pod reason resource symptom to uid until user verb version volume";
/// How the plain lines begin that say why a process has ended: its last error, the place of a panic, and systemd's.
const PLAIN_LINES: [&str; 3] = ["error: ", "thread '", "kontiki-"];

/// Each match is hidden, except for its first group.
static SHAPES: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let patterns = [
        // PEM, and refusals that may repeat what an object holds.
        r"(?s)()-----BEGIN.*",
        r"(denied (?:the )?request|is invalid): .*",
        // Errors quote the input that they refuse. If that has several lines, the first has an odd number of quotes.
        r#"(?m)^([^"\n]*)"[^"\n]*(?:"[^"\n]*"[^"\n]*)*$"#,
        r#"()(?:".*"|\B'.*'\B)"#,
        // A URL with a user part, and the path and query of any other.
        r"(://)\S*@\S*",
        r"(://[^/?#\s]*[/?#])\S+",
        r"(\?)\w+=\S*",
        r"(?i)((?:token|pass|secret|key|credential)\w*=|bearer |basic )\S+",
        // Join tokens, JWTs, recovery keys, bootstrap tokens, keys in base64, and anything else that is long enough to be a key.
        r"()(?:kontiki1\.|eyJ|AGE-SECRET-KEY-)\S+",
        r"()\b[a-z0-9]{6}\.[a-z0-9]{16}\b",
        r"()[A-Za-z0-9+/]{42,}=",
        r"()[A-Za-z0-9+=]{40,}",
    ];
    patterns.iter().map(|pattern| Regex::new(pattern).expect("the patterns are valid")).collect()
});

#[derive(Serialize, Deserialize)]
struct Line {
    timestamp: String,
    level: String,
    fields: Map<String, Value>,
    target: String,
    #[serde(default)]
    spans: Vec<Map<String, Value>>,
}

pub(super) fn scrub(text: &str) -> String {
    let replacement = format!("${{1}}{HIDDEN}");
    SHAPES.iter().fold(text.to_owned(), |text, shape| shape.replace_all(&text, &replacement).into_owned())
}

pub(super) fn filter_log(log: &str) -> String {
    log.lines().filter_map(filter_line).map(|line| line + "\n").collect()
}

fn filter_line(text: &str) -> Option<String> {
    let Ok(mut line) = serde_json::from_str::<Line>(text) else {
        return PLAIN_LINES.iter().any(|start| text.starts_with(start)).then(|| scrub(text));
    };
    if !LEVELS.contains(&line.level.as_str()) || !TARGETS.iter().any(|start| line.target.starts_with(start)) {
        return None;
    }

    for (name, value) in line.fields.iter_mut().chain(line.spans.iter_mut().flatten()) {
        match value {
            Value::Bool(_) | Value::Number(_) => {}
            // Further lines are the output of a program.
            Value::String(text) if FIELDS.split(' ').any(|field| field == name) => {
                *text = scrub(text.lines().next().unwrap_or_default());
            }
            _ => *value = HIDDEN.into(),
        }
    }
    serde_json::to_string(&line).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn line(level: &str, target: &str, fields: Value) -> String {
        let spans = json!([{ "name": "pod_worker", "pod": "web", "later": "PLANTED" }]);
        json!({ "timestamp": "now", "level": level, "target": target, "fields": fields, "spans": spans }).to_string()
    }

    #[test]
    fn only_known_lines_and_fields_are_kept() {
        let message = || json!({ "message": "PLANTED" });
        let log = [
            line("WARN", "store::raft", json!({ "message": "it failed\nPLANTED", "term": 7, "why": "PLANTED" })),
            line("DEBUG", "store::raft", message()),
            line("WARN", "kube_client::client", message()),
            "join with PLANTED".to_owned(),
            "error: invalid value 'PLANTED'".to_owned(),
        ];

        let filtered = filter_log(&log.join("\n"));
        let [first, second] = Vec::from_iter(filtered.lines())[..] else { panic!("{filtered}") };
        let first: Value = serde_json::from_str(first).unwrap();
        assert_eq!(first["fields"], json!({ "message": "it failed", "term": 7, "why": HIDDEN }));
        assert_eq!(first["spans"], json!([{ "name": "pod_worker", "pod": "web", "later": HIDDEN }]));
        assert_eq!(second, "error: invalid value [hidden]");
    }

    #[test]
    fn known_shapes_are_scrubbed() {
        for text in [
            "-----BEGIN PRIVATE KEY-----\nPLANTED\n-----END PRIVATE KEY-----",
            "admission webhook denied the request: no PLANTED",
            r#"Invalid value: "a \" PLANTED": too long"#,
            "https://PLANTED:a/b@registry.example",
            "https://hooks.example/services/PLANTED",
            "https://hooks.example?to=PLANTED",
            "https://hooks.example/?to=a@PLANTED",
            "mount -o username=a,password=PLANTED",
            "Authorization: Bearer PLANTED",
            "kontiki1.hash.id.PLANTED",
            "eyJhbGciOiJFUzI1NiJ9.PLANTED.signature",
            "AGE-SECRET-KEY-1PLANTED",
            "0123456789012345678901234567890123PLANTED",
            "01234567890123456/PLANTED/01234567890123456=",
            r#"cannot parse "a.yaml" at "PLANTED"#,
            "/exec/shop/web/app?command=PLANTED",
        ] {
            assert!(!scrub(text).contains("PLANTED"), "{}", scrub(text));
        }
        assert_eq!(scrub("abcdef.0123456789abcdef"), HIDDEN);
    }

    #[test]
    fn the_cause_of_a_failure_survives() {
        let plain = "this master's log and that node's are behind: https://10.0.0.1:6443 refuses the connection";
        assert_eq!(scrub(plain), plain);
        assert_eq!(scrub("https://hooks.example/a timed out"), "https://hooks.example/[hidden] timed out");
    }
}
