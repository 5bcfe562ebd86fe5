//! What went wrong in other Ingress controllers: a tenant's text that became configuration, and one tenant's data used for another.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::tenants::of;
use super::*;

/// If it reached a header as it is, it would begin another.
const MARKER: &str = "\r\nx-marker: 1";

#[tokio::test]
async fn a_line_break_in_an_annotation_never_reaches_the_table() {
    let (external, cors) = (("auth-url", "http://auth"), ("enable-cors", "true"));
    for (name, start, beside) in [
        ("app-root", "/a", None),
        ("auth-method", "GET", Some(external)),
        ("auth-proxy-set-headers", "a/map", Some(external)),
        ("auth-realm", "a", Some(("auth-type", "basic"))),
        ("auth-request-redirect", "/a", Some(external)),
        ("auth-response-headers", "a", Some(external)),
        ("auth-signin", "/a", Some(external)),
        ("auth-tls-match-cn", "CN=a", None),
        ("auth-url", "http://auth/a", None),
        ("configuration-snippet", "a", None),
        ("cors-allow-headers", "a", Some(cors)),
        ("cors-allow-origin", "http://a.test", Some(cors)),
        ("mirror-host", "a.test", None),
        ("mirror-target", "http://a.test", None),
        ("permanent-redirect", "http://a.test/a", None),
        ("rewrite-target", "/a", None),
        ("server-snippet", "a", None),
        ("upstream-vhost", "a.test", None),
        ("x-forwarded-prefix", "/a", None),
    ] {
        let value = format!("{start}{MARKER}");
        let annotations: Vec<(&str, &str)> = beside.into_iter().chain([(name, value.as_str())]).collect();
        let objects = [of("good", &[], &["a.test Prefix / web"]), of("odd", &annotations, &["b.test Prefix / web"])];
        let (configuration, warnings) = translated(&objects);
        assert!(warnings.contains(&format!("/{name}")), "{name}: {warnings}");
        assert!(!json!(configuration.table).to_string().contains("x-marker"), "{name}");
        Served::new(&configuration).await.expect("a.test/ -> web").await;
    }
}

#[tokio::test]
async fn a_path_is_only_ever_matched() {
    for (kind, regex) in [("Exact", "false"), ("ImplementationSpecific", "false"), ("ImplementationSpecific", "true")] {
        for path in [format!("/a{MARKER}"), "/a\"}],\"marker\":[{\"".to_owned(), "/a)|(.*".to_owned()] {
            let mut odd = of("odd", &[("use-regex", regex)], &[&format!("b.test {kind} / odd")]);
            odd["spec"]["rules"][0]["http"]["paths"][0]["path"] = path.into();
            let objects = [of("good", &[], &["a.test Prefix / web"]), odd];
            serves(&objects, "a.test/a -> web\n b.test/marker -> 404").await;
        }
    }
}

#[tokio::test]
async fn secrets_whose_names_run_together_keep_their_own_users() {
    let tenant = |namespace: &str, secret: &str, user: &str| {
        let annotations = [("auth-type", "basic"), ("auth-secret", secret)];
        // The hash is that of `open sesame`.
        let data = json!({"auth": STANDARD.encode(format!("{user}:$apr1$Ab3/x.Yz$kBSIakp1MTFDqSj1D9OBe."))});
        let users = json!({"kind": "Secret", "metadata": {"namespace": namespace, "name": secret}, "data": data});
        [of(namespace, &annotations, &[&format!("{user}.test Prefix / web")]), users]
    };
    let [ann, bob] = ["ann", "bob"].map(|user| STANDARD.encode(format!("{user}:open sesame")));
    let cases = format!(
        "ann.test/ authorization=Basic+{ann} -> web
        ann.test/ authorization=Basic+{bob} -> 401
        bob.test/ authorization=Basic+{bob} -> web
        bob.test/ authorization=Basic+{ann} -> 401"
    );
    assert_eq!(serves(&[tenant("a-b", "c", "ann"), tenant("a", "b-c", "bob")].concat(), &cases).await, "");
}

#[tokio::test]
async fn a_proxy_has_neither_routes_nor_keys_of_another_class() {
    let tls = json!([{"hosts": ["admin.test"], "secretName": "cert"}]);
    let internal =
        with(ingress("internal", &[], &["admin.test Prefix / admin", "www.test Prefix /admin admin"]), "tls", tls);
    let given = Given::new(&json!([ingress("public", &[], &["www.test Prefix / web"]), internal]).to_string());
    let ingresses: Vec<Ingress> = given.all("Ingress");
    for (name, has_key, cases) in [
        ("public", false, "admin.test/ -> 404\n admin.test:443/ -> 404\n www.test/admin -> web"),
        ("internal", true, "admin.test:443/ -> admin\n www.test/admin -> admin\n www.test/ -> 404"),
    ] {
        let is_served = |it: &Ingress| it.metadata.name == name;
        let Translation { configuration, .. } =
            translate_some(&ingresses, &is_served, &given, &Claims::default(), Grants::New, Timestamp::UNIX_EPOCH);
        assert_eq!(json!(configuration.credentials).to_string().contains("PRIVATE KEY"), has_key);
        Served::new(&configuration).await.expect(cases).await;
    }
}
