//! The small languages of the API, the splitter of manifest files, and the rules of cluster DNS.

#[path = "../../../client/src/manifests/documents.rs"]
mod documents;
#[path = "../../../api/src/json_path.rs"]
mod json_path;

use std::sync::LazyLock;

use apimachinery::{
    Object, cron, duration, percent,
    quantity::Quantity,
    selector::{FieldSelector, LabelSelector},
};

use crate::{
    codecs,
    input::{Parser, seeds, text},
};

pub(crate) const SCALARS: Parser = Parser {
    check: scalar_comes_back,
    seeds: || seeds(&["1.5Gi", "-100m", "12e-3", "1h30m", "*/5 1-3,7 ? JAN mon", "@every 1.5h", "TZ=UTC @daily"]),
};

pub(crate) const TIMES: Parser = Parser {
    check: time_is_stored_as_go_reads_it,
    seeds: || seeds(&["2026-01-02T03:04:50Z", "2026-01-02T03:04:05.000006Z", "0001-01-01T00:00:00.5+01:00"]),
};

pub(crate) const SELECTORS: Parser = Parser {
    check: selector_comes_back,
    seeds: || seeds(&["a.b/c=d,e in (f,,g),!h,i notin (j),k>1,l!=", "metadata.name==a\\,b,spec.nodeName!="]),
};

pub(crate) const JSON_PATHS: Parser = Parser {
    check: path_is_followed,
    seeds: || seeds(&[".spec.containers[?(@.name == 'c')].args[-1:]", "..limits['cpu']", ".spec.*[0][?(@.a\\.b>1.5)]"]),
};

pub(crate) const MANIFESTS: Parser = Parser {
    check: manifest_comes_back,
    seeds: || {
        let yaml = "# a\r\n---\napiVersion: v1\nkind: Secret\nmetadata: {name: a, uid: b}\nstringData:\n  c: d\n...\n";
        let list = r#"{"apiVersion":"v1","kind":"PodList","items":[{"metadata":{"name":"a","namespace":"b"}}]} null"#;
        let utf16 = format!("\u{feff}{yaml}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        vec![yaml.into(), list.into(), utf16]
    },
};

pub(crate) const COREFILES: Parser = Parser {
    check: dns_rules_are_bounded,
    seeds: || {
        seeds(&[
            "a.test:53, b.test {\n hosts {\n ::1 w.a.test\n fallthrough\n }\n forward . 192.0.2.1 { force_tcp }\n}",
            ". {\n rewrite continue name regex (.*)\\.a {1}.b.test # c\n rewrite name suffix .test .a\n cache 5\n}",
            "a.test { forward w.a.test ::1\n forward . 192.0.2.1 { except b.a.test }\n forward . /etc/resolv.conf }",
            "a.test { template IN A { match ^w \n answer \"{{ .Name }} 60 IN A 192.0.2.1\" } }",
        ])
    },
};

fn dns_rules_are_bounded(input: &[u8]) -> Option<()> {
    let (config, warnings) = corefile::Config::parse([("a.server", text(input)?)].into_iter());
    assert!(warnings.len() <= 14, "{warnings:?}");
    for name in ["w.a.test.", "b.test.", "."] {
        let rewritten = config.route(name, "A").rewritten;
        assert!(rewritten.as_ref().is_none_or(|new| new.len() <= 1 << 16), "{rewritten:?}");
    }
    warnings.is_empty().then_some(())
}

fn scalar_comes_back(input: &[u8]) -> Option<()> {
    let text = text(input)?;
    assert_eq!(percent::decode(&percent::encode(text)).as_deref(), Some(text));
    let quantity = text.parse::<Quantity>().ok();
    if let Some(quantity) = quantity {
        assert_eq!(quantity.to_string().parse().ok(), Some(quantity), "{quantity}");
        assert_eq!(quantity.milli_value() > 0, quantity.sign() > 0, "nothing is rounded down to zero");
        if let Some((number, _)) = text.split_once(char::is_alphabetic).filter(|(number, _)| number.contains('.')) {
            let longer = text.replacen(number, &format!("{number}{:040}", 0), 1);
            assert_eq!(longer.parse().ok(), Some(quantity), "{longer}");
        }
    }
    (quantity.is_some() | duration::parse(text).is_ok() | cron::Schedule::parse(text).is_ok()).then_some(())
}

/// A time that Go cannot read would fail every list that has its object.
fn time_is_stored_as_go_reads_it(input: &[u8]) -> Option<()> {
    let time = text(input)?;
    let is_stored = |field: &str, layout: &str| {
        let event = serde_json::json!({"apiVersion": "v1", "kind": "Event", field: time});
        let event = codecs::decode(event.to_string().as_bytes())?;
        let stored = event.body.member(field)?.as_str()?;
        assert_eq!(stored.replace(|digit: char| digit.is_ascii_digit(), "0"), layout, "{stored}");
        assert!(&stored[17..19] < "60", "{stored}");
        Some(())
    };
    is_stored("lastTimestamp", "0000-00-00T00:00:00Z").or(is_stored("eventTime", "0000-00-00T00:00:00.000000Z"))
}

fn selector_comes_back(input: &[u8]) -> Option<()> {
    let text = text(input)?;
    let fields = FieldSelector::parse(text).ok().map(drop);
    let Ok(labels) = LabelSelector::parse(text) else { return fields };
    assert_eq!(LabelSelector::parse(&labels.to_string()).as_ref(), Ok(&labels));
    assert_eq!(labels.is_everything(), text.trim_matches([' ', '\t', '\r', '\n']).is_empty(), "it selects everything");
    Some(())
}

fn path_is_followed(input: &[u8]) -> Option<()> {
    static POD: LazyLock<Object> = LazyLock::new(|| codecs::decode(codecs::OBJECTS[0].as_bytes()).expect("a pod"));
    json_path::JsonPath::parse(text(input)?).ok()?.first(&POD);
    Some(())
}

fn manifest_comes_back(input: &[u8]) -> Option<()> {
    let (text, objects) = documents::read(input);
    for object in objects.ok()? {
        assert!(!object.name.is_empty() && (1..=text.lines().count()).contains(&object.line));
        let again = documents::read(&object.json).1.expect("our own JSON");
        let names = Vec::from_iter(again.iter().map(|again| (&again.kind, &again.namespace, &again.name)));
        assert_eq!(names, [(&object.kind, &object.namespace, &object.name)]);
    }
    Some(())
}
