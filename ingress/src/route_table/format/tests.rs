//! One configuration with every setting, and what a proxy makes of the additions of a later release.

use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use testing::fixtures::{Release, assert_kept};

use super::decode;
use crate::route_table::parts::{self, Kind};
use crate::route_table::{Configuration, Table};
use crate::translation::testing::Served;

const TYPED: &str = include_str!("../../../../testing/fixtures/format-14/typed.json");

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
fn a_configuration_is_written_as_it_was() {
    let configuration = read(TYPED);
    let written = |kind| parts::join::<Value>(&configuration.document(kind).split().unwrap()).unwrap();
    let expected: Value = serde_json::from_str(TYPED).unwrap();
    assert_eq!(json!([written(Kind::Routes), written(Kind::Certificates)]), expected);
}

/// A proxy keeps its last table when it cannot read a new one. It would lose its routes if it read an empty one.
#[test]
fn a_proxy_rejects_a_format_that_it_does_not_know() {
    for document in [json!([15, {}]), json!({"listeners": []})] {
        assert!(decode::<Table>(&to_raw_value(&document).unwrap()).is_err());
    }
}

/// Serves these rules in front of an open one, beside a listener with an unknown setting.
async fn only_these_rules_refuse(rules: Vec<Value>, listener: Value) {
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
    let served = Served::new(&read(&json!([[14, table], [14, {}]]).to_string())).await;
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
    only_these_rules_refuse(rules, json!({"port": 81, "later": 1})).await;
}
