//! One `check` for all controllers: objects as YAML in, the plan as text out.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::env::Env;
use client::source::wire::stored_object;
use client::{Key, Resource, SourceEvent, resource_claims};
use expect_test::Expect;
use jiff::Timestamp;
use serde_json::Value;
use tokio::time::Instant;

use crate::framework::caches::resources as known;
use crate::framework::caches::{Caches, Served};
use crate::framework::options::Options;
use crate::framework::plan::Plan;
use crate::framework::{Context, Controller, Failure, Failures, Item, Verb};

/// The time at which every test happens.
pub(crate) const NOW: &str = "2026-01-01T00:10:00Z";

/// Given these objects, the controller plans this for `"<plural> <namespace>/<name>"`.
#[track_caller]
pub(crate) fn check(controller: &Controller, item: &str, given: &str, expect: Expect) {
    expect.assert_eq(&plan(0, controller, item, given, Failures::default()));
}

/// The same, when nothing changed for some seconds.
#[track_caller]
pub(crate) fn check_after(seconds: u64, controller: &Controller, item: &str, given: &str, expect: Expect) {
    expect.assert_eq(&plan(seconds, controller, item, given, Failures::default()));
}

/// The same, when a write of the last plan was forbidden.
#[track_caller]
pub(crate) fn check_failed(
    controller: &Controller,
    item: &str,
    given: &str,
    refused: (Verb, Resource, &str),
    expect: Expect,
) {
    expect.assert_eq(&plan_failed(&caches(given), controller, item, refused).to_string());
}

/// What a controller plans when a write of the last plan was forbidden.
pub(crate) fn plan_failed(
    caches: &Caches,
    controller: &Controller,
    item: &str,
    (verb, resource, message): (Verb, Resource, &str),
) -> Plan {
    let mut failures = Failures::default();
    failures.add(Some((verb, resource)), Failure { reason: "Forbidden".to_owned(), message: message.to_owned() });
    reconcile(0, controller, item, caches, failures)
}

/// The plan, apart from its timer, has one line for each of `lines`, with all the parts that `…` separates.
#[track_caller]
pub(crate) fn check_lines(controller: &Controller, item: &str, given: &[String], lines: &[&str]) {
    let plan = plan(0, controller, item, &given.join("\n---\n"), Failures::default());
    let actual: Vec<&str> = plan.lines().filter(|line| !line.starts_with("wake after")).collect();
    let matches = actual.iter().zip(lines).all(|(line, parts)| parts.split('…').all(|part| line.contains(part)));
    assert!(matches && actual.len() == lines.len(), "expected {lines:#?}, planned:\n{plan}");
}

/// What a controller plans for an item, given what the caches have seen.
pub(crate) fn plan_for(caches: &Caches, controller: &Controller, item: &str) -> Plan {
    reconcile(0, controller, item, caches, Failures::default())
}

/// The same, when nothing changed for some seconds.
pub(crate) fn plan_after(seconds: u64, caches: &Caches, controller: &Controller, item: &str) -> Plan {
    reconcile(seconds, controller, item, caches, Failures::default())
}

/// The same, when a webhook has denied such a write of the last plan.
pub(crate) fn plan_refused(
    seconds: u64,
    caches: &Caches,
    controller: &Controller,
    item: &str,
    write: (Verb, Resource),
) -> Plan {
    let message = "admission webhook \"guard\" denied the request".to_owned();
    let mut failures = Failures::default();
    failures.add(Some(write), Failure { reason: String::new(), message });
    reconcile(seconds, controller, item, caches, failures)
}

/// The same, for a leader that has been watching since then.
pub(crate) fn plan_since(caches: &Caches, controller: &Controller, item: &str, since: Instant) -> Plan {
    reconcile_between((since, Instant::now()), controller, item, caches, Failures::default())
}

/// What a leader plans this long after the given objects arrived, all during its term. The clock must be paused.
pub(crate) fn plan_soon_after(elapsed: Duration, controller: &Controller, item: &str, given: &str) -> String {
    let times = (Instant::now() - Duration::from_secs(1), Instant::now() + elapsed);
    reconcile_between(times, controller, item, &caches(given), Failures::default()).to_string()
}

fn plan(seconds: u64, controller: &Controller, item: &str, given: &str, last_failures: Failures) -> String {
    reconcile(seconds, controller, item, &caches(given), last_failures).to_string()
}

fn reconcile(seconds: u64, controller: &Controller, item: &str, caches: &Caches, last_failures: Failures) -> Plan {
    // In the future of the objects' arrival, so that times come out whole.
    let begin = Instant::now();
    reconcile_between((begin, begin + Duration::from_secs(seconds)), controller, item, caches, last_failures)
}

fn reconcile_between(
    (watching_since, instant): (Instant, Instant),
    controller: &Controller,
    item: &str,
    caches: &Caches,
    last_failures: Failures,
) -> Plan {
    let mut caches = caches.clone();
    configure(&mut caches, |options| {
        options.cluster_cidrs = vec![("10.244.0.0/22".parse().unwrap(), 24)];
        options.root_ca_pem = "PEM".to_owned();
    });

    let context = Context {
        caches: &caches,
        env: &Env::real(),
        now: NOW.parse::<Timestamp>().unwrap(),
        instant,
        watching_since,
        seed: 7,
        last_failures,
    };
    (controller.reconcile)(&context, &parse_item(item)).unwrap_or_default()
}

/// Changes the options and keeps the objects, as a restart of the master with other flags does.
pub(crate) fn configure(caches: &mut Caches, change: impl FnOnce(&mut Options)) {
    let mut options = caches.options().clone();
    change(&mut options);
    *caches = caches.clone().with_options(options);
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn parse_item(item: &str) -> Item {
    let (plural, name) = item.split_once(' ').unwrap();
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    Item::new(resource(|(resource, _)| resource.plural == plural), Key::new(namespace, name))
}

/// Every resource tests speak of, with its kind.
fn table() -> Vec<(Resource, &'static str)> {
    vec![
        (known::ACME_CERTIFICATES, "AcmeCertificate"),
        (known::CERTIFICATE_SIGNING_REQUESTS, "CertificateSigningRequest"),
        (known::POD_CERTIFICATE_REQUESTS, "PodCertificateRequest"),
        (known::CLUSTER_ROLES, "ClusterRole"),
        (known::CONFIG_MAPS, "ConfigMap"),
        (known::CONTROLLER_REVISIONS, "ControllerRevision"),
        (known::CRON_JOBS, "CronJob"),
        (known::DAEMON_SETS, "DaemonSet"),
        (known::DEPLOYMENTS, "Deployment"),
        (known::ENDPOINT_SLICES, "EndpointSlice"),
        (known::ENDPOINTS, "Endpoints"),
        (known::EVENTS, "Event"),
        (known::HOST_CLAIMS, "HostClaim"),
        (known::INGRESSES, "Ingress"),
        (known::INGRESS_CLASSES, "IngressClass"),
        (known::JOBS, "Job"),
        (known::LEASES, "Lease"),
        (known::NAMESPACES, "Namespace"),
        (known::NODES, "Node"),
        (known::PERSISTENT_VOLUME_CLAIMS, "PersistentVolumeClaim"),
        (known::PERSISTENT_VOLUMES, "PersistentVolume"),
        (known::POD_DISRUPTION_BUDGETS, "PodDisruptionBudget"),
        (known::PODS, "Pod"),
        (known::REPLICA_SETS, "ReplicaSet"),
        (known::REPLICATION_CONTROLLERS, "ReplicationController"),
        (known::ROLES, "Role"),
        (known::ROLE_BINDINGS, "RoleBinding"),
        (known::SECRETS, "Secret"),
        (known::SERVICE_ACCOUNTS, "ServiceAccount"),
        (known::SERVICES, "Service"),
        (known::SERVICE_CIDRS, "ServiceCIDR"),
        (known::STATEFUL_SETS, "StatefulSet"),
        (resource_claims::DEVICE_TAINT_RULES, "DeviceTaintRule"),
        (resource_claims::RESOURCE_CLAIMS, "ResourceClaim"),
        (resource_claims::RESOURCE_CLAIM_TEMPLATES, "ResourceClaimTemplate"),
        (resource_claims::RESOURCE_SLICES, "ResourceSlice"),
        (known::CSI_DRIVERS, "CSIDriver"),
        (known::NODE_STORAGES, "NodeStorage"),
        (known::VOLUME_BACKUP_POLICIES, "VolumeBackupPolicy"),
        (known::VOLUME_BACKUPS, "VolumeBackup"),
        (known::VOLUME_RESTORES, "VolumeRestore"),
        (known::VOLUME_SNAPSHOTS, "VolumeSnapshot"),
        (known::VOLUME_SNAPSHOT_CLASSES, "VolumeSnapshotClass"),
        (known::BACKUP_REHEARSALS, "BackupRehearsal"),
        (known::CSI_STORAGE_CAPACITIES, "CSIStorageCapacity"),
        (known::STORAGE_CLASSES, "StorageClass"),
        (known::VOLUME_ATTACHMENTS, "VolumeAttachment"),
        (known::VOLUME_ATTRIBUTES_CLASSES, "VolumeAttributesClass"),
    ]
}

fn resource(wanted: impl Fn(&(Resource, &str)) -> bool) -> Resource {
    table().into_iter().find(wanted).unwrap().0
}

/// Caches that have seen these objects.
pub(crate) fn caches(given: &str) -> Caches {
    let caches = Caches::new();
    caches.set_served(
        table()
            .into_iter()
            .filter(|(_, kind)| ["ConfigMap", "Event", "Namespace", "Pod", "ReplicaSet"].contains(kind))
            .map(|(resource, kind)| Served {
                namespaced: kind != "Namespace",
                deletable: true,
                kind: kind.to_owned(),
                resource,
            })
            .collect(),
    );
    for (_, cache) in caches.all() {
        cache.apply(SourceEvent::Reset(Vec::new(), 1));
    }
    for text in given.split("\n---\n").filter(|text| !text.trim().is_empty()) {
        let value: Value = serde_saphyr::from_str(text.trim_start_matches("---\n")).unwrap();
        see(&caches, value);
    }
    caches
}

/// Discovery finds a resource, and its cache sees these objects.
pub(crate) fn see_served(caches: &Caches, resource: &Resource, objects: impl IntoIterator<Item = Value>) {
    let mut served = caches.served();
    served.push(Served { resource: resource.clone(), kind: String::new(), namespaced: true, deletable: true });
    caches.set_served(served);

    let stored = objects.into_iter().map(|mut object| {
        object["metadata"]["resourceVersion"] = "10".into();
        Arc::new(stored_object(&object.to_string()).unwrap())
    });
    caches.of(resource).apply(SourceEvent::Reset(stored.collect(), 10));
}

/// The cache of its kind sees an object.
pub(crate) fn see(caches: &Caches, mut value: Value) {
    let kind = value["kind"].as_str().unwrap().to_owned();
    if value["metadata"]["resourceVersion"].is_null() {
        value["metadata"]["resourceVersion"] = "10".into();
    }
    let object = stored_object(&value.to_string()).unwrap();
    caches.of(&resource(|(_, known)| *known == kind)).apply(SourceEvent::Applied(Arc::new(object)));
}
