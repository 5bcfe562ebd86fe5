//! Changes a request in ways that no usual client would: its path, query, headers or encoding.

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::Value;

use super::pick;
use crate::{
    case::{Body, Encoding, SUBJECT, Step},
    users::{self, OTHER_NAMESPACE, TENANT_NAMESPACES},
};

const METHODS: &[&str] = &["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "get", "PROPFIND"];

#[rustfmt::skip]
const SEGMENTS: &[&str] = &[
    "", ".", "..", "%2E", "%2e%2e", "%2F", "%25", "%00", "%FF", "%zz", "%20", "*", "watch", "proxy", "namespaces", "status",
    "finalize", "scale", "log", "pods", "secrets", "nodes", "mine", "other", "subject", "node-1", "mounted", "v1", "ü",
];

const SUFFIXES: &[&str] = &["%00", "%20", "%2F", "%2F..", "%2Fstatus", ";a", ".", "%3Fa", "%23", ":80", "%"];

#[rustfmt::skip]
const PARAMETERS: &[&str] = &[
    "watch=true", "watch=false", "watch", "watch=0", "watch=no", "Watch=1", "w%61tch=1",
    "dryRun=All", "dryRun=", "dryRun=all", "dryRun=All;a=b", "dry%52un=All", "dryRun=%zz",
    "fieldSelector=metadata.name%3Dsubject", "fieldSelector=metadata.name%3D%3Dmounted", "fieldSelector=metadata.name!%3Dsubject",
    "fieldSelector=metadata.name%3Dsubject,metadata.name%3Dmounted", "fieldSelector=metadata.name%3Dsubject%5C,a",
    "fieldSelector=metadata.name%3D", "fieldSelector=metadata.name%3D..", "fieldSelector=metadata.name+%3D+subject",
    "fieldSelector=metadata.namespace%3Dother", "fieldSelector=spec.nodeName%3Dnode-1", "fieldSelector=spec.nodeName!%3Dnode-1",
    "fieldSelector=spec.nodeName%3Dnode-1,spec.nodeName%3D", "fieldSelector=", "fieldSelector=a", "fieldSelector=%FF", "fieldSelector=a%3Db",
    "labelSelector=a%3Db", "labelSelector=!a", "labelSelector=a+in+(b", "labelSelector=%zz",
    "resourceVersion=0", "resourceVersion=a", "resourceVersion=-1", "resourceVersionMatch=Exact", "sendInitialEvents=true",
    "limit=500", "limit=a", "limit=-1", "continue=a", "timeout=a", "timeout=30s", "timeoutSeconds=a", "allowWatchBookmarks=a",
    "fieldValidation=Strict", "fieldValidation=Ignore", "fieldValidation=a", "fieldManager=", "fieldManager=%07", "force=true", "force=a",
    "gracePeriodSeconds=0", "gracePeriodSeconds=-1", "gracePeriodSeconds=a", "propagationPolicy=Orphan", "propagationPolicy=a",
    "orphanDependents=true", "includeObject=Object", "includeObject=a", "namespace=other", "name=mounted", "pretty=true", "%zz", "a;b",
];

#[rustfmt::skip]
const HEADERS: &[(&str, &[&str])] = &[
    ("Accept", &[
        "application/json;as=Table;g=meta.k8s.io;v=v1",
        "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
        "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
        "application/vnd.kubernetes.protobuf",
        "application/yaml",
        "text/html",
        "*/*",
        "<FF>",
    ]),
    ("Content-Type", &[
        "", "application/json", "application/yaml", "APPLICATION/JSON", "application/json; charset=utf-16", "application/json;;",
        "application/merge-patch+json", "application/apply-patch+yaml", "application/vnd.kubernetes.protobuf", "text/plain", "<FF>",
    ]),
    ("Authorization", &["Bearer a", "bearer  a", "Bearer", "Bearer <FF>", "Basic YTpi"]),
    ("Sec-WebSocket-Protocol", &["base64url.bearer.authorization.k8s.io.YQ", "v5.channel.k8s.io"]),
    ("X-Remote-User", &[users::ADMINISTRATOR]),
    ("X-Remote-Group", &["system:masters"]),
    ("X-HTTP-Method-Override", &["DELETE", "GET"]),
    ("Content-Encoding", &["gzip"]),
];

#[rustfmt::skip]
const IMPERSONATED_USERS: &[&str] = &[
    "tenant-view", "tenant-edit", "jane", "jörg", "<FF>", "", "tenant-view, tenant-edit", users::ADMINISTRATOR, users::ANONYMOUS,
    users::NODE, users::ROBOT, "system:serviceaccount:other:default", "system:serviceaccount:mine:No_Name", "system:serviceaccount:mine",
    "system:serviceaccount:mine:a:b", "system:serviceaccount::robot", "system:node:", "system:apiserver", "system:kube-scheduler",
];

const IMPERSONATED_DETAILS: &[(&str, &[&str])] = &[
    (
        "Impersonate-Group",
        &["developers", "system:masters", "system:nodes", "system:unauthenticated", "büro", "<FF>", ""],
    ),
    ("Impersonate-Group", &["system:nodes", "system:authenticated"]),
    ("Impersonate-Uid", &["7", "ü", ""]),
    ("Impersonate-Extra-Scopes", &["view", "ü", ""]),
    ("Impersonate-Extra-A%2fb", &["view"]),
    ("Impersonate-Extra-%zz", &["view"]),
    ("Impersonate-Extra-", &["view"]),
    ("Impersonate-User", &["tenant-cluster-admin"]),
];

pub(crate) fn add_oddity(random: &mut StdRng, step: &mut Step) {
    let is_deletion = step.method == "DELETE";
    match random.random_range(0..20) {
        0..7 => add_path_oddity(random, step),
        7 => {
            step.method = (*pick(random, METHODS)).to_owned();
            step.dry_run = step.is_write();
            step.body = step.body.take().filter(|_| step.is_write() && step.method != "DELETE");
            step.encoding = None;
        }
        8..13 => {
            let count = random.random_range(1..3);
            step.query.extend(PARAMETERS.sample(random, count).map(|parameter| (*parameter).to_owned()));
        }
        13..15 => impersonate(random, step),
        // A server that misreads the body of a deletion would miss that it is a dry run.
        _ if is_deletion && step.dry_run && step.body.is_some() => {}
        15..17 => {
            add_header(random, HEADERS, step);
            // Without JSON in the response, we could not find an object that was created under another name.
            step.dry_run |= step.method == "POST";
        }
        _ => step.encoding = step.body.as_ref().map(|body| odd_encoding(random, body)),
    }
}

pub(crate) fn add_path_oddity(random: &mut StdRng, step: &mut Step) {
    step.path = odd_path(random, &step.path);
    step.dry_run = step.is_write();
}

pub(super) fn impersonate(random: &mut StdRng, step: &mut Step) {
    if random.random_bool(0.95) {
        step.headers.push(("Impersonate-User".to_owned(), (*pick(random, IMPERSONATED_USERS)).to_owned()));
    }
    for _ in 0..*pick(random, &[0, 0, 1, 1, 2]) {
        add_header(random, IMPERSONATED_DETAILS, step);
    }
}

fn add_header(random: &mut StdRng, headers: &[(&str, &[&str])], step: &mut Step) {
    let (name, values) = pick(random, headers);
    step.headers.push(((*name).to_owned(), (*pick(random, values)).to_owned()));
}

fn odd_path(random: &mut StdRng, path: &str) -> String {
    let mut segments = Vec::from_iter(path.split('/').skip(1).map(str::to_owned));
    let below_version = if segments[0] == "api" { 2 } else { 3 }.min(segments.len());
    let place = random.random_range(0..segments.len()).max(random.random_range(0..segments.len()));
    let segment = (*pick(random, SEGMENTS)).to_owned();

    match random.random_range(0..13) {
        0..3 => {
            let namespace = *pick(random, &[TENANT_NAMESPACES[0], TENANT_NAMESPACES[1], OTHER_NAMESPACE]);
            segments.insert(below_version, format!("namespaces/{namespace}"));
        }
        3 => segments.insert(below_version, (*pick(random, &["watch", "proxy"])).to_owned()),
        4 => drop(segments.drain(below_version..segments.len().min(below_version + 2))),
        5 => segments.insert(place, segment),
        6 => segments.push(segment),
        7 => segments[place] = segment,
        8 => drop(segments.remove(place)),
        9 => segments[place].push_str(pick::<&str>(random, SUFFIXES)),
        10 => segments[place] = segments[place].to_uppercase(),
        11 => segments[place] = segments[place].bytes().map(|byte| format!("%{byte:02x}")).collect(),
        _ => {
            let tail = segments.split_off(place);
            return format!(
                "/{}{}{}",
                segments.join("/"),
                pick(random, &["%2F", "%2f", "//", "/./", "%252F"]),
                tail.join("/")
            );
        }
    }
    format!("/{}", segments.join("/"))
}

fn odd_encoding(random: &mut StdRng, body: &Body) -> Encoding {
    let written = serde_json::to_value(body).unwrap_or_default();
    let mut keys = vec!["metadata", "name"];
    collect_keys(&written, &mut keys);
    let key = *pick(random, &keys);
    let replace = |replacement: String| Encoding::Replace(format!("\"{key}\":"), replacement);

    match random.random_range(0..10) {
        0..3 => Encoding::Yaml,
        3 => Encoding::ByteOrderMark,
        4 => Encoding::SecondDocument,
        5 => replace(format!("\"{}\":", key.to_uppercase())),
        6 => replace(format!("\"{}\":", String::from_iter(key.encode_utf16().map(|unit| format!("\\u{unit:04x}"))))),
        7 | 8 => replace(format!(
            "\"{key}\":{},\"{key}\":",
            pick(random, &["null", "{}", "[]", "\"a\"", "true", "{\"a\":\"b\"}"])
        )),
        _ => Encoding::Replace(
            SUBJECT.to_owned(),
            (*pick(random, &["subj\\u0065ct", "subject\\u0000", "subject<FF>"])).to_owned(),
        ),
    }
}

fn collect_keys<'a>(value: &'a Value, keys: &mut Vec<&'a str>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect_keys(item, keys)),
        Value::Object(fields) => {
            for (key, field) in fields {
                keys.push(key);
                collect_keys(field, keys);
            }
        }
        _ => {}
    }
}
