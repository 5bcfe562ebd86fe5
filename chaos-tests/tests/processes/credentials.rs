//! What a join token gives and what it does not; revocation; and `kontiki up` for hosts that have lost their identity.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::TcpStream,
    path::Path,
    process::Command,
    sync::Arc,
};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{run, succeed},
};
use kontiki_pki::{Pair, signing_request};
use nix::sys::signal::Signal;
use rustls::{
    ClientConfig, ClientConnection, StreamOwned,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
    server::ParsedCertificate,
};
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::program;

mod signers;

const NODES: &str = "/api/v1/nodes";
const RENEWAL: &str = "/kontiki/v1/renew/node";

/// An HTTPS client of the masters.
struct Client(Arc<ClientConfig>);

impl Client {
    fn new(cluster: &Cluster, identity: Option<&Pair>) -> Self {
        let authority = fs::read(cluster.host_dir("m1", "server").join("pki/cluster-ca.crt")).expect("the CA");
        let identity = identity.map(|pair| (pair.cert.as_bytes(), pair.key.as_bytes()));
        Self(client::tls::client_config(&authority, identity).expect("a TLS configuration"))
    }

    fn open(&self, master: &str, path: &str, body: Option<&Value>) -> StreamOwned<ClientConnection, TcpStream> {
        let socket = TcpStream::connect((master, 6443)).expect("a connection");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let name = ServerName::try_from("kubernetes").expect("a name");
        let mut stream = StreamOwned::new(ClientConnection::new(self.0.clone(), name).expect("TLS"), socket);
        let (method, body) = body.map_or(("GET", String::new()), |body| ("POST", body.to_string()));
        let request = format!("{method} {path} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).expect("the request is sent");
        stream
    }

    /// The status code and the body; 0 if the connection was closed first.
    fn ask(&self, master: &str, path: &str, body: Option<&Value>) -> (u16, String) {
        let response = until_closed(self.open(master, path, body));
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        (head.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0), body.to_owned())
    }

    /// Starts a watch, and waits until it runs.
    fn watch(&self, master: &str, path: &str) -> StreamOwned<ClientConnection, TcpStream> {
        let (mut stream, mut status) = (self.open(master, &format!("{path}?watch=true"), None), [0; 12]);
        stream.read_exact(&mut status).expect("a status line");
        assert!(status.ends_with(b" 200"), "{}", String::from_utf8_lossy(&status));
        stream
    }

    /// Waits until every master refuses this client with these words.
    fn until_refused(&self, cluster: &Cluster, words: &str) {
        for (_, master) in cluster.masters() {
            eventually_blocking(TIMEOUT, || match self.ask(&master, "/version", None) {
                (401, why) if why.contains(words) => Ok(()),
                other => Err(format!("{master}: {other:?}")),
            });
        }
    }
}

fn until_closed(mut stream: impl io::Read) -> String {
    let mut read = Vec::new();
    let error = stream.read_to_end(&mut read).err().map(|error| error.kind());
    assert!(!matches!(error, Some(io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)), "the connection stays open");
    String::from_utf8_lossy(&read).into_owned()
}

fn pair(cluster: &Cluster, host: &str, role: &str, stem: &str) -> Pair {
    eventually_blocking(TIMEOUT, || Pair::load(&cluster.host_dir(host, role).join("pki"), stem))
}

fn join_request(token: &str, name: &str, address: &str) -> Value {
    let request = || signing_request().expect("a signing request").0;
    json!({ "token": token, "name": name, "address": address, "client_request": request(), "serving_request": request() })
}

fn token(cluster: &Cluster, uses: &str) -> String {
    let mut create = Command::new(program());
    create.args(["token", "create", "--uses", uses, "--dir"]).arg(cluster.host_dir("m1", "server"));
    succeed(&mut create).trim().to_owned()
}

fn stop(cluster: &Cluster, host: &str, role: &str) {
    cluster.signal(host, role, Signal::SIGKILL);
    eventually_blocking(TIMEOUT, || if cluster.runs(host, role) { Err("it runs") } else { Ok(()) });
}

#[test]
fn a_token_gives_no_other_identity_and_certificates_can_be_revoked() {
    let policy = tempfile::NamedTempFile::new().expect("a file");
    let rules = "[{level: Request, nonResourceURLs: [/kontiki/v1/join/*]}, {level: Metadata, users: [carol]}]";
    fs::write(&policy, format!("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: {rules}")).expect("the policy");
    let audit = format!("--server-arg=--audit-policy-file={}", policy.path().display());
    let cluster = Cluster::up(program(), &["--workers", "1", &audit]);
    signers::a_user_gets_a_certificate_that_can_be_revoked(&cluster);
    signers::a_request_gives_no_identity_of_a_master_or_of_another_node(&cluster);
    joins_and_users_are_audited(&cluster);
    a_token_gives_nothing_that_passes_for_a_master(&cluster);
    a_token_gives_no_existing_node_and_can_be_deleted(&cluster);
    a_node_without_a_record_proves_itself_by_its_certificate(&cluster);
    a_deleted_node_is_refused_until_it_joins_again(&cluster);
    the_administrator_is_revoked_and_gets_a_new_certificate(&cluster);
    a_user_and_a_masters_client_certificates_are_revoked(&cluster);
    a_revocation_on_a_master_with_a_wrong_clock_asks_to_be_repeated(&cluster);
}

fn a_revocation_on_a_master_with_a_wrong_clock_asks_to_be_repeated(cluster: &Cluster) {
    let revoke = |master: &str| {
        run(Command::new(program()).args(["revoke", "user", "dave", "--dir"]).arg(cluster.host_dir(master, "server")))
    };
    fs::write(cluster.dir().join("hosts/m3/clock"), "-600000").expect("the host has a directory");
    eventually_blocking(TIMEOUT, || match revoke("m3") {
        said if !said.success && said.all().contains("repeat the command on a master whose clock is right") => Ok(()),
        said => Err(said.all()),
    });
    assert!(cluster.kontiki("revoke", &["list"]).contains(" dave "));
    eventually_blocking(TIMEOUT, || match revoke("m1") {
        said if said.success => Ok(()),
        said => Err(said.all()),
    });
}

fn joins_and_users_are_audited(cluster: &Cluster) {
    let dir = cluster.host_dir("m1", "server");
    let log = fs::read_to_string(dir.join("audit/audit.log")).expect("the audit log");
    let first_of = |words: &str| -> Value {
        serde_json::from_str(log.lines().find(|line| line.contains(words)).expect(words)).expect("JSON")
    };
    assert_eq!(first_of("/join/master")["sourceIPs"].as_array().map(Vec::len), Some(1));
    assert_eq!(first_of("selfsubjectreviews")["user"]["username"], "carol");
    assert!(!log.contains(fs::read_to_string(dir.join("tokens/master")).expect("the token").trim()));
}

fn passes_for(certificate: &str, server: &str) -> bool {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).expect("PEM");
    let server = ServerName::try_from(server).expect("a name or an address");
    rustls::client::verify_server_name(&ParsedCertificate::try_from(&der).expect("a certificate"), &server).is_ok()
}

fn a_token_gives_nothing_that_passes_for_a_master(cluster: &Cluster) {
    let (token, masters) = (token(cluster, "9"), cluster.masters());
    for (name, address, is_free) in [
        ("kubernetes.default.svc", masters[0].1.as_str(), false),
        ("m3", &masters[2].1, false),
        ("localhost", "127.0.0.1", false),
        ("10.96.0.1", "10.96.0.1", false),
        ("w9", "192.0.2.9", true),
    ] {
        let request = join_request(&token, name, address);
        let (code, body) = Client::new(cluster, None).ask(&masters[1].1, "/kontiki/v1/join/node", Some(&request));
        assert_eq!(code, 200, "{body}");
        let response: Value = serde_json::from_str(&body).expect("JSON");
        for server in [name, address] {
            let passes = |field: &str| passes_for(response[field].as_str().expect("PEM"), server);
            assert_eq!((passes("serving_cert"), passes("client_cert")), (is_free, false), "{server}");
        }
    }
}

fn a_token_gives_no_existing_node_and_can_be_deleted(cluster: &Cluster) {
    let (token, masters, anonymous) = (token(cluster, "1"), cluster.masters(), Client::new(cluster, None));
    let join = |at: usize, request: &Value| anonymous.ask(&masters[at].1, "/kontiki/v1/join/node", Some(request));
    let (code, why) = join(0, &join_request(&token, "w1", "192.0.2.1"));
    assert!(code == 403 && why.contains("kubectl delete node w1"), "{code} {why}");

    // The refusal has cost no use. Nor does a repetition by the same machine, even once its Node exists.
    let request = join_request(&token, "w7", "192.0.2.1");
    assert_eq!(join(1, &request).0, 200);
    let node = r#"{"apiVersion":"v1","kind":"Node","metadata":{"name":"w7"},"spec":{"unschedulable":true}}"#;
    cluster.kubectl("kubectl").with_input("create --raw /api/v1/nodes -f -", node);
    assert_eq!(join(2, &request).0, 200);
    let mut elsewhere = request.clone();
    elsewhere["address"] = "192.0.2.2".into();
    assert!(join(2, &elsewhere).1.contains("used up"));

    let (id, secret) =
        token.rsplit_once('.').and_then(|(rest, secret)| Some((rest.rsplit_once('.')?.1, secret))).expect("parts");
    let list = cluster.kontiki("token", &["list"]);
    assert!(
        list.lines().any(|line| line.starts_with(id) && line.contains("used up")) && !list.contains(secret),
        "{list}"
    );
    cluster.kontiki("token", &["delete", id]);
    assert!(!cluster.kontiki("token", &["list"]).contains(id));
    assert!(join(0, &request).1.contains("not known here"));
    let again = cluster.kontiki_said("token", &["delete", "\x1b[31m"]);
    assert!(
        !again.success && again.err.contains("kontiki token list") && !again.err.contains('\x1b'),
        "{}",
        again.all()
    );
    cluster.kubectl("kubectl").ok("delete node w7");
}

/// Release ed5e685 recorded nothing about a node's keys.
fn forget_keys_of_w1(cluster: &Cluster) {
    assert_eq!(cluster.etcdctl(&["del", "/kontiki/credentials/revocations/nodes/w1"]).trim(), "1");
}

fn a_node_without_a_record_proves_itself_by_its_certificate(cluster: &Cluster) {
    forget_keys_of_w1(cluster);
    let (_, master) = cluster.masters().remove(0);
    let join = |request: &Value| Client::new(cluster, None).ask(&master, "/kontiki/v1/join/node", Some(request)).0;
    let mut request = join_request(&token(cluster, "1"), "w1", "192.0.2.1");
    request["former_cert"] = pair(cluster, "w1", "agent", "client").cert.into();
    assert_eq!(join(&request), 403, "the certificate is public, and its key is not");
    for stem in ["client", "serving"] {
        request[format!("{stem}_request")] =
            pair(cluster, "w1", "agent", stem).signing_request().expect("a request").into();
    }
    assert_eq!(join(&request), 200);
    forget_keys_of_w1(cluster);
}

fn a_deleted_node_is_refused_until_it_joins_again(cluster: &Cluster) {
    let (identity, serving) = (pair(cluster, "w1", "agent", "client"), pair(cluster, "w1", "agent", "serving"));
    let (node, masters, kubectl) =
        (Client::new(cluster, Some(&identity)), cluster.masters(), cluster.kubectl("kubectl"));
    let request = |pair: &Pair| pair.signing_request().expect("a signing request");
    let renewal = json!({ "client_request": request(&identity), "serving_request": request(&serving), "serving_cert": serving.cert });
    let (code, body) = node.ask(&masters[0].1, RENEWAL, Some(&renewal));
    assert_eq!(code, 200, "{body}");
    let renewed: Value = serde_json::from_str(&body).expect("JSON");
    let address = kubectl.ok("get node w1 -o jsonpath={.status.addresses[0].address}");
    assert!(["w1", &address].iter().all(|own| passes_for(renewed["serving_cert"].as_str().expect("PEM"), own)));
    let watches: Vec<_> = masters.iter().map(|(_, master)| node.watch(master, "/api/v1/services")).collect();

    kubectl.ok("delete node w1");
    for watch in watches {
        until_closed(watch);
    }
    node.until_refused(cluster, "its Node was deleted: create a token");
    node.until_refused(cluster, r#""causes":[{"reason":"NodeDismissed"}]"#);
    assert_eq!(node.ask(&masters[1].1, RENEWAL, Some(&renewal)).0, 401);
    let list = cluster.kontiki("revoke", &["list"]);
    assert!(list.lines().any(|line| line.contains(" w1 ") && line.contains("Node deleted")), "{list}");

    assert!(cluster.kontiki("up", &[]).contains("1 of 1 node is Ready"));
    node.until_refused(cluster, "joined again");
    assert_eq!(kubectl.ok("get --raw /api/v1/nodes/w1/proxy/healthz").trim(), "ok");

    // The Node stays, and still looks Ready.
    let second = pair(cluster, "w1", "agent", "client");
    cluster.kontiki("revoke", &["node", "w1"]);
    Client::new(cluster, Some(&second)).until_refused(cluster, "was revoked: create a token");
    cluster.kontiki("up", &[]);
    assert_ne!(pair(cluster, "w1", "agent", "client").key, second.key);
}

fn the_administrator_is_revoked_and_gets_a_new_certificate(cluster: &Cluster) {
    let old = pair(cluster, "m2", "server", "admin");
    let (copy, masters) = (Client::new(cluster, Some(&old)), cluster.masters());
    let agent_accepts = |pair: &Pair| {
        let (dir, kubectl) = (tempfile::tempdir().expect("a directory"), cluster.kubectl("kubectl"));
        pair.save(dir.path(), "client").expect("the pair is saved");
        let address = kubectl.ok("get node w1 -o jsonpath={.status.addresses[0].address}");
        let mut curl = Command::new("curl");
        curl.current_dir(dir.path()).args(["-fsk", "--noproxy", "*", "--cert", "client.crt", "--key", "client.key"]);
        run(curl.arg(format!("https://{address}:10250/pods"))).success
    };
    eventually_blocking(TIMEOUT, || agent_accepts(&old).then_some(()).ok_or("the agent refuses it already"));
    let watch = copy.watch(&masters[2].1, NODES);
    stop(cluster, "m1", "server");

    assert!(cluster.kontiki("revoke", &["user", "kubernetes-admin"]).contains("kubeconfig has a new certificate"));
    until_closed(watch);
    cluster.kontiki("up", &[]);
    copy.until_refused(cluster, "kontiki kubeconfig");
    eventually_blocking(TIMEOUT, || if agent_accepts(&old) { Err("the agent accepts it") } else { Ok(()) });
    for (name, address) in &masters {
        eventually_blocking(TIMEOUT, || {
            let own = pair(cluster, name, "server", "admin");
            client::tls::client_config(own.cert.as_bytes(), Some((own.cert.as_bytes(), own.key.as_bytes())))
                .map_err(|_| 0_u16)?;
            let (code, _) = Client::new(cluster, Some(&own)).ask(address, NODES, None);
            if code == 200 { Ok(()) } else { Err(code) }
        });
    }
    cluster.kubectl("kubectl").with_config("fresh", &cluster.kontiki("kubeconfig", &[])).ok("get nodes");
}

/// An HTTP/2 connection that the first master has accepted.
fn connect_to_etcd(cluster: &Cluster, identity: &Pair) -> impl io::Read + use<> {
    let authority = fs::read(cluster.dir().join("etcd/ca.crt")).expect("the store's CA");
    let tls = client::tls::client_config(&authority, Some((identity.cert.as_bytes(), identity.key.as_bytes())));
    let socket = TcpStream::connect((cluster.masters().remove(0).1, 2379)).expect("a connection");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let session = ClientConnection::new(tls.expect("a TLS configuration"), "m1".try_into().expect("a name"));
    let mut stream = StreamOwned::new(session.expect("TLS"), socket);
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").expect("the preface is sent");
    stream.read_exact(&mut [0]).expect("the server's settings");
    stream
}

fn a_user_and_a_masters_client_certificates_are_revoked(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let issue = |file| kubectl.with_config(file, &cluster.kontiki("kubeconfig", &["--user", "al\x1bice"]));
    let (lost, kept) = (issue("lost"), issue("kept"));
    let revoke = |file: &Path| cluster.kontiki_said("revoke", &["certificate", file.to_str().expect("UTF-8")]);
    assert!(revoke(&cluster.dir().join("lost")).success);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut lost.command("get --raw /version"));
        if said.err.contains("was revoked") { Ok(()) } else { Err(said.all()) }
    });
    kept.ok("get --raw /version");
    let pki = cluster.host_dir("m3", "server").join("pki");
    assert!(revoke(&pki.join("apiserver.crt")).err.contains("kontiki rotate ca"));

    let (dir, old) = (tempfile::tempdir().expect("a directory"), pair(cluster, "m3", "server", "etcd-client"));
    old.save(dir.path(), "client").expect("the pair is saved");
    let copy_reads = || {
        let mut etcdctl = cluster.etcdctl_command(&["get", "a", "--dial-timeout=1s", "--command-timeout=1s"]);
        run(etcdctl
            .env("ETCDCTL_CERT", dir.path().join("client.crt"))
            .env("ETCDCTL_KEY", dir.path().join("client.key")))
    };
    eventually_blocking(TIMEOUT, || copy_reads().success.then_some(()).ok_or("it is refused already"));
    let dialer = Client::new(cluster, Some(&pair(cluster, "m3", "server", "kubelet-client")));
    let connection = connect_to_etcd(cluster, &old);
    cluster.kontiki("revoke", &["master", "m3"]);
    until_closed(connection);
    dialer.until_refused(cluster, "was revoked");
    eventually_blocking(TIMEOUT, || if copy_reads().success { Err("the etcd port accepts it") } else { Ok(()) });
    cluster.etcdctl(&["get", "a"]);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.against("m3").command("get --raw /api/v1/nodes/w1/proxy/pods"));
        if said.success { Ok(()) } else { Err(said.all()) }
    });
    let list = cluster.kontiki("revoke", &["list"]);
    assert!(
        list.contains("al\\u{1b}ice") && list.contains("of master m3") && list.contains("kubernetes-admin"),
        "{list}"
    );
}

#[test]
fn a_cluster_of_up_is_whole_again_after_a_recovery() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create configmap before");
    kubectl.against("m2").ok("get configmap before");
    for master in ["m1", "m2", "m3"] {
        stop(&cluster, master, "server");
    }
    eventually_blocking(TIMEOUT, || {
        let said =
            run(Command::new(program()).args(["recover", "--yes", "--dir"]).arg(cluster.host_dir("m2", "server")));
        if said.success { Ok(()) } else { Err(said.all()) }
    });
    let _by_hand = cluster.start_server("m2", &[]);
    assert_eq!(cluster.leader(), "m2");
    assert!(succeed(Command::new(program()).args(["store", "status", "--dir"]).arg(cluster.dir())).contains("m2"));

    // Once its record has expired, m3's address is no master's to the new group.
    cluster.etcdctl(&["del", "--prefix", "/kontiki/masters/"]);
    let [_, (_, m2), (_, m3)] = &cluster.masters()[..] else { panic!("three masters") };
    let request = join_request(cluster.kontiki("token", &["create"]).trim(), "early", m3);
    eventually_blocking(TIMEOUT, || {
        let (code, body) = Client::new(&cluster, None).ask(m2, "/kontiki/v1/join/node", Some(&request));
        if code == 200 { Ok(()) } else { Err(body) }
    });

    // One comes back with its data, one without.
    fs::remove_dir_all(cluster.host_dir("m1", "server")).expect("the lost master's directory");
    assert!(cluster.kontiki("up", &[]).contains("3 of 3 masters serve"));
    cluster.etcdctl(&["put", "after", "the recovery"]);
    let log = fs::read_to_string(cluster.dir().join("hosts/m3/server.log")).expect("the log");
    assert!(log.lines().any(|line| line.contains("kontiki rotate ca") && line.contains("early")), "{log}");
    for master in ["m1", "m2", "m3"] {
        kubectl.against(master).ok("get configmap before");
    }
}
