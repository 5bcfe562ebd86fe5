//! HostClaims and the typed table, and the way to them from what 0.2.0 has stored.

use ::ingress::route_table::parts::{self, Data};
use client::Resource;

use super::*;

/// The stored objects. Each reconcile is that of a new leader.
#[derive(Clone, Default)]
struct Cluster {
    objects: BTreeMap<String, Value>,
    is_committed: bool,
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
    fn of_0_2_0() -> Self {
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
        let metadata = json!({"namespace": NAMESPACE, "name": "kontiki-ingress-hosts"});
        let data = json!({"hosts": "*.w.test shop\na.test shop ?late\nb.test shop =blog ?late\nx.w.test ?late\n"});
        cluster.put(&CONFIG_MAPS, json!({"kind": "ConfigMap", "metadata": metadata, "data": data}));
        cluster.settle();
        cluster
    }

    fn committed() -> Self {
        let mut cluster = Self { is_committed: true, ..Self::of_0_2_0() };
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
        if self.is_committed {
            caches.enable_kontiki_api();
        }
        caches
    }

    /// Makes at most so many writes of one plan, and returns their number.
    fn reconcile(&mut self, item: &str, writes: usize) -> usize {
        let requests = plan_for(&self.caches(), &CONTROLLER, item).steps.into_iter().flat_map(|step| step.requests);
        let mut count = 0;
        for request in requests.take(writes) {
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
        let hosts = document.get(1).unwrap_or(&document)["listeners"][0]["hosts"].as_array().unwrap().iter();
        let sources =
            |host: &Value| Value::from_iter(host["rules"].as_array().unwrap().iter().map(|it| it["source"].clone()));
        hosts.map(|host| format!("{} {}", host["host"], sources(host))).collect()
    }

    fn count(&self, plural: &str) -> usize {
        self.objects.keys().filter(|name| name.starts_with(plural)).count()
    }

    fn ready(&mut self, name: &str) -> String {
        let item = format!("hostclaims {name}");
        assert_eq!([self.reconcile(&item, 9), self.reconcile(&item, 9)], [1, 0]);
        let ready = &self.get(&item)["status"]["conditions"][0];
        format!("{} {}", ready["status"].as_str().unwrap(), ready["message"].as_str().unwrap())
    }
}

#[test]
fn no_host_changes_its_owner_whichever_write_a_leader_dies_after() {
    let recorded = Cluster::of_0_2_0();
    assert_eq!(recorded.count("hostclaims"), 0);
    let mut unrecorded = recorded.clone();
    unrecorded.objects.remove("configmaps kube-system/kontiki-ingress-hosts").unwrap();
    for old in [recorded, unrecorded] {
        for writes in 1..8 {
            let mut cluster = Cluster { is_committed: true, ..old.clone() };
            let is_over = (0..30).any(|_| {
                let count = cluster.reconcile(TABLE, writes);
                assert_eq!(cluster.served(), old.served());
                count == 0
            });
            assert!(is_over && cluster.count("configmaps") == 0 && cluster.count("hostclaims") >= 4);
            assert_eq!(hosts::claims(&cluster.caches()).holder("a.test"), Some("shop"));
        }
    }
}

#[test]
fn an_edit_of_the_config_map_counts_until_it_is_gone() {
    let mut cluster = Cluster { is_committed: true, ..Cluster::of_0_2_0() };
    cluster.reconcile(TABLE, usize::MAX);
    assert_eq!(cluster.count("hostclaims"), 4);
    cluster.get("configmaps kube-system/kontiki-ingress-hosts")["data"]["hosts"] = "a.test late".into();
    cluster.settle();
    assert_eq!(cluster.ready("a.test"), "True Held by late; awaited by shop");
}

#[test]
fn an_administrator_gives_a_host_away_and_only_that_claim_is_written() {
    let mut cluster = Cluster::committed();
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
    let mut cluster = Cluster::committed();
    let before = cluster.served();
    let spec = json!({"type": "Host", "host": "a.test", "claimants": [{"namespace": "late", "role": "Holder"}]});
    let claim = json!({"apiVersion": "kontiki.io/v1", "kind": "HostClaim", "metadata": {"name": "a"}, "spec": spec});
    cluster.put(&HOST_CLAIMS, claim);
    cluster.settle();
    assert_eq!(cluster.served(), before);
    assert!(cluster.ready("a").starts_with("False This claim is ignored, since that for a.test has the name a.test"));
}

#[test]
fn the_typed_table_waits_for_the_commit_the_agents_and_the_last_old_pod() {
    let mut cluster = Cluster::of_0_2_0();
    let node =
        |release| json!({"kind": "Node", "metadata": {"name": "n", "labels": {"kontiki.io/builtin-image": release}}});
    let labels = |cluster: &mut Cluster| cluster.get(TABLE)["spec"]["template"]["metadata"]["labels"].clone();
    let start_pod = |cluster: &mut Cluster| {
        let metadata = json!({"namespace": NAMESPACE, "name": "proxy", "labels": labels(cluster)});
        cluster.put(&PODS, json!({"kind": "Pod", "metadata": metadata, "spec": {"containers": []}}));
    };
    let state = |cluster: &mut Cluster| {
        cluster.settle();
        (labels(cluster)["kontiki.io/table-format"] == "14", cluster.document().is_array())
    };
    cluster.put(&NODES, node("0.3.0"));
    assert_eq!(state(&mut cluster), (false, false));
    cluster.is_committed = true;
    cluster.put(&NODES, node("0.2.0"));
    assert_eq!(state(&mut cluster), (false, false));
    start_pod(&mut cluster);
    cluster.put(&NODES, node("0.3.0"));
    assert_eq!(state(&mut cluster), (true, false));
    start_pod(&mut cluster);
    assert_eq!(state(&mut cluster), (true, true));
    cluster.put(&NODES, node("0.2.0"));
    assert_eq!(state(&mut cluster), (false, false), "an old agent has come back");
}
