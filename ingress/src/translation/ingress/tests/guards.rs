//! Authentication and passthrough: what they admit, and what they give a namespace of another's.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::tenants::{SHARE, of};
use super::*;

/// Of the password `open sesame`.
const HASH: &str = "$apr1$Ab3/x.Yz$kBSIakp1MTFDqSj1D9OBe.";
const BASIC: [(&str, &str); 2] = [("auth-type", "basic"), ("auth-secret", "users")];

fn secret(name: &str, key: &str, text: &str) -> Value {
    json!({"kind": "Secret", "metadata": {"name": name}, "data": {key: STANDARD.encode(text)}})
}

fn credentials(pair: &str) -> String {
    format!("authorization=Basic+{}", STANDARD.encode(pair))
}

#[tokio::test]
async fn basic_authentication_admits_the_users_of_a_secret() {
    let map = [BASIC[0], ("auth-secret", "a/map"), ("auth-secret-type", "auth-map"), ("force-ssl-redirect", "true")];
    let objects = [
        ingress("open", &[], &["a.test Prefix / web", "b.test Prefix / web"]),
        ingress("file", &[BASIC[0], BASIC[1], ("auth-realm", "The \"A\" team")], &["a.test Prefix /admin web"]),
        ingress("map", &map, &["b.test Prefix /admin web"]),
        secret("users", "auth", &format!("# staff\r\nann:{HASH}:Ann\r\nold:rqXexS6ZhobKA\n")),
        secret("map", "bob", HASH),
    ];
    let [ann, bob, wrong, old] = ["ann:open sesame", "bob:open sesame", "ann:open", "old:x"].map(credentials);
    let cases = format!(
        "a.test/ -> web
        a.test/admin -> 401
        a.test/admin {ann} -> web
        a.test/admin {ann} -> web
        a.test/admin {wrong} -> 401
        a.test/admin {bob} -> 401
        a.test/admin {old} -> 401
        a.test/admin authorization=Basic+! -> 401
        a.test//admin -> 401
        a.test/admin%2Fx -> 400
        a.test/admin;x -> 400
        a.test/;%2Fx/admin -> 400
        a.test/open;next=%2Fadmin -> web
        a.test//a\\admin -> 400
        a.test/\\a/admin -> 400
        a.test/admin/a%2Fb {ann} -> web
        b.test/admin -> 308 https://b.test/admin
        b.test/admin%2Fx -> 400
        b.test:443/admin -> 401
        b.test:443/admin {bob} -> web"
    );
    expect![[r#"
        file InvalidUser: User "old" of Secret a/users cannot sign in, since its hash is none of bcrypt, MD5, SHA-256, SHA-512 and SHA-1: use htpasswd -B
    "#]]
    .assert_eq(&serves(&objects, &cases).await);
    let (configuration, _) = translated(&objects);
    assert!(!json!(configuration.table).to_string().contains(HASH));
    let served = Served::new(&configuration).await;
    assert!(served.send("a.test/admin").await.contains(r#"www-authenticate: basic realm="the \"a\" team""#));
    assert!(!served.send(&format!("a.test/admin {ann}")).await.contains("saw authorization"));
}

#[tokio::test]
async fn the_manifests_of_oauth2_proxy_work() {
    let annotations = [
        ("auth-url", "https://$host/oauth2/auth"),
        ("auth-signin", "https://$host/oauth2/start?rd=$escaped_request_uri"),
        ("auth-response-headers", "X-User, X-Groups"),
    ];
    let objects = [
        ingress("app", &annotations, &["a.test Prefix / web"]),
        ingress("oauth2", &[], &["a.test Prefix /oauth2 auth", "sso.test Prefix / auth"]),
        ingress("named", &[("auth-url", "https://sso.test/check?group=x")], &["b.test Prefix / web"]),
        ingress("canary", &[("canary", "true"), ("canary-by-header", "new")], &["a.test Prefix / new"]),
    ];
    let cases = "
        a.test/x?a=1&b=2 -> 302 https://a.test/oauth2/start?rd=%2fx%3fa%3d1%26b%3d2
        a.test/x new=always -> 302 https://a.test/oauth2/start?rd=%2fx
        a.test/x new=always cookie=202 -> new
        a.test/x cookie=202 -> web
        a.test/x cookie=403 -> 403
        a.test/x cookie=302 -> 500
        b.test/x -> 401
        b.test/x cookie=200 -> web";
    assert_eq!(serves(&objects, cases).await, "");
    let served = Served::new(&translated(&objects).0).await;
    let seen = served.send("a.test/x cookie=200 x-user=root x_user=root x-groups=root").await;
    assert!(
        seen.contains("saw x-user: ann\n") && seen.contains("set-cookie: fresh") && !seen.contains("root"),
        "{seen}"
    );
    assert!(served.send("a.test/x").await.contains("set-cookie: fresh"));
    let refusal = served.send("b.test/x").await;
    assert!(refusal.contains("www-authenticate: bearer") && !refusal.contains("set-cookie"), "{refusal}");
}

#[tokio::test]
async fn the_manifests_of_authelia_work_with_the_consent_of_its_service() {
    let annotations = [
        ("auth-method", "GET"),
        ("auth-url", "http://auth.sso.svc.cluster.local/api/authz/auth-request"),
        ("auth-signin", "https://sso.test?rm=$request_method"),
        ("auth-response-headers", "X-Asked"),
        ("auth-snippet", "proxy_set_header X-Forwarded-Method $request_method;\n"),
    ];
    let service = |name: &str, consent: &str| {
        let metadata = json!({"name": name, "annotations": {"kontiki.io/authenticate-for": consent}});
        json!({"kind": "Service", "metadata": metadata, "spec": {"ports": [{"port": 80}]}})
    };
    let objects = [
        of("shop", &annotations, &["a.test Prefix / web"]),
        of("late", &annotations, &["b.test Prefix / web"]),
        of("any", &[("auth-url", "http://auth-all.sso.svc")], &["c.test Prefix / web"]),
        service("auth", "blog, shop"),
        service("auth-all", "*"),
    ];
    let cases = "
        POST a.test/x -> 302 https://sso.test?rm=post&rd=http://a.test%2fx
        b.test/x cookie=200 -> 503
        c.test/x cookie=200 -> web";
    expect![[r#"
        late RouteRefused: Requests get 503: auth-url names Service sso/auth of another namespace: have kontiki.io/authenticate-for: "late" added to that Service's annotations
    "#]]
    .assert_eq(&serves(&objects, cases).await);
    let served = Served::new(&translated(&objects).0).await;
    let seen = served.send("PUT a.test/y/../x?q cookie=200 x-original-url=forged content-length=0").await;
    let asked = "GET /api/authz/auth-request auth.sso.svc.cluster.local PUT http://a.test/x?q 127.0.0.1";
    assert!(seen.contains(&format!("saw x-asked: {asked}\n")), "{seen}");
    let ingress: Ingress = serde_json::from_value(objects[0].clone()).unwrap();
    assert!(ingress.references().iter().any(|it| (it.kind, &*it.namespace, &*it.name) == ("Service", "sso", "auth")));
}

#[tokio::test]
async fn a_query_outside_ascii_is_authenticated() {
    let service = json!({"kind": "Service", "metadata": {"name": "auth"}, "spec": {"ports": [{"port": 80}]}});
    let objects = [ingress("web", &[("auth-url", "http://auth")], &["a.test Prefix / web"]), service];
    let cases = "
        a.test/?in=köln -> 401
        a.test/?in=köln cookie=200 -> web";
    assert_eq!(serves(&objects, cases).await, "");
}

#[tokio::test]
async fn authentication_that_is_incomplete_or_anothers_admits_nobody() {
    let (url, many) = (|url| vec![("auth-url", url)], "/$1".repeat(17));
    let many_uris = "/$request_uri".repeat(17);
    for (annotations, expected) in [
        (vec![BASIC[0], ("auth-secret", "other/users")], "must be in namespace a"),
        (vec![BASIC[0], ("auth-secret", "absent")], "Secret a/absent does not exist"),
        (vec![BASIC[0], ("auth-secret", "cert")], "no htpasswd file"),
        (vec![BASIC[0], ("auth-secret", "empty")], "no line USER:HASH"),
        (vec![("auth-type", "digest"), BASIC[1]], "use \"basic\""),
        (vec![BASIC[1]], "needs a valid"),
        (vec![BASIC[0], BASIC[1], ("ssl-passthrough", "true")], "cannot work with ssl-passthrough"),
        (vec![BASIC[0], ("auth-secret", "absent"), ("force-ssl-redirect", "true")], "does not exist"),
        (vec![("auth-url", "http://auth"), ("auth-signin", &many_uris)], "at most 16"),
        (vec![("rewrite-target", &many)], "at most 16"),
        (url("https://sso.test/verify"), "NoAuthenticator"),
        (url("http://missing"), "Service a/missing does not exist"),
        (url("http://web.other.svc"), "of another namespace"),
        (url("https://other.test/auth"), "NoAuthenticator"),
        (url("https://outside.test/auth"), "NoAuthenticator"),
        (url("https://$host/oauth2/auth"), "NoAuthenticator"),
        (url("https://$host/admin/auth"), "NoAuthenticator"),
        (url("http://192.0.2.1:8080/"), "is no Service"),
        (url("http://auth$request_uri"), "only variable"),
        (url("http://auth/$request_uri"), "only variable"),
        (vec![("auth-url", "http://auth"), ("auth-signin", "/in?x=$cookie_x")], "variable \"cookie_x\""),
        (vec![("auth-url", "http://auth"), ("auth-snippet", "return 200;")], "is not supported"),
        (vec![("auth-url", "http://auth"), ("auth-response-headers", "Host")], "cannot be copied"),
    ] {
        let objects = [
            with(ingress("open", &[], &["a.test Prefix / web"]), "defaultBackend", to("web")),
            with(ingress("sso", &[], &["sso.test Prefix /login auth"]), "defaultBackend", to("auth")),
            of("other", &[], &["other.test Prefix / auth"]),
            ingress("admin", &annotations, &["a.test Prefix /admin web"]),
            secret("users", "auth", &format!("ann:{HASH}")),
            secret("empty", "auth", "\n"),
        ];
        let cases = format!("a.test/admin cookie=200 {} -> 503\n a.test/ -> web", credentials("ann:open sesame"));
        let warnings = serves(&objects, &cases).await;
        assert!(warnings.contains(expected), "{annotations:?}: {warnings}");
    }
}

#[tokio::test]
async fn only_the_holder_of_a_host_can_pass_it_through() {
    let pass = ("ssl-passthrough", "true");
    let objects = [
        of("shop", &[pass, ("enable-cors", "true"), (SHARE, "blog")], &["a.test Prefix / shop"]),
        of("blog", &[], &["a.test Prefix /blog blog"]),
        of("home", &[(SHARE, "*")], &["b.test Prefix /home home"]),
        of("guest", &[pass], &["b.test Prefix / guest"]),
        of("late", &[pass], &["a.test Prefix / late"]),
        of("all", &[pass], &["- Prefix / all"]),
    ];
    let cases = "
        a.test/ -> 308 https://a.test/
        a.test/blog -> blog
        a.test:443/ -> 421
        b.test:443/ -> 503
        b.test:443/home -> home";
    let warnings = serves(&objects, cases).await;
    let reasons: Vec<&str> = warnings.lines().map(|line| line.split(':').next().unwrap()).collect();
    let expected =
        "shop AnnotationIgnored, guest RouteRefused, late HostConflict, all RouteRefused, blog RouteConflict";
    assert_eq!(reasons.join(", "), expected);
    let table = translated(&objects).0.table;
    let rules = table.listeners.iter().flat_map(|listener| &listener.hosts).flat_map(|host| &host.rules);
    let tunnels: Vec<&str> = rules.filter(|rule| !rule.guards.is_empty()).map(|rule| &*rule.source).collect();
    assert_eq!(tunnels, ["Ingress/shop/shop"]);
}
