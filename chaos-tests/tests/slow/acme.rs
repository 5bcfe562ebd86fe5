//! Certificates from Pebble, which validates each host through the real proxies.

use std::{
    fs,
    net::Ipv4Addr,
    path::PathBuf,
    process::{Child, Command},
    time::Duration,
};

use chaos_tests::{
    Cluster,
    cluster::Kubectl,
    command::{run, succeed},
};
use nix::sys::signal::Signal;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use testing::{eventually_blocking, free_address};

use crate::{program, traffic::attempt};

const PATIENCE: Duration = Duration::from_secs(180);
/// So each is renewed after 80 s.
const LIFETIME_SECONDS: u32 = 120;
const BINDING_KEY: &str = "a2V5LWZvci10aGUtdGVzdC1vZi1hY21lLWJpbmRpbmc";
const ANNOTATED: &str = "--annotation=kontiki.io/acme=true";

/// Pebble and its DNS server. It reuses every valid authorization, and requires an external account binding.
struct Pebble {
    children: Vec<Child>,
    dir: tempfile::TempDir,
    directory: String,
    dns_management: String,
}

fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", "5"]);
    curl
}

impl Pebble {
    /// `address` is this machine's in the hosts' network.
    fn start(address: Ipv4Addr) -> Self {
        let [api, management, dns, dns_management] = [(); 4].map(|()| free_address());
        let mut pebble = Self {
            children: Vec::new(),
            dir: tempfile::tempdir().expect("a temporary directory"),
            directory: format!("https://{address}:{}/dir", api.port()),
            dns_management: format!("http://{dns_management}"),
        };
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, "the CA of Pebble's server");
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().expect("a key")).expect("a CA");
        let key = KeyPair::generate().expect("a key");
        let names = CertificateParams::new([address.to_string(), management.ip().to_string()]).expect("valid names");
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:{}", api.port()), "managementListenAddress": management.to_string(),
            "certificate": "server.crt", "privateKey": "server.key", "httpPort": 80,
            "certificateValidityPeriod": LIFETIME_SECONDS, "domainBlocklist": ["blocked.test"],
            "externalAccountBindingRequired": true, "externalAccountMACKeys": {"kontiki": BINDING_KEY},
        }});
        for (file, text) in [
            ("ca.crt", ca.pem()),
            ("server.crt", names.signed_by(&key, &ca).expect("a certificate").pem()),
            ("server.key", key.serialize_pem()),
            ("binding.key", format!("{BINDING_KEY}\n")),
            ("pebble.json", config.to_string()),
        ] {
            fs::write(pebble.file(file), text).expect("a file is written");
        }
        // A name has no address until the test gives it one.
        let unused = "-http01= -https01= -tlsalpn01= -defaultIPv4= -defaultIPv6=";
        pebble.spawn("pebble-challtestsrv", &format!("-dns01={dns} -management={dns_management} {unused}"));
        pebble.spawn("pebble", &format!("-config=pebble.json -dnsserver={dns}"));
        eventually_blocking(PATIENCE, || {
            let mut root = curl();
            root.arg("--fail").arg("--cacert").arg(pebble.file("ca.crt")).arg("--output").arg(pebble.file("root.crt"));
            let said = run(root.arg(format!("https://{management}/roots/0")));
            if said.success { Ok(()) } else { Err(said.all() + &pebble.log()) }
        });
        pebble
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn spawn(&mut self, name: &str, flags: &str) {
        let log = fs::File::create(self.file(&format!("{name}.log"))).expect("a log file");
        let mut command = Command::new(name);
        command.args(flags.split(' ')).current_dir(self.dir.path()).env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_AUTHZREUSE", "100"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
        command.stdout(log.try_clone().expect("a copy")).stderr(log);
        self.children.push(command.spawn().expect("Pebble is installed: run `tools/bootstrap slow`"));
    }

    fn log(&self) -> String {
        fs::read_to_string(self.file("pebble.log")).unwrap_or_default()
    }

    fn resolve(&self, host: &str, address: &str) {
        let record = json!({"host": host, "addresses": [address]}).to_string();
        succeed(curl().args(["--fail", "--data", record.as_str()]).arg(format!("{}/add-a", self.dns_management)));
    }

    /// Waits until `host` responds at `address`, with a certificate for it from this CA.
    fn await_https(&self, host: &str, address: &str) {
        eventually_blocking(PATIENCE, || {
            let mut request = curl();
            request.arg("--cacert").arg(self.file("root.crt")).arg("--resolve").arg(format!("{host}:443:{address}"));
            let said = run(request.arg(format!("https://{host}/")));
            if said.success { Ok(()) } else { Err(said.all()) }
        });
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
        for child in &mut self.children {
            child.kill().ok();
            child.wait().ok();
        }
    }
}

/// The output of a kubectl command, once it has this text.
fn shown(kubectl: &Kubectl, words: &str, text: &str) -> String {
    eventually_blocking(PATIENCE, || {
        let out = attempt(kubectl, words)?;
        if out.contains(text) { Ok(out) } else { Err(format!("kubectl {words} has no {text:?}: {out}")) }
    })
}

fn await_event(kubectl: &Kubectl, namespace: &str, reason: &str, text: &str) {
    shown(kubectl, &format!("-n {namespace} get events --field-selector=reason={reason} -o json"), text);
}

fn apply(kubectl: &Kubectl, object: &Value) {
    kubectl.with_input("apply --validate=false -f -", &object.to_string());
}

#[test]
fn pebble_issues_renews_and_refuses_through_the_proxies() {
    let cluster = Cluster::up(program(), &["--masters", "3", "--workers", "2"]);
    let [a, b, c, _] = cluster.masters()[0].1.parse::<Ipv4Addr>().expect("an address").octets();
    let (pebble, kubectl) = (Pebble::start(Ipv4Addr::new(a, b, c, 1)), cluster.kubectl("kubectl"));
    let guards = "--annotation=nginx.ingress.kubernetes.io/ssl-redirect=true \
                  --annotation=nginx.ingress.kubernetes.io/allowlist-source-range=192.0.2.0/24";
    kubectl.ok(&format!(
        "create ingress shop --rule=shop.test/*=web:80 --rule=www.shop.test/*=web:80 {ANNOTATED} {guards}"
    ));
    kubectl.ok("create service clusterip web --tcp=80");
    await_event(&kubectl, "default", "CertificateRefused", "--acme-directory");
    let address = shown(&kubectl, "get ingress shop -o jsonpath={.status.loadBalancer.ingress[0].ip}", ".");
    pebble.resolve("shop.test", &address);
    pebble.resolve("www.shop.test", &address);

    let flags = [
        format!("directory={}", pebble.directory),
        format!("ca-file={}", pebble.file("ca.crt").display()),
        format!("eab-key-file={}", pebble.file("binding.key").display()),
        "eab-key-id=kontiki".to_owned(),
        "email=ops@example.com".to_owned(),
        "agree-tos".to_owned(),
    ];
    let flags = flags.map(|flag| format!("--server-arg=--acme-{flag}"));
    cluster.kontiki("up", &flags.each_ref().map(String::as_str));
    pebble.await_https("shop.test", &address);
    pebble.await_https("www.shop.test", &address);
    let chain = r"get secret shop-acme -o jsonpath={.data.tls\.crt}";
    let first = shown(&kubectl, chain, "LS0t");

    a_gateways_proof_serves_no_other_namespace(&kubectl, &pebble);
    a_refusal_is_explained(&cluster, &kubectl);

    let ledger = "-n kube-system get configmap kontiki-acme-late -o jsonpath={.data}";
    let before = shown(&kubectl, ledger, "rejectedIdentifier");
    cluster.signal(&cluster.leader(), "server", Signal::SIGKILL);
    let last = shown(&kubectl, chain, "LS0t");
    eventually_blocking(PATIENCE, || match attempt(&kubectl, chain)? {
        renewed if renewed != first && renewed != last => Ok(()),
        _ => Err("the new leader has not renewed the certificate".to_owned()),
    });
    pebble.await_https("shop.test", &address);
    assert_eq!(shown(&kubectl, ledger, "orders"), before, "the new leader waits as the old one would have");
}

fn define_gateway_api(kubectl: &Kubectl) {
    for (kind, plural, scope) in [("GatewayClass", "gatewayclasses", "Cluster"), ("Gateway", "gateways", "Namespaced")]
    {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
        let annotations = json!({"api-approved.kubernetes.io": "unapproved, for a test"});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.gateway.networking.k8s.io"), "annotations": annotations},
            "spec": {"group": "gateway.networking.k8s.io", "scope": scope, "names": {"plural": plural, "kind": kind}, "versions": [version]},
        });
        apply(kubectl, &definition);
    }
    shown(kubectl, "get gatewayclasses,gateways -o name", "kontiki");
}

/// The account has proven `blog.test`, which goes on leading to the Gateway.
fn a_gateways_proof_serves_no_other_namespace(kubectl: &Kubectl, pebble: &Pebble) {
    define_gateway_api(kubectl);
    kubectl.ok("create namespace blog");
    kubectl.ok("create namespace late");
    let http = json!({"name": "http", "port": 80, "protocol": "HTTP"});
    let tls = json!({"certificateRefs": [{"name": "blog-tls"}]});
    let https = json!({"name": "https", "port": 443, "protocol": "HTTPS", "hostname": "blog.test", "tls": tls});
    let gateway = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": {"name": "blog", "namespace": "blog"},
        "spec": {"gatewayClassName": "kontiki", "listeners": [http, https]},
    });
    apply(kubectl, &gateway);
    let address = shown(kubectl, "-n blog get gateway blog -o jsonpath={.status.addresses[0].value}", ".");
    pebble.resolve("blog.test", &address);
    kubectl.ok("-n blog annotate gateway blog kontiki.io/acme=true");
    pebble.await_https("blog.test", &address);

    kubectl.ok(&format!("-n late create ingress copy --rule=blog.test/*=web:80 {ANNOTATED}"));
    await_event(kubectl, "late", "CertificateRefused", "has a certificate in namespace blog");
    kubectl.ok("-n blog annotate gateway blog kontiki.io/acme-");
    await_event(kubectl, "late", "CertificateFailed", "the CA refuses (unauthorized)");
    kubectl.fails("-n late get secret copy-acme");
}

fn a_refusal_is_explained(cluster: &Cluster, kubectl: &Kubectl) {
    kubectl.ok(&format!(
        "-n late create ingress bad --rule=blocked.test/*=web:80 --rule=*.late.test/*=web:80 {ANNOTATED}"
    ));
    await_event(kubectl, "late", "CertificateRefused", "*.late.test is a wildcard");
    await_event(kubectl, "late", "CertificateFailed", "rejectedIdentifier");
    let mut why = Command::new(program());
    why.env("KUBECONFIG", cluster.dir().join("kubeconfig")).args(["why", "ingress/bad", "-n", "late"]);
    let said = run(&mut why).all();
    assert!(said.contains("gets no certificate from the CA") && said.contains("forbidden by policy"), "{said}");
}
