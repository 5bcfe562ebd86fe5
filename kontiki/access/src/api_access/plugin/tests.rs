//! A shell script is the plugin, and a server on the loopback tells each client which credentials it has presented.

use std::{convert::Infallible, fs, net::SocketAddr, os::unix::fs::symlink};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Request, Response, header};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use kontiki_pki::{Authority, Leaf};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::kubeconfig::Merged;

/// It counts its runs, records its input, and prints the file `response`. It fails if there is none.
const SCRIPT: &str = r#"cd "$HERE" && echo run >> runs && echo "$KUBERNETES_EXEC_INFO" > info && cat response"#;
const PAST: &str = "2001-01-01T00:00:00Z";
const FUTURE: &str = "2999-01-01T00:00:00Z";

struct Site {
    dir: tempfile::TempDir,
    authority: Authority,
    address: SocketAddr,
}

impl Site {
    async fn new() -> Self {
        let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::generate("kontiki-cluster-1").unwrap());
        // An executable that was just written may still be open in a child of another test, so the shell reads the script.
        symlink("/bin/sh", dir.path().join("shell")).unwrap();
        fs::write(dir.path().join("plugin.sh"), SCRIPT).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, acceptor) = (listener.local_addr().unwrap(), acceptor(&authority));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(acceptor.clone(), socket));
            }
        });
        Self { dir, authority, address }
    }

    fn respond(&self, status: Value) {
        let response = json!({"apiVersion": API_VERSIONS[0], "kind": "ExecCredential", "status": status});
        fs::write(self.dir.path().join("response"), response.to_string()).unwrap();
    }

    fn respond_with_certificate(&self, name: &str, expires: &str) {
        let pair = self.authority.issue(&Leaf { common_name: name.into(), client: true, ..Leaf::default() }).unwrap();
        self.respond(
            json!({"clientCertificateData": pair.cert, "clientKeyData": pair.key, "expirationTimestamp": expires}),
        );
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).unwrap_or_default()
    }

    fn runs(&self) -> usize {
        self.read("runs").lines().count()
    }

    /// Reads a kubeconfig whose user has been changed by `edit`.
    fn access(&self, edit: impl FnOnce(&mut Value)) -> Result<ApiAccess> {
        let (dir, path) = (self.dir.path(), self.dir.path().join("kubeconfig"));
        let mut user = json!({"exec": {
            "apiVersion": API_VERSIONS[0], "command": "./shell", "args": [dir.join("plugin.sh")],
            "env": [{"name": "HERE", "value": dir}], "interactiveMode": "Never", "provideClusterInfo": true,
        }});
        edit(&mut user);
        let (server, authority) = (format!("https://{}", self.address), STANDARD.encode(self.authority.cert()));
        let file = json!({
            "clusters": [{"name": "c", "cluster": {"server": server, "certificate-authority-data": authority}}],
            "users": [{"name": "u", "user": user}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        fs::write(&path, file.to_string()).unwrap();
        Merged::read(&[path])?.access(None)
    }

    async fn connect(&self) -> (ApiAccess, kube::Client) {
        let access = self.access(|_| {}).unwrap();
        let client = access.client("test").await.unwrap();
        (access, client)
    }
}

fn acceptor(authority: &Authority) -> TlsAcceptor {
    let dns_names = vec![client::masters::SERVER_NAME.to_owned()];
    let own = authority.issue(&Leaf { common_name: "m".into(), dns_names, server: true, ..Leaf::default() }).unwrap();
    let own = client::tls::ServerCertificate::new(own.cert.as_bytes(), own.key.as_bytes()).unwrap();
    let provider = Arc::new(tls_provider::provider());
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.cert().as_bytes()).unwrap()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).allow_unauthenticated();
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    Arc::new(builder.with_client_cert_verifier(clients.build().unwrap()).with_cert_resolver(Arc::new(own))).into()
}

/// Responds with the `Authorization` header, or else the certificate's name, as a JSON string.
async fn serve(acceptor: TlsAcceptor, socket: TcpStream) {
    let Ok(stream) = acceptor.accept(socket).await else { return };
    let name = stream.get_ref().1.peer_certificates().map(|chain| {
        let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(&chain[0]));
        kontiki_pki::certificate(&pem).unwrap().name
    });
    let service = service_fn(move |request: Request<Incoming>| {
        let bearer = request.headers().get(header::AUTHORIZATION).map(|value| value.to_str().unwrap().to_owned());
        let code = if bearer.as_deref() == Some("Bearer revoked") { 401 } else { 200 };
        let response = Response::builder().status(code).body(json!(bearer.or(name.clone())).to_string());
        std::future::ready(Ok::<_, Infallible>(response.unwrap()))
    });
    auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await.ok();
}

async fn presented(client: &kube::Client) -> kube::Result<String> {
    client.request(Request::get("/").body(Vec::new()).unwrap()).await
}

/// Makes the last run look as if it had ended [`RETRY_PAUSE`] earlier.
async fn skip_pause(access: &ApiAccess) {
    let plugin = access.plugin.clone().unwrap();
    let mut last = plugin.last.lock().await;
    last.ended -= RETRY_PAUSE;
    last.stale_at -= RETRY_PAUSE;
}

#[tokio::test]
async fn a_token_is_kept_until_it_expires() {
    let site = Site::new().await;
    site.respond(json!({"token": "first", "expirationTimestamp": PAST}));
    let (access, client) = site.connect().await;
    assert_eq!(access.token.as_deref(), Some("first"));
    let info: Value = serde_json::from_str(&site.read("info")).unwrap();
    assert_eq!(info["spec"]["interactive"], false);
    assert_eq!(info["spec"]["cluster"]["server"], format!("https://{}", site.address));

    site.respond(json!({"token": "second", "expirationTimestamp": FUTURE}));
    let (balanced, direct) = tokio::join!(presented(&client), access.get_json::<String>(site.address, "/"));
    assert_eq!([balanced.unwrap(), direct.unwrap()], ["Bearer second"; 2]);
    assert_eq!(presented(&client).await.unwrap(), "Bearer second");
    assert_eq!(site.runs(), 2);
}

#[tokio::test]
async fn a_new_certificate_gets_new_connections() {
    let site = Site::new().await;
    site.respond_with_certificate("alice", PAST);
    let (access, client) = site.connect().await;
    assert_eq!(presented(&client).await.unwrap(), "alice");
    site.respond_with_certificate("bob", FUTURE);
    assert_eq!(presented(&client).await.unwrap(), "bob");
    assert_eq!(access.get_json::<String>(site.address, "/").await.unwrap(), "bob");
}

#[tokio::test]
async fn a_rejected_token_is_replaced_and_a_failed_plugin_is_tried_again() {
    let site = Site::new().await;
    site.respond(json!({"token": "revoked"}));
    let (access, client) = site.connect().await;
    skip_pause(&access).await;
    presented(&client).await.unwrap_err();
    assert_eq!(site.runs(), 1);

    fs::remove_file(site.dir.path().join("response")).unwrap();
    let error = presented(&client).await.unwrap_err().to_string();
    assert!(error.contains("has failed") && error.contains("log in again"), "{error}");
    let plugin = access.plugin.clone().unwrap();
    let last = plugin.last.lock().await;
    assert_eq!(last.stale_at, last.ended + RETRY_PAUSE);
    drop(last);

    site.respond(json!({"token": "new"}));
    skip_pause(&access).await;
    assert_eq!(presented(&client).await.unwrap(), "Bearer new");
    assert_eq!(site.runs(), 3);
}

#[tokio::test]
async fn errors_name_the_fix_and_quote_no_credential() {
    let site = Site::new().await;
    let check = |edit: &dyn Fn(&mut Value), expected: &str| {
        let error = format!("{:#}", site.access(edit).err().unwrap());
        assert!(error.contains(expected) && !error.contains("secret"), "{error}");
    };
    let missing = |user: &mut Value| user["exec"]["command"] = "./missing".into();
    check(&missing, "install it, or correct the user's exec.command");
    let with_hint = |user: &mut Value| {
        missing(user);
        user["exec"]["installHint"] = "Install it\nwith krew.".into();
    };
    check(&with_hint, "Install it with krew.");
    check(&|user| user["exec"]["apiVersion"] = "v0".into(), "set it to client.authentication.k8s.io/v1");
    check(&|user| user["token"] = "secret".into(), "remove one of them");
    assert_eq!(site.runs(), 0);

    check(&|_| {}, "has failed (exit status: 1)");
    site.respond(json!({"token": "secret"}));
    check(&|user| user["exec"]["apiVersion"] = API_VERSIONS[1].into(), "no ExecCredential of the requested version");
    site.respond(json!("secret"));
    check(&|_| {}, "no ExecCredential");
    for status in [json!({}), json!({"token": "secret", "clientKeyData": "secret"})] {
        site.respond(status);
        check(&|_| {}, "must return a token, or a certificate with its key");
    }
}
