//! One namespace causes only so much work, and a panic stays with its Ingress.

use std::cell::Cell;

use bytes::Bytes;

use super::tenants::of;
use super::*;

/// Every Secret is large and of no use. Every Service has a thousand ports.
#[derive(Default)]
struct Counting {
    reads: Cell<usize>,
}

impl Counting {
    fn read(&self, json: String) -> Bytes {
        self.reads.set(self.reads.get() + 1);
        json.into()
    }
}

impl Cluster for Counting {
    fn service(&self, _: &str, _: &str) -> Option<Bytes> {
        let ports: Value = (0..1000).map(|port| json!({"port": port})).collect();
        Some(self.read(json!({"spec": {"ports": ports}}).to_string()))
    }

    fn endpoint_slices(&self, _: &str, _: &str) -> Vec<Bytes> {
        vec![self.read("{}".to_owned())]
    }

    fn secret(&self, _: &str, _: &str) -> Option<Bytes> {
        Some(self.read("x".repeat(1_000_000)))
    }

    fn namespace_labels(&self, _: &str) -> BTreeMap<String, String> {
        BTreeMap::new()
    }
}

/// The objects that are read for the namespace `many`, and its warnings. A younger namespace must be served all the same.
fn work_for(mut objects: Vec<Value>) -> (usize, String) {
    objects.push(of("shop", &[], &["shop.test Prefix / shop"]));
    let (ingresses, cluster) = (serde_json::from_value::<Vec<Ingress>>(objects.into()).unwrap(), Counting::default());
    let Translation { configuration, warnings, .. } =
        translate(&ingresses, &cluster, &Claims::default(), Timestamp::UNIX_EPOCH);
    assert!(configuration.table.endpoints.contains_key("shop/shop:80"));
    assert!(warnings.iter().all(|warning| warning.about.namespace == "many"));
    (cluster.reads.get() - 2, warnings.iter().map(|warning| warning.message.as_str()).collect())
}

#[test]
fn a_thousand_hosts_read_each_secret_and_service_once() {
    let rule = |number| {
        let backend = json!({"service": {"name": "web", "port": {"number": number}}});
        json!({"host": format!("h{number}.test"), "http": {"paths": [{"backend": backend}]}})
    };
    let many = of("many", &[("auth-type", "basic"), ("auth-secret", "users")], &[]);
    let many =
        with(with(many, "rules", (0..1000).map(rule).collect()), "tls", vec![json!({"secretName": "s"}); 1000].into());
    assert_eq!(work_for(vec![many]).0, 4);
}

#[test]
fn work_that_adds_nothing_to_the_table_is_limited_too() {
    let tls = (0..1000).map(|number| json!({"secretName": format!("s{number}")})).collect();
    assert_eq!(work_for(vec![with(of("many", &[], &[]), "tls", tls)]).0, 65);

    let pattern = r"[\s\S]".repeat(1000);
    let paths = of("many", &[("use-regex", "true")], &[format!("a.test Prefix /{pattern} web").as_str(); 10]);
    let canaries = vec![of("many", &[("canary", "true"), ("canary-by-header-pattern", &pattern)], &[]); 10];
    for (_, warnings) in [work_for(vec![paths]), work_for(canaries)] {
        assert!(warnings.contains("is too complex") && warnings.contains("too long to translate"), "{warnings}");
    }
}

#[tokio::test]
async fn an_ingress_that_causes_a_panic_refuses_requests_and_others_are_served() {
    let objects = [
        of("shop", &[], &["shop.test Prefix / shop"]),
        of("odd", &[], &["a.test Prefix / open", "a.test Prefix /admin panics", "shop.test Prefix /odd odd"]),
        of("guarded", &[("auth-type", "basic"), ("auth-secret", "panics")], &["b.test Prefix / web"]),
    ];
    let warnings = serves(&objects, "a.test/admin -> 503\n b.test/ -> 503\n shop.test/odd -> shop").await;
    assert_eq!(warnings.matches("RouteRefused: Requests get 503: the translation failed").count(), 2, "{warnings}");
}

#[test]
fn a_file_of_invalid_users_is_not_read_to_its_end() {
    // Each repetition is three lines "a:b".
    let secret =
        json!({"kind": "Secret", "metadata": {"name": "users"}, "data": {"auth": "YTpiCmE6YgphOmIK".repeat(3334)}});
    let guarded = of("a", &[("auth-type", "basic"), ("auth-secret", "users")], &["a.test Prefix / web"]);
    assert!(translated(&[secret, guarded]).1.contains("Requests get 503: Secret a/users has too many invalid lines"));
}
