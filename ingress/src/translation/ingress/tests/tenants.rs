//! Several namespaces on one proxy: who has a host, its certificate and its unmatched paths, and how much of the table.

use super::*;
use crate::migration::{ROLE_PREFIXES, TYPE_PREFIXES, claims_of_record, claims_of_table};

pub(super) const SHARE: &str = "kontiki.io/share-hosts-with";

/// An Ingress that has the name of its namespace.
pub(super) fn of(namespace: &str, annotations: &[(&str, &str)], paths: &[&str]) -> Value {
    let mut object = ingress(namespace, annotations, paths);
    object["metadata"]["namespace"] = namespace.into();
    object
}

fn secured(object: Value, host: &str) -> Value {
    with(object, "tls", json!([{"hosts": [host], "secretName": "cert"}]))
}

/// The claims in the short notation of [`claims_of_record`].
fn record_of(claims: &Claims) -> String {
    let mut lines = BTreeMap::new();
    for (subject, claimants) in &claims.0 {
        let (_, prefix) = TYPE_PREFIXES.iter().find(|(type_, _)| *type_ == subject.type_).unwrap();
        let name = format!("{prefix}{}", subject.host);
        let mut words = vec![name.clone()];
        for claimant in claimants {
            let (_, prefix) = ROLE_PREFIXES.iter().find(|(role, _)| *role == claimant.role).unwrap();
            let since = claimant.unused_since.map(|time| format!("@{}", time.0.as_second())).unwrap_or_default();
            words.push(format!("{prefix}{}{since}", claimant.namespace));
        }
        lines.insert(name, words.join(" ") + "\n");
    }
    lines.into_values().collect()
}

/// Controllers that follow each other, and have only the record's text in common.
#[derive(Default)]
struct Leaders {
    record: String,
    now: i64,
    configuration: Configuration,
    warnings: String,
}

impl Leaders {
    /// An earlier Ingress in `objects` is older. Returns the record.
    fn see(&mut self, objects: &[Value]) -> &str {
        let given = Given::new(&json!(objects).to_string());
        let ingresses: Vec<Ingress> = given.all("Ingress");
        let translation =
            translate(&ingresses, &given, &claims_of_record(&self.record), Timestamp::from_second(self.now).unwrap());
        assert_eq!(Claims::of_objects(&Vec::from_iter(translation.claims.objects())), translation.claims);
        let line = |warning: &Warning<'_>| format!("{} {}\n", warning.about.name, warning.reason);
        self.warnings = translation.warnings.iter().map(line).collect();
        (self.record, self.configuration) = (record_of(&translation.claims), translation.configuration);
        &self.record
    }

    async fn serve(&self, cases: &str) {
        Served::new(&self.configuration).await.expect(cases).await;
    }

    fn certificates(&self) -> String {
        let names = self.configuration.table.listeners[1].certificates.iter();
        names.map(|name| format!("{}={} ", host_text(&name.host), name.certificate)).collect()
    }
}

#[tokio::test]
async fn another_namespace_gets_no_path_of_a_host_and_not_its_certificate() {
    let objects = [
        secured(of("shop", &[], &["a.test Prefix / shop"]), "a.test"),
        secured(of("late", &[("use-regex", "true")], &["a.test Prefix /.* late", "b.test Prefix / late"]), "a.test"),
    ];
    expect![[r#"
        late HostConflict: Host a.test belongs to namespace shop, which claimed it first: use another host, or have kontiki.io/share-hosts-with: "late" added to that namespace's Ingress
    "#]]
    .assert_eq(&serves(&objects, "a.test:443/ -> shop\n a.test:443/login -> shop\n b.test/ -> late").await);
    assert_eq!(translated(&objects).0.credentials.certificates.keys().collect::<Vec<_>>(), ["shop/cert"]);
}

#[tokio::test]
async fn the_age_of_the_claim_decides_and_a_host_is_kept_while_its_ingress_is_replaced() {
    let [older, old, shop] = ["older", "old", "shop"].map(|name| of(name, &[], &[&format!("a.test Prefix / {name}")]));
    let mut leaders = Leaders::default();
    leaders.see(std::slice::from_ref(&shop));
    leaders.see(&[old.clone(), shop.clone()]);
    let all = [older.clone(), old.clone(), shop];
    assert_eq!(leaders.see(&all), "a.test shop ?old ?older\n");
    leaders.serve("a.test/ -> shop").await;

    let others = [older, old, of("any", &[], &["- Prefix / any"])];
    assert_eq!(leaders.see(&others), "* any\na.test shop@0 ?old ?older\n");
    leaders.serve("a.test/ -> 404").await;
    leaders.now = 9;
    assert_eq!(leaders.see(&all), "* any@9\na.test shop ?old ?older\n");
    leaders.see(&others);
    leaders.now = 19;
    assert_eq!(leaders.see(&others), "* any\na.test old ?older\n");
    leaders.serve("a.test/ -> old").await;
}

#[tokio::test]
async fn only_the_holder_shares_a_host_and_its_own_paths_come_first() {
    let shop = |with: &str| secured(of("shop", &[(SHARE, with)], &["a.test Prefix / shop"]), "a.test");
    let blog = secured(of("blog", &[(SHARE, "*")], &["a.test Prefix /blog blog", "a.test Prefix / blog"]), "a.test");
    let late = of("late", &[(SHARE, "*")], &["a.test Prefix /late late"]);
    let mut leaders = Leaders::default();
    leaders.see(&[shop("")]);
    assert_eq!(leaders.see(&[blog.clone(), late.clone(), shop("x, blog, B?")]), "a.test shop +blog ?late\n");
    leaders.serve("a.test:443/ -> shop\n a.test:443/blog -> blog\n a.test:443/late -> shop").await;
    assert_eq!(leaders.certificates(), "a.test=shop/cert ");
    let warnings = "late HostConflict\nblog RouteConflict\nshop AnnotationIgnored\nblog CertificateConflict\n";
    assert_eq!(leaders.warnings, warnings);

    assert_eq!(leaders.see(&[blog.clone(), late.clone(), shop("late")]), "a.test shop ?blog +late\n");
    leaders.serve("a.test:443/blog -> shop\n a.test:443/late -> late").await;
    let guests = [blog, of("late", &[], &["a.test Prefix /late late"])];
    assert_eq!(leaders.see(&guests), "a.test shop@0 ?blog +late\n");
    leaders.now = 10;
    assert_eq!(leaders.see(&guests), "a.test ?blog late\n");
}

#[tokio::test]
async fn the_tls_of_a_holder_redirects_its_guests_but_not_the_reverse() {
    let shop = of("shop", &[(SHARE, "*")], &["a.test Prefix / shop"]);
    let blog = of("blog", &[], &["a.test Prefix /blog blog"]);
    let redirected = "a.test/blog -> 308 https://a.test/blog";
    serves(&[secured(shop.clone(), "a.test"), blog.clone()], redirected).await;
    serves(&[shop, secured(blog, "a.test")], &format!("{redirected}\n a.test/ -> shop")).await;
}

#[tokio::test]
async fn unmatched_paths_and_the_hosts_of_a_wildcard_stay_in_their_namespace() {
    let objects = [
        of("shop", &[], &["a.w.test Prefix /a shop", "- Prefix /own own"]),
        secured(of("keys", &[], &[]), "keys.w.test"),
        secured(of("domain", &[], &[]), "*.domain.test"),
        of("open", &[(SHARE, "wild")], &["open.w.test Prefix /open open", "*.open.test Prefix / open"]),
        with(of("wild", &[], &["*.w.test Prefix / wild", "x.open.test Prefix / wild"]), "defaultBackend", to("rest")),
        of("late", &[], &["late.w.test Prefix / late", "y.open.test Prefix / late", "- Prefix /own/x late"]),
    ];
    let cases = "
        a.w.test/a -> shop
        a.w.test/own -> own
        a.w.test/other -> 404
        keys.w.test:443/ -> 404
        x.domain.test:443/own -> 404
        open.w.test/other -> wild
        late.w.test/ -> wild
        x.open.test/ -> wild
        y.open.test/ -> open
        other.test/own/x -> own
        other.test/ -> rest";
    let warnings = serves(&objects, cases).await;
    let facts: Vec<&str> = warnings.lines().map(|line| line.split(": ").nth(1).unwrap()).collect();
    let expected = [
        "Host late.w.test is part of *.w.test, which belongs to namespace wild",
        "Host y.open.test is part of *.open.test, which belongs to namespace open",
        "Rules without a host belong to namespace shop, which had one first",
    ];
    assert_eq!(facts, expected);
}

#[test]
fn a_wildcard_certificate_serves_another_namespace_only_if_it_is_shared() {
    let mut objects = vec![
        secured(of("ops", &[(SHARE, "friend")], &[]), "*.w.test"),
        secured(of("copy", &[], &["copy.w.test Prefix / web"]), "*.w.test"),
        of("friend", &[], &["friend.w.test Prefix / web"]),
        of("other", &[], &["other.w.test Prefix / web"]),
        secured(of("idle", &[], &[]), "*.w.test"),
    ];
    let mut leaders = Leaders::default();
    leaders.see(&objects);
    let expected = "copy.w.test=copy/cert friend.w.test=ops/cert other.w.test= *.w.test=ops/cert ";
    assert_eq!((leaders.certificates().as_str(), leaders.warnings.as_str()), (expected, "idle CertificateConflict\n"));

    let default = |namespace: &str| with(of(namespace, &[], &[]), "tls", json!([{"secretName": "cert"}]));
    objects.push(default("first"));
    leaders.see(&objects);
    objects.insert(0, default("older"));
    leaders.see(&objects);
    assert!(leaders.certificates().ends_with("other.w.test=first/cert *.w.test=ops/cert *=first/cert "));
}

#[tokio::test]
async fn what_a_table_without_a_record_shares_goes_on() {
    let objects = [
        secured(of("ops", &[], &[]), "*.w.test"),
        secured(of("keys", &[], &[]), "k.test"),
        of("shop", &[], &["a.w.test Prefix / shop", "- Prefix /shop shop"]),
        of("blog", &[], &["a.w.test Prefix /blog blog", "- Prefix /blog blog"]),
    ];
    let rules = json!([{"source": "Ingress/blog/blog"}, {"source": "Ingress/shop/shop"}]);
    let hosts = json!([{"host": {"Exact": "a.w.test"}, "rules": rules}, {"host": "Any", "rules": rules}]);
    let names = json!([
        {"host": {"Exact": "k.test"}, "certificate": "keys/cert"}, {"host": {"Label": "w.test"}, "certificate": "ops/cert"},
    ]);
    let table = json!({"listeners": [{"port": 443, "tls": true, "hosts": hosts, "certificates": names}]});
    let parts = crate::route_table::parts::Document::new(&table).split().unwrap();
    let record = record_of(&claims_of_table(&parts).unwrap());
    let mut leaders = Leaders { record, ..Leaders::default() };
    leaders.see(&objects);
    leaders.now = 100;
    let expected = "* blog shop\na.w.test blog shop\ncertificate:*.w.test ops =blog =shop\nk.test keys =blog =shop\n";
    assert_eq!(leaders.see(&objects), expected);
    assert_eq!(leaders.certificates(), "a.w.test=ops/cert k.test=keys/cert *.w.test=ops/cert ");
    assert_eq!(leaders.warnings, "");
    leaders.serve("a.w.test/ -> shop\n a.w.test/blog -> blog\n k.test/blog -> blog\n x.w.test/shop -> shop").await;

    let mut objects = objects.to_vec();
    objects[2] = of("shop", &[("ssl-passthrough", "true")], &["a.w.test Prefix / shop"]);
    leaders.see(&objects);
    leaders.serve("a.w.test:443/ -> 503\n a.w.test:443/blog -> blog").await;
}

#[tokio::test]
async fn a_namespace_that_exceeds_its_share_of_the_table_affects_no_other() {
    let prefix = format!("/{}", "x".repeat(60_000));
    let large = |number: usize| {
        let paths: Vec<String> = (0..30).map(|path| format!("h{number}.test Prefix /{path} web")).collect();
        of("large", &[("x-forwarded-prefix", &prefix)], &paths.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let mut objects = vec![of("large", &[], &["h5.test Prefix / open"])];
    objects.extend((0..6).map(large));
    objects.push(of("shop", &[], &["shop.test Prefix / shop"]));
    let mut leaders = Leaders::default();
    leaders.see(&objects);
    assert_eq!(leaders.warnings, "large TableFull\nlarge TableFull\n");
    leaders.serve("h3.test/0 -> web\n h4.test/0 -> 503\n h5.test/0 -> 503\n shop.test/ -> shop").await;
    assert!(leaders.configuration.fits());
}

#[test]
fn a_namespace_with_too_many_hosts_leaves_room_in_the_record() {
    let domain = ["x".repeat(60).as_str(); 4].join(".");
    let rules: Vec<Value> = (0..4500).map(|number| json!({"host": format!("h{number}.{domain}")})).collect();
    let many = with(of("many", &[], &[]), "rules", json!(rules));
    let mut leaders = Leaders::default();
    leaders.see(std::slice::from_ref(&many));
    let record = leaders.see(&[many, of("shop", &[], &["shop.test Prefix / shop"])]);
    assert!(record.len() < 1 << 20 && record.ends_with("shop.test shop\n"));
    assert!(leaders.warnings.lines().all(|line| line == "many HostConflict") && !leaders.warnings.is_empty());
}
