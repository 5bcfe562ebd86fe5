//! Each migration, with a new leader after every write. `kontiki/master/tests/cluster/migration.rs` has them on a real API server.

use ::ingress::route_table::parts::Document;
use client::{Key, SourceEvent};
use kontiki_api::acme_certificate::AcmeCertificate;
use kontiki_api::host_claim::HostClaim;
use serde_json::{Value, json};
use testing::fixtures::Release;

use super::*;
use crate::framework::plan::Action;
use crate::testing::{caches, see};

fn get(caches: &Caches, resource: &Resource, namespace: &str, name: &str) -> Value {
    caches.typed_as(resource, &Key::new(namespace, name)).unwrap_or_default()
}

/// Makes the next write of a migration, as a leader that then dies. Returns whether there was one.
fn write_once(caches: &Caches, migration: &Migration) -> bool {
    let Remaining { copies, removals } = (migration.remaining)(caches);
    match copies.into_iter().chain(removals).next().map(|write| write.action) {
        None => return false,
        Some(Action::Create { body, .. }) => see(caches, body),
        Some(Action::Patch { resource, key, patch, .. }) => {
            let mut object: Value = caches.typed_as(&resource, &key).unwrap();
            match ["spec", "status"].into_iter().find(|field| !patch[field].is_null()) {
                Some(field) => object[field] = patch[field].clone(),
                None => {
                    let removed = patch["metadata"]["annotations"].as_object().unwrap();
                    let annotations = object["metadata"]["annotations"].as_object_mut().unwrap();
                    annotations.retain(|name, _| !removed.contains_key(name));
                }
            }
            object["metadata"]["resourceVersion"] = (caches.of(&resource).revision() + 1).to_string().into();
            see(caches, object);
        }
        Some(Action::Delete(deletion)) => {
            let cache = caches.of(&deletion.resource);
            let gone = cache.get(&deletion.observed.key).unwrap().object.clone();
            cache.apply(SourceEvent::Deleted(gone, cache.revision() + 1));
        }
        Some(other) => panic!("{other}"),
    }
    true
}

fn migrate(caches: &Caches) {
    for migration in ALL.iter().chain([&ACME_LEDGERS]) {
        assert!((0..30).any(|_| !write_once(caches, migration)), "{} goes on writing", migration.name);
    }
}

fn config_map(name: &str, data: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": SYSTEM, "name": name}, "data": data})
}

/// The claimants of a host, as `NAMESPACE:ROLE`.
fn claimants(caches: &Caches, host: &str) -> String {
    let claim: HostClaim = caches.typed(&Key::new("", host)).unwrap_or_default();
    Vec::from_iter(claim.spec.claimants.iter().map(|it| format!("{}:{:?}", it.namespace, it.role))).join(" ")
}

fn see_table(caches: &Caches, data: &Value) {
    let metadata = json!({"namespace": SYSTEM, "name": "kontiki-ingress-routes-0"});
    see(caches, json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}));
}

/// A table without a format number, which serves `a.test` for two namespaces and `b.test` for one.
fn old_table() -> Value {
    let shared =
        json!({"host": {"Exact": "a.test"}, "rules": [{"source": "Ingress/c/web"}, {"source": "Ingress/b/web"}]});
    let own = json!({"host": {"Exact": "b.test"}, "rules": [{"source": "Ingress/b/web"}]});
    let table = json!({"listeners": [{"port": 443, "tls": true, "hosts": [shared, own]}]});
    json!(Document::new(&table).split().unwrap()[0])
}

#[test]
fn only_controllers_that_exist_wait() {
    for name in ALL.iter().flat_map(|migration| migration.controllers) {
        assert!(*name == ACME || crate::ALL.iter().any(|controller| controller.name == *name), "{name}");
    }
}

#[test]
fn the_record_of_hosts_wins_over_the_table_and_over_an_interrupted_migration() {
    let caches = caches("");
    see_table(&caches, &old_table());
    see(
        &caches,
        config_map("kontiki-ingress-hosts", &json!({"hosts": "a.test shop +blog ?late\nb.test shop =blog\n"})),
    );
    for outdated in ::ingress::migration::claims_of_record("a.test late\ngone.test late").objects() {
        see(&caches, json!(outdated));
    }

    migrate(&caches);
    assert_eq!(
        ["a.test", "b.test", "gone.test"].map(|host| claimants(&caches, host)),
        ["shop:Holder blog:Guest late:Waiting", "shop:Holder blog:PermanentGuest", ""]
    );
    assert!(caches.of(&CONFIG_MAPS).is_empty());
}

#[test]
fn a_word_that_is_no_namespace_is_left_out_of_the_claims() {
    let caches = caches("");
    see(&caches, config_map("kontiki-ingress-hosts", &json!({"hosts": "a.test shop # Ours + ?late\nb.test Shop\n"})));

    migrate(&caches);
    assert_eq!(claimants(&caches, "a.test"), "shop:Holder late:Waiting");
    assert_eq!(caches.of(&HOST_CLAIMS).list().len(), 1);
}

#[test]
fn hosts_that_a_table_without_a_record_shares_stay_shared() {
    let class = "{kind: IngressClass, metadata: {name: kontiki}, spec: {controller: kontiki.io/ingress-controller}}";
    let ingress = "{kind: Ingress, metadata: {namespace: a, name: web}, spec: {ingressClassName: kontiki, \
                   rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {}}]}}]}}";
    let current = Release::LAST.json("route-table.json")[0].take();
    for (table, expected) in [(old_table(), ["c:Holder b:Holder", "b:Holder"]), (json!({}), ["a:Holder", ""])] {
        let caches = caches(&[class, ingress].join("\n---\n"));
        see_table(&caches, &table);
        migrate(&caches);
        assert_eq!(["a.test", "b.test"].map(|host| claimants(&caches, host)), expected);
    }

    let caches = caches("");
    see_table(&caches, &current);
    assert!(!write_once(&caches, &ALL[0]));
}

fn see_ledger(caches: &Caches, namespace: &str, ledger: &Value) {
    see(caches, config_map(&format!("kontiki-acme-{namespace}"), &json!({"ledger.json": ledger.to_string()})));
}

#[test]
fn a_released_ledger_keeps_its_certificates_its_back_off_and_its_limits() {
    let made_up = serde_json::from_str(include_str!("../../../testing/fixtures/format-8/ledger.json")).unwrap();
    for ledger in Release::WITH_NUMBERED_FORMATS.iter().map(|release| release.json("ledger.json")).chain([made_up]) {
        let caches = caches("{kind: Namespace, metadata: {name: a}}");
        see_ledger(&caches, "a", &ledger);
        migrate(&caches);
        assert!(caches.of(&CONFIG_MAPS).is_empty());

        let mut read = json!({"format": 8, "issued": {}, "attempts": {}});
        for entry in caches.of(&ACME_CERTIFICATES).in_namespace("a") {
            let secret = entry.object.header().name.to_string();
            let status = entry.decode::<AcmeCertificate>().unwrap().status.unwrap();
            read["directory"] = status.directory.into();
            if let Some(it) = status.issued {
                let [renew_at, ask_at, expires] =
                    [it.renewal_time, it.renewal_info_time, it.expiration_time].map(|time| time.0.as_second());
                read["issued"][&secret] =
                    json!({"hosts": it.hosts, "id": it.id, "renewAt": renew_at, "askAt": ask_at, "expires": expires});
            }
            if let Some(it) = status.attempt {
                let retry_at = it.retry_time.0.as_second();
                read["attempts"][&secret] =
                    json!({"digest": it.input_hash, "failures": it.failures, "retryAt": retry_at, "error": it.error});
            }
            if !status.orders.is_empty() {
                read["orders"] = status.orders.iter().map(|it| it.time.0.as_second()).collect();
                read["charges"] =
                    status.orders.iter().filter(|it| it.counts_weekly).map(|it| it.time.0.as_second()).collect();
            }
        }
        testing::fixtures::assert_kept(&ledger, &read);
    }
}

#[test]
fn no_ledger_replaces_a_newer_status_or_holds_the_controller_back() {
    let caches = caches(
        "{kind: Namespace, metadata: {name: a}}\n---\n\
         {apiVersion: kontiki.io/v1, kind: AcmeCertificate, metadata: {namespace: a, name: shop-acme}, spec: {}, status: {directory: newer}}",
    );
    see_ledger(&caches, "a", &Release::LAST.json("ledger.json"));
    see_ledger(&caches, "deleted", &Release::LAST.json("ledger.json"));
    see_ledger(&caches, "damaged", &json!({}));

    migrate(&caches);
    assert_eq!(get(&caches, &ACME_CERTIFICATES, "a", "shop-acme")["status"], json!({"directory": "newer"}));
    assert!(caches.of(&ACME_CERTIFICATES).in_namespace("deleted").is_empty());
    assert_eq!(caches.of(&CONFIG_MAPS).list().len(), 1, "the damaged one is not deleted");
}

#[test]
fn a_ledger_is_removed_without_waiting_for_other_namespaces() {
    let caches = caches("{kind: Namespace, metadata: {name: a}}\n---\n{kind: Namespace, metadata: {name: b}}");
    for namespace in ["a", "b"] {
        see_ledger(&caches, namespace, &Release::LAST.json("ledger.json"));
    }

    assert!((0..30).any(|_| write_once(&caches, &ACME_LEDGERS) && acme_ledger::namespaces(&caches) == ["b"]));
    assert!(!caches.of(&ACME_CERTIFICATES).in_namespace("a").is_empty());
    assert!(caches.of(&ACME_CERTIFICATES).in_namespace("b").is_empty());
    assert!(!acme_ledger::certified_hosts(&caches).is_empty(), "those of b stay reserved");

    migrate(&caches);
    assert!(acme_ledger::certified_hosts(&caches).is_empty());
}

#[test]
fn a_node_keeps_its_pool_and_the_outcomes_of_its_tasks() {
    let caches = caches(
        "{kind: Secret, metadata: {namespace: kube-system, name: storage-tasks.kontiki.io.old}}\n---\n\
         {apiVersion: kontiki.io/v1, kind: NodeStorage, metadata: {name: new}, spec: {}, status: {pool: newer}}",
    );
    let outcomes = json!({"local.1": {}, "local.2": {"error": "the disk is full"}});
    let report = json!({"pool": "p", "available": 7, "takes_tasks": true, "outcomes": outcomes}).to_string();
    for name in ["old", "new"] {
        let annotations = json!({"local.kontiki.io/report": report, "local.kontiki.io/delete": "pvc-1", "own": "kept"});
        let metadata = json!({"name": name, "uid": name, "annotations": annotations});
        see(&caches, json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}));
    }

    migrate(&caches);
    let storage = get(&caches, &NODE_STORAGES, "", "old");
    let expected = json!({"conditions": [], "pool": "p", "available": 7, "takesTasks": true, "outcomes": outcomes});
    assert_eq!(storage["status"], expected);
    assert_eq!(storage["metadata"]["ownerReferences"][0]["uid"], "old");
    assert_eq!(get(&caches, &NODE_STORAGES, "", "new")["status"], json!({"pool": "newer"}));
    assert_eq!(get(&caches, &NODES, "", "old")["metadata"]["annotations"], json!({"own": "kept"}));
    assert!(caches.of(&SECRETS).is_empty());
}
