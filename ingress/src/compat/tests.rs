//! One configuration with every setting, in both formats, and what a proxy makes of the additions of a later release.

use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use testing::fixtures::{Release, assert_kept};

use super::{table, translate};
use crate::route_table::format::decode;
use crate::route_table::parts::{self, Kind};
use crate::route_table::{Configuration, Format, Table};
use crate::translation::testing::{Given, Served};

const TYPED: &str = include_str!("../../../testing/fixtures/format-14/typed.json");
const LEGACY: &str = include_str!("../../../testing/fixtures/format-14/legacy.json");

fn read(documents: &str) -> Configuration {
    let (table, credentials): (&RawValue, &RawValue) = serde_json::from_str(documents).unwrap();
    Configuration { table: decode(table).unwrap(), credentials: decode(credentials).unwrap() }
}

#[test]
fn the_secrets_of_a_released_table_are_read_whole() {
    for release in Release::WITH_FORMATS_TO_20 {
        let secrets: [parts::Data; 2] = serde_json::from_value(release.json("route-table.json")).unwrap();
        let written = json!(secrets.map(|secret| parts::join::<Value>(&[secret]).unwrap()));
        let configuration = read(&written.to_string());
        assert_kept(&written, &json!([[14, configuration.table], [14, configuration.credentials]]));
    }
}

#[test]
fn both_formats_hold_the_same_and_are_written_as_they_were() {
    let configuration = read(TYPED);
    assert_eq!(configuration, read(LEGACY));
    for (format, fixture) in [(Format::Typed, TYPED), (Format::Legacy, LEGACY)] {
        let written = |kind| parts::join::<Value>(&configuration.document(kind, format).split().unwrap()).unwrap();
        let expected: Value = serde_json::from_str(fixture).unwrap();
        assert_eq!(json!([written(Kind::Routes), written(Kind::Certificates)]), expected, "{format:?}");
    }
}

/// A proxy keeps its last table when it cannot read a new one. It would lose its routes if it read an empty one.
#[test]
fn a_proxy_rejects_a_format_that_it_does_not_know() {
    for configuration in [read(TYPED), Configuration::default()] {
        let typed = |kind| configuration.document(kind, Format::Typed).split().unwrap();
        assert!(parts::join::<table::Table>(&typed(Kind::Routes)).is_err());
        assert!(parts::join::<table::Certificates>(&typed(Kind::Certificates)).is_err());
    }
    assert!(decode::<Table>(&to_raw_value(&json!([15, {}])).unwrap()).is_err());
}

/// Serves these rules in front of an open one, beside a listener with an unknown setting.
async fn only_these_rules_refuse(rules: Vec<Value>, listener: Value, document: impl Fn(Value) -> Value) {
    let to_web = json!({"Forward": {"backends": [{"weight": 1, "service": "a/web:80"}]}});
    let mut cases = "a.test/open -> web".to_owned();
    let mut all = Vec::new();
    for (index, mut rule) in rules.into_iter().enumerate() {
        rule["matches"] = json!({"path": {"Prefix": format!("/{index}")}});
        rule.as_object_mut().unwrap().entry("action").or_insert_with(|| to_web.clone());
        all.push(rule);
        cases += &format!("\na.test/{index} -> 500");
    }
    all.push(json!({"action": to_web}));
    let table =
        json!({"listeners": [{"port": 80, "hosts": [{"rules": all}]}, listener], "endpoints": {"a/web:80": []}});
    let served = Served::new(&read(&json!([document(table), {}]).to_string())).await;
    served.expect(&cases).await;
    assert_eq!(served.ports.keys().collect::<Vec<_>>(), [&80]);
}

#[tokio::test]
async fn what_a_later_release_adds_closes_only_its_own_rule_or_port() {
    let to = |backend: Value| json!({"action": {"Forward": {"backends": [backend]}}});
    let rules = vec![
        json!({"guards": [{"Later": {}}]}),
        json!({"guards": [{"Stream": {"terminates": true, "later": 1}}]}),
        json!({"later": true}),
        json!({"action": "Later"}),
        to(json!({"weight": 1, "service": "a/web:80", "later": 1})),
        to(json!({"weight": 1, "service": "a/web:80", "tls": {"later": 1}})),
    ];
    only_these_rules_refuse(rules, json!({"port": 81, "later": 1}), |table| json!([14, table])).await;

    let rules = vec![
        json!({"allow_sources": [r#"{"Later":{}}"#]}),
        to(json!({"weight": 1, "service": r#"{"service":"a/web:80","later":1}"#})),
    ];
    let listener = json!({"port": 81, "certificates": [{"host": {"Exact": "#port"}, "certificate": r#"{"later":1}"#}]});
    only_these_rules_refuse(rules, listener, |table| table).await;
}

#[test]
fn the_released_functions_return_the_released_form() {
    let given = Given::new(
        "[{kind: Ingress, metadata: {name: web, annotations: {nginx.ingress.kubernetes.io/auth-url: 'http://auth'}},
           spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}]",
    );
    let mut configuration = translate::ingress::translate(&given.all("Ingress"), &given).0;
    assert!(configuration.table.listeners[0].hosts[0].rules[0].allow_sources[0].starts_with(r#"{"External":"#));
    super::acme::add_challenge(&mut configuration.certificates, "token.key");
    assert_eq!(configuration.certificates["acme:token"].key, "token.key");
}

#[test]
fn the_text_of_the_claims_survives_their_objects() {
    use translate::ingress::Claims;
    let text = "* a\n*.w.test a@1767225600 ?b\nbackend:* a\ncertificate:*.w.test ops =a\nshop.test shop +blog ?late\n";
    assert_eq!(Claims::of_objects(&Vec::from_iter(Claims::parse(text).objects())).to_string(), text);
}
