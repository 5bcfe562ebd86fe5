//! HostClaims, and what an administrator can do with them.

use ::ingress::route_table::parts::{self, Data};
use client::Resource;
use client::event_recorder::Event;

use super::*;

/// The stored objects. Each reconcile is that of a new leader.
#[derive(Default)]
struct Cluster {
    objects: BTreeMap<String, Value>,
}

fn merge(object: &mut Value, patch: Value) {
    match (object, patch) {
        (Value::Object(fields), Value::Object(changes)) => {
            for (name, change) in changes {
                merge(fields.entry(name).or_insert(Value::Null), change);
            }
            fields.retain(|_, value| !value.is_null());
        }
        (object, other) => *object = other,
    }
}

impl Cluster {
    /// `shop` has the hosts although the Ingresses of `late` come first, and shares one with `blog`.
    fn new() -> Self {
        let mut cluster = Self::default();
        for (namespace, hosts) in
            [("blog", "b.test"), ("late", "a.test b.test x.w.test"), ("shop", "a.test b.test *.w.test")]
        {
            let paths = json!([{"path": format!("/{namespace}"), "pathType": "Prefix", "backend": {}}]);
            let rules: Vec<Value> =
                hosts.split(' ').map(|host| json!({"host": host, "http": {"paths": paths}})).collect();
            let metadata = json!({"namespace": namespace, "name": "web"});
            cluster.put(&INGRESSES, json!({"kind": "Ingress", "metadata": metadata, "spec": {"rules": rules}}));
        }
        let record = "*.w.test shop\na.test shop ?late\nb.test shop =blog ?late\nx.w.test ?late\n";
        for claim in ::ingress::migration::claims_of_record(record).objects() {
            cluster.put(&HOST_CLAIMS, json!(claim));
        }
        cluster.settle();
        cluster
    }

    fn put(&mut self, resource: &Resource, object: Value) {
        let key = crate::framework::plan::key_of(&object["metadata"]);
        self.objects.insert(format!("{} {key}", resource.plural), object);
    }

    fn get(&mut self, name: &str) -> &mut Value {
        self.objects.get_mut(name).unwrap()
    }

    fn caches(&self) -> Caches {
        let caches = caches(&own_class(DEFAULT));
        self.objects.values().for_each(|object| see(&caches, object.clone()));
        caches
    }

    /// Makes at most so many writes of one plan, and returns their number.
    fn reconcile(&mut self, item: &str, writes: usize) -> usize {
        self.apply(plan_for(&self.caches(), &CONTROLLER, item).into_requests().take(writes))
    }

    /// Reconciles after a write of a HostClaim was refused, and refuses it again.
    fn reconcile_refusing(&mut self, verb: Verb, host: &str) -> Vec<Event> {
        let refused = format!("hostclaims.kontiki.io {host}");
        let first = plan_for(&self.caches(), &CONTROLLER, TABLE);
        assert!(!first.despite(&refused).contains("secrets"), "a table with the new claims needs them stored");

        let mut plan = plan_failed(&self.caches(), &CONTROLLER, TABLE, (verb, HOST_CLAIMS, "denied"));
        let accepted = plan.despite(&refused);
        let mut events = std::mem::take(&mut plan.events);
        let (sent, failed): (Vec<_>, Vec<_>) =
            plan.into_requests().partition(|request| accepted.contains(&request.action.to_string()));
        events.extend(failed.into_iter().filter_map(|request| request.on_failure));
        self.apply(sent);
        events
    }

    fn add_site(&mut self, namespace: &str, host: &str) {
        let rule = json!({"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": {}}]}});
        let metadata = json!({"namespace": namespace, "name": "site"});
        self.put(&INGRESSES, json!({"kind": "Ingress", "metadata": metadata, "spec": {"rules": [rule]}}));
    }

    fn apply(&mut self, requests: impl IntoIterator<Item = PlannedRequest>) -> usize {
        let mut count = 0;
        for request in requests {
            match request.action {
                Action::Create { resource, body } => self.put(&resource, body),
                Action::Patch { resource, key, patch, .. } => {
                    merge(self.get(&format!("{} {key}", resource.plural)), patch)
                }
                Action::Delete(deletion) => {
                    drop(self.objects.remove(&format!("{} {}", deletion.resource.plural, deletion.observed.key)))
                }
                other => panic!("{other}"),
            }
            count += 1;
        }
        count
    }

    fn settle(&mut self) {
        assert!((0..5).any(|_| self.reconcile(TABLE, usize::MAX) == 0), "it goes on writing");
    }

    fn document(&self) -> Value {
        let secret = &self.objects["secrets kube-system/kontiki-ingress-routes-0"];
        parts::join(&[serde_json::from_value::<Data>(secret["data"].clone()).unwrap()]).unwrap()
    }

    /// The hosts of the published table, each with the Ingresses that it serves.
    fn served(&self) -> Vec<String> {
        let document = self.document();
        let hosts = document[1]["listeners"][0]["hosts"].as_array().unwrap().iter();
        let sources =
            |host: &Value| Value::from_iter(host["rules"].as_array().unwrap().iter().map(|it| it["source"].clone()));
        hosts.map(|host| format!("{} {}", host["host"], sources(host))).collect()
    }

    fn ready(&mut self, name: &str) -> String {
        let item = format!("hostclaims {name}");
        assert_eq!([self.reconcile(&item, 9), self.reconcile(&item, 9)], [1, 0]);
        let ready = &self.get(&item)["status"]["conditions"][0];
        format!("{} {}", ready["status"].as_str().unwrap(), ready["message"].as_str().unwrap())
    }
}

#[test]
fn an_administrator_gives_a_host_away_and_only_that_claim_is_written() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.ready("b.test"), "True Held by shop; shared with blog; awaited by late");
    assert_eq!(cluster.ready("x.w.test"), "True Reserved for the holder of its wildcard; awaited by late");
    cluster.get("hostclaims a.test")["spec"]["claimants"] = json!([{"namespace": "late", "role": "Holder"}]);
    let plan = plan_for(&cluster.caches(), &CONTROLLER, TABLE).to_string();
    assert!(
        plan.starts_with("patch hostclaims.kontiki.io a.test") && plan.matches("hostclaims").count() == 1,
        "{plan}"
    );
    cluster.settle();
    assert_eq!(cluster.served()[0], r#"{"Exact":"a.test"} ["Ingress/late/web"]"#);
}

#[test]
fn a_claim_under_another_name_is_ignored_and_says_so() {
    let mut cluster = Cluster::new();
    let before = cluster.served();
    let spec = json!({"type": "Host", "host": "a.test", "claimants": [{"namespace": "late", "role": "Holder"}]});
    let claim = json!({"apiVersion": "kontiki.io/v1", "kind": "HostClaim", "metadata": {"name": "a"}, "spec": spec});
    cluster.put(&HOST_CLAIMS, claim);
    cluster.settle();
    assert_eq!(cluster.served(), before);
    assert!(cluster.ready("a").starts_with("False This claim is ignored, since that for a.test has the name a.test"));
}

#[test]
fn a_refused_claim_keeps_only_its_own_host_out_of_the_table() {
    let mut cluster = Cluster::new();
    cluster.add_site("denied", "c.test");
    cluster.add_site("other", "d.test");

    let events = cluster.reconcile_refusing(Verb::Create, "c.test");
    let told: Vec<&Event> = events.iter().filter(|it| it.about.namespace.as_deref() == Some("denied")).collect();
    assert!(told.iter().any(|event| event.reason == "ProxyFailed"));
    assert!(told.iter().any(|event| event.message == "Host c.test is not served until its HostClaim can be written"));

    cluster.reconcile_refusing(Verb::Create, "c.test");
    let served = cluster.served().concat();
    assert!(served.contains("Ingress/other/site") && served.contains("Ingress/shop/web"), "{served}");
    assert!(!served.contains("c.test"), "{served}");

    cluster.settle();
    assert!(cluster.served().concat().contains("Ingress/denied/site"));
}

#[test]
fn a_host_changes_hands_only_once_that_is_stored() {
    let mut cluster = Cluster::new();
    cluster.get("ingresses shop/web")["spec"]["rules"].as_array_mut().unwrap().remove(0);
    cluster.get("hostclaims a.test")["spec"]["claimants"][0]["unusedSince"] = "2026-01-01T00:00:00Z".into();

    cluster.reconcile_refusing(Verb::Update, "a.test");
    assert!(!cluster.served().concat().contains("a.test"), "{:?}", cluster.served());
    cluster.settle();
    assert_eq!(cluster.served()[0], r#"{"Exact":"a.test"} ["Ingress/late/web"]"#);
}
