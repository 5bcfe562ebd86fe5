//! What is ordered, and what is not. Orders at a real CA are tested in `chaos-tests/tests/slow/acme.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ::ingress::acme::{ANNOTATION, RETRY};
use ::ingress::translation::gateway::GROUP;
use client::source::wire::stored_object;
use client::{Resource, SourceEvent};
use kontiki_api::acme_certificate::{AcmeCertificate, AcmeCertificateStatus};
use kontiki_api::condition::{self, Status};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::ledger::HOUR;
use super::*;
use crate::framework::caches::Served;
use crate::framework::caches::resources::{HOST_CLAIMS, INGRESS_CLASSES, INGRESSES, SECRETS, SERVICES};

/// The beginning of 2026.
const NOW: i64 = 1_767_225_600;
const DAY: i64 = 24 * HOUR;
const CA: &str = "https://ca.test/dir";
const GATEWAYS: Resource = Resource::new(GROUP, "v1", "gateways");
const CERTIFICATES: Resource = Resource::new("cert-manager.io", "v1", "certificates");

struct Cluster {
    caches: Caches,
    options: Option<Options>,
}

impl Cluster {
    /// With the Ingresses' proxy, and this record of claims.
    fn new(claims: &str) -> Self {
        let caches = crate::testing::caches("");
        let served = |resource| Served { resource, kind: String::new(), namespaced: true, deletable: true };
        caches.set_served(vec![served(GATEWAYS), served(CERTIFICATES)]);
        let cluster = Self { caches, options: Some(Options::new(CA.to_owned())) };
        cluster.put(&INGRESS_CLASSES, "/kontiki", json!({"spec": {"controller": "kontiki.io/ingress-controller"}}));
        cluster.claim(claims);
        cluster.proxy("kube-system/kontiki-ingress");
        cluster
    }

    fn put(&self, resource: &Resource, key: &str, mut object: Value) {
        static REVISION: AtomicI64 = AtomicI64::new(10);
        let (namespace, name) = key.split_once('/').unwrap();
        object["metadata"]["namespace"] = namespace.into();
        object["metadata"]["name"] = name.into();
        object["metadata"]["resourceVersion"] = REVISION.fetch_add(1, Ordering::Relaxed).to_string().into();
        self.caches.of(resource).apply(SourceEvent::Applied(Arc::new(stored_object(&object.to_string()).unwrap())));
    }

    fn claim(&self, record: &str) {
        for claim in ::ingress::migration::claims_of_record(record).objects() {
            self.put(&HOST_CLAIMS, &format!("/{}", claim.name_any()), json!(claim));
        }
    }

    fn delete(&self, resource: &Resource, key: &Key) {
        let object = self.caches.get(resource, key).unwrap().object.clone();
        let revision = object.revision() + 1;
        self.caches.of(resource).apply(SourceEvent::Deleted(object, revision));
    }

    fn put_certificate(&self, object: &AcmeCertificate) {
        self.put(&ACME_CERTIFICATES, &format!("{}/{}", object.namespace().unwrap(), object.name_any()), json!(object));
    }

    /// Makes one request of the first write that is due, as a leader that then dies. Returns whether there was one.
    fn write_once(&self, now: i64) -> bool {
        match self.survey(now).writes.into_iter().next() {
            Some(Write::Status(mut object)) => {
                object.status = object.status.take().filter(|_| object.metadata.resource_version.is_some());
                self.put_certificate(&object);
            }
            Some(Write::Delete(key, _)) => self.delete(&ACME_CERTIFICATES, &key),
            None => return false,
        }
        true
    }

    /// The status of an AcmeCertificate after all writes that are due.
    fn status(&self, key: &str, now: i64) -> Option<AcmeCertificateStatus> {
        assert!((0..200).any(|_| !self.write_once(now)), "the writes do not end");
        let (namespace, name) = key.split_once('/').unwrap();
        self.caches.typed::<AcmeCertificate>(&Key::new(namespace, name))?.status
    }

    #[track_caller]
    fn is_ready(&self, key: &str, now: i64, status: Status, text: &str) {
        let conditions = self.status(key, now).unwrap().conditions;
        let ready = condition::find(&conditions, condition::READY).unwrap();
        assert!(ready.status == status && format!("{}: {}", ready.reason, ready.message).contains(text), "{ready:?}");
    }

    fn proxy(&self, key: &str) {
        let metadata = json!({"labels": {PROXY_LABEL: key.split_once('/').unwrap().1}});
        let address = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
        self.put(&SERVICES, key, json!({"metadata": metadata, "status": address}));
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        self.put(&PODS, key, json!({"metadata": metadata, "status": ready}));
    }

    fn ingress(&self, key: &str, hosts: &[&str], mut annotations: Value) {
        annotations[ANNOTATION] = "true".into();
        let rules: Vec<Value> = hosts.iter().map(|host| json!({"host": host})).collect();
        let spec = json!({"ingressClassName": "kontiki", "rules": rules});
        self.put(&INGRESSES, key, json!({"metadata": {"annotations": annotations}, "spec": spec}));
    }

    fn gateway(&self, key: &str, host: &str, secret: &Value, port: u16) {
        let https = json!({"protocol": "HTTPS", "port": 443, "hostname": host, "tls": {"certificateRefs": [secret]}});
        let spec = json!({"gatewayClassName": "kontiki", "listeners": [{"protocol": "HTTP", "port": port}, https]});
        self.put(&GATEWAYS, key, json!({"metadata": {"annotations": {ANNOTATION: "true"}}, "spec": spec}));
    }

    fn survey(&self, now: i64) -> Survey {
        survey(&self.caches, self.options.as_ref(), &WriteErrors::new(), now)
    }

    /// The tasks, as `PURPOSE SECRET HOSTS`.
    fn tasks(&self, now: i64) -> Vec<String> {
        let describe = |task: &Task| {
            let hosts: Vec<&str> = task.hosts.keys().map(String::as_str).collect();
            format!("{:?} {} {}", task.purpose, task.secret, hosts.join(","))
        };
        self.survey(now).tasks.iter().map(describe).collect()
    }

    #[track_caller]
    fn says(&self, namespace: &str, now: i64, text: &str) {
        let own = self.survey(now).requesters.into_iter().filter(|it| it.metadata.namespace == namespace);
        let lines: Vec<String> =
            own.flat_map(|it| it.notices.0).map(|(reason, text)| annotation::line(reason.as_str(), &text)).collect();
        assert!(lines.iter().any(|line| line.contains(text)), "{text:?} is not in {lines:#?}");
    }

    fn save(&self, task: &Task) {
        self.put_certificate(&task.ledger.object(&task.secret.name));
    }

    fn begin(&self, now: i64) -> Task {
        let mut task = self.survey(now).tasks.remove(0);
        task.ledger.begin(&task.secret.name, task.purpose, task.input_hash, now);
        task
    }

    /// The first task fails.
    fn fail(&self, now: i64, retry_after: i64) {
        let mut task = self.begin(now);
        task.ledger.refund(&task.secret.name);
        task.ledger.fail(&task.secret.name, "the CA refuses\n(dns)", retry_after, now);
        self.save(&task);
    }

    /// The first task gets a certificate for the 90 days from [`NOW`].
    fn succeed(&self, now: i64) {
        let mut task = self.begin(now);
        let mut params = rcgen::CertificateParams::new(task.hosts.keys().cloned().collect::<Vec<_>>()).unwrap();
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2026, 1, 1), rcgen::date_time_ymd(2026, 4, 1));
        params.use_authority_key_identifier_extension = true;
        let chain = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let mut stored = Secret::default();
        secret::fill(&mut stored, CA, &chain, "key");
        self.put(&SECRETS, &task.secret.to_string(), json!(stored));
        task.ledger.issue(&task.secret.name, Leaf::parse(chain.as_bytes()).unwrap(), now);
        task.ledger.succeed(&task.secret.name);
        self.save(&task);
    }

    /// A tenant empties its Secret.
    fn empty(&self, key: &str) {
        self.put(&SECRETS, key, json!({"metadata": {"labels": {secret::LABEL: "acme"}}}));
    }
}

#[test]
fn a_certificate_is_ordered_once_and_renewed_when_it_or_the_ca_says() {
    let mut cluster = Cluster::new("a.test a\nb.test a");
    assert_eq!(cluster.survey(NOW).next, None);
    cluster.ingress("a/web", &["a.test"], json!({}));
    assert_eq!(cluster.tasks(NOW), ["New a/web-acme a.test"]);
    cluster.succeed(NOW);
    assert!(cluster.tasks(NOW).is_empty() && cluster.survey(NOW).requesters[0].notices.0.is_empty());
    assert_eq!(cluster.tasks(NOW + 60 * DAY - 1), ["Advice a/web-acme a.test"]);
    assert_eq!(cluster.tasks(NOW + 60 * DAY), ["Renewal a/web-acme a.test"]);

    let mut task = cluster.survey(NOW + DAY).tasks.remove(0);
    task.ledger.advise("web-acme", Some(NOW + 2 * DAY), NOW + 3 * DAY);
    cluster.save(&task);
    assert!(cluster.tasks(NOW + DAY).is_empty());
    assert_eq!(cluster.tasks(NOW + 2 * DAY), ["Renewal a/web-acme a.test"]);

    cluster.options = Some(Options::new("https://other.test/dir".to_owned()));
    assert_eq!(cluster.tasks(NOW), ["New a/web-acme a.test"]);
    cluster.options = Some(Options::new(CA.to_owned()));
    cluster.ingress("a/web", &["a.test", "b.test"], json!({}));
    assert_eq!(cluster.tasks(NOW), ["New a/web-acme a.test,b.test"]);
}

#[test]
fn an_early_renewal_is_repeated_if_its_certificate_was_not_stored() {
    let (cluster, now) = (Cluster::new("a.test a"), NOW + DAY);
    cluster.ingress("a/web", &["a.test"], json!({}));
    cluster.succeed(NOW);
    let mut task = cluster.survey(now).tasks.remove(0);
    task.ledger.advise("web-acme", Some(now), now + DAY);
    cluster.save(&task);

    let mut task = cluster.begin(now);
    let hosts = task.hosts.keys().cloned().collect();
    let lost = Leaf { hosts, renew_at: now + 60 * DAY, expires: now + 90 * DAY, id: "a.b".to_owned() };
    task.ledger.issue("web-acme", lost, now);
    task.ledger.fail("web-acme", "it cannot be written", 0, now);
    cluster.save(&task);
    cluster.says("a", now, "CertificateFailed: Secret web-acme: it cannot be written");
    assert_eq!(cluster.tasks(now + 300), ["New a/web-acme a.test"]);
}

#[test]
fn failures_back_off_and_the_ledger_remembers_an_open_order() {
    let cluster = Cluster::new("a.test a");
    cluster.ingress("a/web", &["a.test"], json!({}));
    let mut now = NOW;
    for wait in [300, 600, 1200, 2400] {
        cluster.fail(now, 0);
        now += wait;
        assert!(cluster.tasks(now - 1).is_empty());
    }
    cluster.says("a", now - 1, "CertificateFailed: Secret web-acme: the CA refuses (dns); the next attempt is at 2026");
    cluster.fail(now, 2 * DAY);
    assert!(cluster.tasks(now + 2 * DAY - 1).is_empty());
    cluster.ingress("a/web", &["a.test"], json!({RETRY: "1"}));
    cluster.save(&cluster.begin(now));
    assert_eq!((cluster.tasks(now + 59).len(), cluster.tasks(now + 60).len()), (0, 1));
}

#[test]
fn a_namespace_cannot_use_up_the_limits_of_the_ca() {
    let cluster = Cluster::new("a.test a\nb.test b");
    for round in 0..30 {
        cluster.ingress("a/web", &["a.test"], json!({RETRY: round.to_string()}));
        cluster.fail(NOW, 0);
    }
    cluster.says("a", NOW + HOUR, "namespace a has made 30 orders in three hours");
    for round in 0..20 {
        cluster.succeed(NOW + DAY + round);
        cluster.empty("a/web-acme");
    }
    cluster.says("a", NOW + 2 * DAY, "namespace a has had its 20 new certificates of a week");
    cluster.ingress("b/web", &["b.test"], json!({}));
    assert_eq!(cluster.tasks(NOW + 2 * DAY), ["New b/web-acme b.test"]);
    assert_eq!(cluster.tasks(NOW + 8 * DAY).len(), 2);
}

#[test]
fn only_the_holder_of_a_host_gets_its_certificate() {
    let cluster = Cluster::new("a.test a +b\nb.test b\n*.wild.test a");
    cluster.ingress("b/web", &["a.test", "b.test", "*.b.test", "new.test"], json!({}));
    assert_eq!(cluster.tasks(NOW), ["New b/web-acme b.test"]);
    for text in ["host a.test belongs to namespace a", "*.b.test is a wildcard", "holds host new.test"] {
        cluster.says("b", NOW, text);
    }
    cluster.succeed(NOW);
    cluster.proxy("c/gw-kontiki");
    for (host, text) in [("b.test", "to namespace b"), ("x.wild.test", "to namespace a"), ("10.0.0.1", "no DNS name")] {
        cluster.gateway("c/gw", host, &json!({"name": "tls"}), 80);
        cluster.says("c", NOW, text);
        assert!(cluster.tasks(NOW).is_empty());
    }

    // Once a Gateway has the certificate, a later claim neither gets one nor keeps it from being renewed.
    cluster.gateway("c/gw", "c.test", &json!({"name": "tls"}), 80);
    let proxies = cluster.survey(NOW).tasks.remove(0).hosts.remove("c.test").unwrap();
    assert_eq!(Vec::from_iter(proxies), [Key::new("c", "gw-kontiki")]);
    cluster.succeed(NOW);
    cluster.claim("c.test b");
    cluster.ingress("b/web", &["c.test"], json!({}));
    cluster.says("b", NOW, "host c.test has a certificate in namespace c");
    assert_eq!(cluster.tasks(NOW + 60 * DAY), ["Renewal c/tls c.test"]);
}

#[test]
fn what_others_manage_is_left_alone_and_nothing_is_ignored_silently() {
    let refuses = |text: &str, change: &dyn Fn(&mut Cluster)| {
        let mut cluster = Cluster::new("a.test a");
        cluster.ingress("a/web", &["a.test"], json!({}));
        change(&mut cluster);
        cluster.says("a", NOW, text);
        assert!(cluster.tasks(NOW).is_empty(), "{text}");
    };
    refuses("--acme-directory", &|it| it.options = None);
    refuses("somebody else has written it", &|it| it.put(&SECRETS, "a/web-acme", json!({})));
    let taken = json!({"labels": {secret::LABEL: "acme"}, "annotations": {"cert-manager.io/certificate-name": "x"}});
    refuses("somebody else has written it", &|it| it.put(&SECRETS, "a/web-acme", json!({"metadata": taken})));
    refuses("cert-manager names it", &|it| it.put(&CERTIFICATES, "a/x", json!({"spec": {"secretName": "web-acme"}})));
    refuses("to cert-manager", &|it| it.ingress("a/web", &["a.test"], json!({"cert-manager.io/issuer": "x"})));
    refuses("needs a host", &|it| it.ingress("a/web", &[""], json!({})));
    refuses("give it the class kontiki", &|it| it.put(&INGRESS_CLASSES, "/kontiki", json!({})));
    refuses("has a ready pod", &|it| it.put(&PODS, "kube-system/kontiki-ingress", json!({})));

    let cluster = Cluster::new("");
    cluster.proxy("a/gw-kontiki");
    for (secret, port, text) in [
        (json!({"name": "tls", "namespace": "b"}), 80, "in another namespace"),
        (json!({"name": "../tls"}), 80, "no valid name"),
        (json!({"name": "tls"}), 8080, "on port 80"),
    ] {
        cluster.gateway("a/gw", "a.test", &secret, port);
        cluster.says("a", NOW, text);
        assert!(cluster.tasks(NOW).is_empty());
    }
}

#[test]
fn the_condition_follows_an_order_and_a_failed_renewal() {
    let (cluster, key, due) = (Cluster::new("a.test a"), "a/web-acme", NOW + 60 * DAY);
    cluster.ingress("a/web", &["a.test"], json!({}));
    cluster.is_ready(key, NOW, Status::Unknown, "CertificatePending");
    cluster.succeed(NOW);
    cluster.is_ready(key, NOW, Status::True, "CertificateIssued");
    let status = cluster.status(key, NOW).unwrap();
    assert_eq!((status.renewal_time, status.expiration_time), (Some(time(due)), Some(time(NOW + 90 * DAY))));
    assert_eq!(json!([status.hosts, status.requested_by]), json!([["a.test"], [{"kind": "Ingress", "name": "web"}]]));

    cluster.ingress("a/web", &["a.test", "*.a.test"], json!({}));
    cluster.is_ready(key, NOW, Status::False, "CertificateRefused: *.a.test is a wildcard");
    cluster.ingress("a/web", &["a.test"], json!({}));
    cluster.fail(due, 0);
    cluster.is_ready(key, due, Status::False, "CertificateFailed: the CA refuses");
    assert_eq!(cluster.status(key, due).unwrap().expiration_time, Some(time(NOW + 90 * DAY)));
    cluster.put(&SECRETS, key, json!({}));
    cluster.is_ready(key, due, Status::Unknown, "CertificateSkipped");
}

#[test]
fn deleting_an_ingress_and_its_secret_resets_no_limit() {
    let mut cluster = Cluster::new("a.test a");
    cluster.options.as_mut().unwrap().weekly_limit = 1;
    cluster.ingress("a/web", &["a.test"], json!({}));
    cluster.succeed(NOW);
    cluster.delete(&INGRESSES, &Key::new("a", "web"));
    cluster.delete(&SECRETS, &Key::new("a", "web-acme"));
    cluster.is_ready("a/web-acme", NOW, Status::Unknown, "NotRequested");
    cluster.ingress("a/other", &["a.test"], json!({}));
    cluster.is_ready("a/other-acme", NOW + DAY, Status::False, "has had its 1 new certificates of a week");
    assert_eq!(cluster.tasks(NOW + 7 * DAY), ["New a/other-acme a.test"]);
    assert_eq!(cluster.status("a/web-acme", NOW + 90 * DAY), None);
}

#[test]
fn what_an_administrator_creates_or_edits_has_an_effect() {
    let (cluster, key) = (Cluster::new("a.test a"), "a/web-acme");
    cluster.put(&ACME_CERTIFICATES, key, json!({"spec": {}}));
    cluster.is_ready(key, NOW, Status::False, "NotRequested: creating an AcmeCertificate orders nothing");
    cluster.ingress("a/web", &["a.test"], json!({}));
    cluster.fail(NOW, 0);
    let mut status = cluster.status(key, NOW).unwrap();
    assert!(cluster.tasks(NOW).is_empty());
    status.attempt = None;
    cluster.put(&ACME_CERTIFICATES, key, json!({"spec": {}, "status": status}));
    assert_eq!(cluster.tasks(NOW), ["New a/web-acme a.test"]);
    cluster.put(&ACME_CERTIFICATES, key, json!({"spec": {}, "status": {"orders": [{"time": "never"}]}}));
    cluster.says("a", NOW, "AcmeCertificate web-acme cannot be read");
}

#[test]
fn the_limit_on_hosts_applies_before_each_certificate_copies_them() {
    let cluster = Cluster::new("b.test b");
    let rules: Value = (0..20_000).map(|number| json!({"host": format!("h{number}.test")})).collect();
    let tls: Value = (0..20_000).map(|number| json!({"secretName": format!("s{number}")})).collect();
    let spec = json!({"ingressClassName": "kontiki", "rules": rules, "tls": tls});
    cluster.put(&INGRESSES, "a/many", json!({"metadata": {"annotations": {ANNOTATION: "true"}}, "spec": spec}));
    cluster.ingress("a/more", &["a.test"], json!({}));
    cluster.ingress("b/web", &["b.test"], json!({}));
    let all = requests::requesters(&cluster.caches, true);
    let names = all.iter().map(|it| it.certificates.iter().map(|named| named.hosts.len()).sum::<usize>());
    assert_eq!(names.collect::<Vec<_>>(), [2000, 0, 1]);
    assert!(all[..2].iter().all(|it| it.notices.0[0].1.contains("can ask for 500 hosts")));
    assert_eq!(cluster.tasks(NOW), ["New b/web-acme b.test"]);
}

#[test]
fn an_order_that_failed_under_a_clock_that_was_ahead_is_repeated() {
    let cluster = Cluster::new("a.test a");
    cluster.ingress("a/web", &["a.test"], json!({}));
    cluster.fail(NOW + 400 * DAY, 0);
    assert_eq!(cluster.tasks(NOW), ["New a/web-acme a.test"]);
}
