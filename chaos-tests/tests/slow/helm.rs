//! Charts from an HTTPS repository and an OCI registry, each with a private CA and a password.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::Arc,
    thread,
};

use chaos_tests::command::{run, succeed};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::helm_cluster::{IMAGE, TIMEOUT, shows, start};

const USER: &str = "shop";
const PASSWORD: &str = "open-sesame";
/// The same login for the repository, and with bcrypt for the registry.
const AUTHORIZATION: &str = "Authorization: Basic c2hvcDpvcGVuLXNlc2FtZQ==";
const HTPASSWD: &str = "shop:$2b$04$abcdefghijklmnopqrstuuXcjcm5avyCiJoD2uS24xa2lb6fjMB3G\n";

#[test]
fn helm_installs_from_https_repositories_and_oci_registries() {
    let (cluster, kubectl) = start();
    // This machine's address in the hosts' network.
    let [a, b, c, _] = cluster.masters()[0].1.parse::<Ipv4Addr>().expect("an address").octets();
    let address = Ipv4Addr::new(a, b, c, 1);
    let servers = Servers::start(address);
    let ca_file = servers.dir.path().join("ca.crt");
    succeed(kubectl.command("create configmap ca --from-file").arg(&ca_file));
    for (name, password) in [("right", PASSWORD), ("wrong", "guess")] {
        let login = format!("--from-literal=username={USER} --from-literal=password={password}");
        kubectl.ok(&format!("create secret generic {name} --type=kubernetes.io/basic-auth {login}"));
        let login = format!("--docker-server={address}:5000 --docker-username={USER} --docker-password={password}");
        kubectl.ok(&format!("create secret docker-registry {name}-registry {login}"));
    }

    let ca = fs::read_to_string(ca_file).expect("the CA's certificate");
    let https = |path: &str, secret: &str, ca: &str| {
        let repo = format!("https://{address}{path}");
        json!({"repo": repo, "chart": "web", "authSecret": {"name": secret}, "repoCA": ca})
    };
    let oci = |secret: &str| {
        let chart = format!("oci://{address}:5000/charts/web");
        json!({"chart": chart, "dockerRegistrySecret": {"name": secret}, "repoCAConfigMap": {"name": "ca"}})
    };
    let mut indexed = https("/oci", "right", &ca);
    indexed["dockerRegistrySecret"] = json!({"name": "right-registry"});
    let direct = |chart: String| json!({"chart": chart, "authSecret": {"name": "right"}, "repoCA": ca});
    let charts = [
        ("archive", direct(format!("https://{address}/web-1.0.0.tgz")), None),
        ("oci-login", direct(format!("oci://{address}:5000/charts/web")), None),
        ("https", https("", "right", &ca), None),
        ("oci", oci("right-registry"), None),
        ("index-to-oci", indexed, None),
        ("https-no-ca", https("", "right", ""), Some("certificate signed by unknown authority")),
        ("https-wrong-password", https("", "wrong", &ca), Some("401 Unauthorized")),
        ("oci-wrong-password", oci("wrong-registry"), Some("401: unauthorized")),
    ];
    for (name, spec, _) in &charts {
        let chart =
            json!({"apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "metadata": {"name": name}, "spec": spec});
        kubectl.with_input("apply -f -", &chart.to_string());
    }
    for (name, _, error) in charts {
        if let Some(error) = error {
            let events = format!("get events --field-selector=reason=HelmFailed,involvedObject.name={name} -o json");
            shows(&kubectl, &events, error);
            kubectl.fails(&format!("get configmap {name}"));
        } else {
            shows(&kubectl, &format!("get helmchart {name} -o jsonpath={{..reason}}"), "Installed");
            kubectl.ok(&format!("get configmap {name}"));
        }
    }
}

/// Debian's docker-registry on port 5000, and two repositories on port 443: `/` has the chart, and `/oci` refers to the registry.
struct Servers {
    registry: Child,
    dir: tempfile::TempDir,
}

impl Servers {
    fn start(address: Ipv4Addr) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().to_owned();
        write_files(&path, address);
        let registry = Command::new("docker-registry").args(["serve", "registry.yml"]).current_dir(&path).spawn();
        let servers = Self { registry: registry.expect("docker-registry starts: run `tools/bootstrap slow`"), dir };

        let program = unpack_helm(&path);
        let helm = |words: &str| {
            let mut command = Command::new(&program);
            command.args(words.split(' ')).current_dir(&path).env_clear().env("HOME", &path);
            command
        };
        let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/processes/helm/web");
        succeed(helm("package --destination=served").arg(chart));
        succeed(&mut helm("repo index served"));
        let (charts, login) =
            (format!("oci://{address}:5000/charts"), format!("--username={USER} --password={PASSWORD}"));
        eventually_blocking(TIMEOUT, || {
            let said = run(&mut helm(&format!("push served/web-1.0.0.tgz {charts} --ca-file=ca.crt {login}")));
            if said.success { Ok(()) } else { Err(said.all()) }
        });
        let index = fs::read_to_string(path.join("served/index.yaml")).expect("an index");
        let index = index.replace("web-1.0.0.tgz", &format!("{charts}/web:1.0.0"));
        fs::create_dir(path.join("served/oci")).expect("a directory");
        fs::write(path.join("served/oci/index.yaml"), index).expect("a file is written");
        serve_repositories(path, address);
        servers
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.registry.kill().ok();
        self.registry.wait().ok();
    }
}

fn write_files(dir: &Path, address: Ipv4Addr) {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "the CA of the charts' servers");
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().expect("a key")).expect("a CA");
    let key = KeyPair::generate().expect("a key");
    let names = CertificateParams::new([address.to_string()]).expect("a valid name");
    let registry = json!({
        "version": "0.1", "log": {"level": "error", "accesslog": {"disabled": true}}, "storage": {"inmemory": {}},
        "auth": {"htpasswd": {"realm": "test", "path": "htpasswd"}},
        "http": {"addr": format!("{address}:5000"), "tls": {"certificate": "server.crt", "key": "server.key"}},
    });
    for (file, text) in [
        ("ca.crt", ca.pem()),
        ("server.crt", names.signed_by(&key, &ca).expect("a certificate").pem()),
        ("server.key", key.serialize_pem()),
        ("htpasswd", HTPASSWD.to_owned()),
        ("registry.yml", registry.to_string()),
    ] {
        fs::write(dir.join(file), text).expect("a file is written");
    }
}

/// Takes Helm out of the Job's image.
fn unpack_helm(dir: &Path) -> PathBuf {
    succeed(Command::new("tar").args(["-xf", IMAGE]).current_dir(dir));
    let manifest: Value = serde_json::from_slice(&fs::read(dir.join("manifest.json")).expect("a file")).expect("JSON");
    let layer = manifest[0]["Layers"][0].as_str().expect("a layer");
    succeed(Command::new("tar").args(["-xf", layer, "./usr/bin/helm"]).current_dir(dir));
    dir.join("usr/bin/helm")
}

/// Serves until the process ends, in the test's own network.
fn serve_repositories(dir: PathBuf, address: Ipv4Addr) {
    let certificate = CertificateDer::from_pem_file(dir.join("server.crt")).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(dir.join("server.key")).expect("a key");
    let builder = ServerConfig::builder_with_provider(Arc::new(tls_provider::provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("TLS versions").with_no_client_auth();
    let config = Arc::new(builder.with_single_cert(vec![certificate], key).expect("a matching key"));
    let listener = TcpListener::bind((address, 443)).expect("the port is free");
    thread::spawn(move || {
        while let Ok((socket, _)) = listener.accept() {
            let session = ServerConnection::new(config.clone()).expect("TLS");
            // A client without the CA breaks off.
            respond(&dir.join("served"), StreamOwned::new(session, socket)).ok();
        }
    });
}

fn respond(served: &Path, mut stream: StreamOwned<ServerConnection, TcpStream>) -> io::Result<()> {
    let lines = BufReader::new(&mut stream).lines();
    let head: Vec<String> = lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { return Ok(()) };
    let (status, body) = if head.iter().any(|line| line == AUTHORIZATION) {
        ("200 OK", fs::read(served.join(path.trim_start_matches('/')))?)
    } else {
        ("401 Unauthorized", Vec::new())
    };
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len())?;
    stream.write_all(&body)?;
    stream.flush()
}
