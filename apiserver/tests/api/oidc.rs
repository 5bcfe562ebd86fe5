//! OIDC against an issuer on the loopback: signatures, key rotation, outages, flags, and a file that changes.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use apiserver::{AuthenticationOptions, OidcOptions};
use axum::{Json, Router, body::Body, routing::get};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{Request, StatusCode};
use parking_lot::Mutex;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _},
};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::harness::{Authority, Fixture, SOON};

/// A public key, and tokens with each RSA algorithm that it verifies. They expire in 2100.
const RSA: &str = include_str!("oidc/rsa.json");

struct Key(&'static str, EcdsaKeyPair);

impl Key {
    fn new(id: &'static str) -> Self {
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
        Self(id, EcdsaKeyPair::from_pkcs8(&ES256, pkcs8.as_ref(), &SystemRandom::new()).unwrap())
    }

    fn public(&self) -> Value {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        json!({ "kty": "EC", "crv": "P-256", "kid": self.0, "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y) })
    }

    /// No two are equal, so none is remembered as verified.
    fn token(&self, issuer: &str, algorithm: &str) -> String {
        let claims = json!({ "iss": issuer, "aud": "k8s", "sub": "jane", "groups": ["dev"], "exp": 4_102_444_800_u64 });
        let parts = [json!({ "alg": algorithm, "kid": self.0 }), claims];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.1.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

struct Issuer {
    url: String,
    ca: String,
    /// `None` while it is down.
    keys: Arc<Mutex<Option<Value>>>,
    fetches: Arc<AtomicUsize>,
    _stop: DropGuard,
}

impl Issuer {
    /// `name` is what it calls itself, if that is not its URL.
    async fn start(name: Option<&str>) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, authority) = (format!("https://{}", listener.local_addr().unwrap()), Authority::new("issuers"));
        let (cert, key) = authority.issue("issuer", &[], &[]);
        let chain = vec![CertificateDer::from_pem_slice(cert.as_bytes()).unwrap()];
        let tls = ServerConfig::builder_with_provider(Arc::new(tls_provider::provider()));
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = tls.with_single_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap();
        let (keys, fetches) = (Arc::new(Mutex::new(None::<Value>)), Arc::new(AtomicUsize::new(0)));
        let discovery = json!({ "issuer": name.unwrap_or(&url), "jwks_uri": format!("{url}/keys") });
        let (served, counted) = (keys.clone(), fetches.clone());
        let serve_keys = move || {
            counted.fetch_add(1, Ordering::Relaxed);
            let keys = served.lock().clone().map(|keys| Json(json!({ "keys": keys })));
            std::future::ready(keys.ok_or(StatusCode::SERVICE_UNAVAILABLE))
        };
        let router = Router::new()
            .route("/.well-known/openid-configuration", get(move || std::future::ready(Json(discovery.clone()))))
            .route("/keys", get(serve_keys));
        let stop = CancellationToken::new();
        tokio::spawn(apiserver::serve(listener, Arc::new(tls), router, stop.clone()));
        Self { url, ca: authority.pem, keys, fetches, _stop: stop.drop_guard() }
    }
}

/// The user's name and groups, or the status code.
async fn whoami(api: &Fixture, token: &str) -> Result<String, u16> {
    let request = Request::post("/apis/authentication.k8s.io/v1/selfsubjectreviews");
    let request = request.header("authorization", format!("Bearer {token}")).header("content-type", "application/json");
    let response = api.call(request.body(Body::from("{}")).unwrap()).await;
    let user = response.json().pointer("/status/userInfo").cloned().unwrap_or_default();
    user["username"].as_str().map(|name| format!("{name} {}", user["groups"])).ok_or(response.code.as_u16())
}

/// Waits until a TokenReview refuses the token with these words.
async fn until_refused(api: &Fixture, token: &str, words: &str) {
    let review = json!({ "spec": { "token": token } });
    testing::eventually(SOON, async || {
        let status =
            api.post("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.expect(201)["status"].take();
        if status["error"].as_str().is_some_and(|error| error.contains(words)) { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_follow_the_keys_of_their_issuer_through_rotations_and_outages() {
    let (api, issuer, start) = (Fixture::start().await, Issuer::start(None).await, Instant::now());
    let (url, ca_file) = (issuer.url.as_str(), api.dir.path().join("ca.crt"));
    fs::write(&ca_file, &issuer.ca).unwrap();
    let mut oidc = OidcOptions::default();
    (oidc.issuer_url, oidc.client_id, oidc.ca_file) = (url.to_owned(), "k8s".into(), Some(ca_file));
    (oidc.groups_claim, oidc.groups_prefix) = (Some("groups".into()), Some("oidc:".into()));
    oidc.signing_algs = vec!["ES256".into(), "RS256".into()];
    let options = AuthenticationOptions { oidc: Some(oidc), ..AuthenticationOptions::default() };
    api.server.set_authentication(&options).unwrap();

    let (old, new) = (Key::new("old"), Key::new("new"));
    until_refused(&api, &old.token(url, "ES256"), "503").await;
    for key in [&old, &new] {
        *issuer.keys.lock() = Some(json!([key.public()]));
        let user = testing::eventually(SOON, async || whoami(&api, &key.token(url, "ES256")).await).await;
        assert_eq!(user, format!(r#"{url}#jane ["oidc:dev","system:authenticated"]"#));
    }
    let forged = Key::new("new").token(url, "ES256");
    let mut tokens = vec![old.token(url, "ES256"), forged, new.token("https://other.invalid", "ES256")];
    tokens.extend(["none", "HS256", "RS256", "ES384"].map(|algorithm| new.token(url, algorithm)));
    let all = tokens.iter().cycle().take(140).map(|token| whoami(&api, token));
    assert!(futures_util::future::join_all(all).await.iter().all(|result| *result == Err(401)));
    let fetches = issuer.fetches.load(Ordering::Relaxed);
    assert!(fetches as u64 <= start.elapsed().as_secs() + 1, "{fetches} fetches in {:?}", start.elapsed());

    *issuer.keys.lock() = None;
    until_refused(&api, &old.token(url, "ES256"), "503").await;
    whoami(&api, &new.token(url, "ES256")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_is_reloaded_and_keeps_the_keys_that_are_known() {
    const NAME: &str = "https://issuer.invalid";
    let (api, issuer) = (Fixture::start().await, Issuer::start(Some(NAME)).await);
    let rsa: Value = serde_json::from_str(RSA).unwrap();
    *issuer.keys.lock() = Some(json!([{ "kty": "oct", "k": "AA" }, rsa["key"]]));
    let path = api.dir.path().join("authentication.yaml");
    let write = |ca: &str, username: &str, anonymous: bool| {
        let discovery = format!("{}/.well-known/openid-configuration", issuer.url);
        let jwt = json!({
            "issuer": { "url": NAME, "discoveryURL": discovery, "audiences": ["k8s"], "certificateAuthority": ca },
            "claimMappings": { "username": { "expression": username } },
        });
        let file = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
            "jwt": [jwt], "anonymous": { "enabled": anonymous },
        });
        fs::write(&path, file.to_string()).unwrap();
    };
    let anonymous = async |path: &str| api.call(Request::get(path).body(Body::empty()).unwrap()).await.code.as_u16();
    write(&Authority::new("another").pem, "claims.sub", false);
    let options = AuthenticationOptions { file: Some(path.clone()), ..AuthenticationOptions::default() };
    api.server.set_authentication(&options).unwrap();
    let token = rsa["tokens"][0].as_str().unwrap();
    until_refused(&api, token, "give the issuer's CA").await;
    assert_eq!((anonymous("/version").await, anonymous("/livez").await), (401, 200));

    write(&issuer.ca, "claims.sub", true);
    for token in rsa["tokens"].as_array().unwrap() {
        let user = testing::eventually(SOON, async || whoami(&api, token.as_str().unwrap()).await).await;
        assert_eq!(user, r#"jane ["system:authenticated"]"#);
    }
    assert_eq!(anonymous("/version").await, 200);

    *issuer.keys.lock() = None;
    write(&issuer.ca, "'sso:' + claims.sub", true);
    testing::eventually(SOON, async || {
        let user = whoami(&api, token).await.unwrap();
        if user.starts_with("sso:jane ") { Ok(()) } else { Err(user) }
    })
    .await;
}
