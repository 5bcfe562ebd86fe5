//! What clients and pods see when the leader goes away. Repeated losses under writers are in `tests/slow`.

use std::{fs, pin::pin, time::Duration};

use chaos_tests::{Cluster, chaos::all_serve, cluster::TIMEOUT, command::succeed};
use futures_util::future;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api,
    api::{DeleteParams, PostParams},
    core::Status,
};
use nix::sys::signal::Signal;
use rustls::pki_types::ServerName;
use serde_json::json;
use testing::{eventually, eventually_blocking};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use crate::{
    kube_rs::{self, object, refusal, soon},
    program,
};

/// A write is given up after 5 s. One that is tried again is at it now.
const AGAIN: Duration = Duration::from_secs(7);

/// Otherwise nobody would act for as long as the slowest connection takes to end.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_ends_in_order_hands_over_before_it_waits_for_connections() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let leader = cluster.leader();
    // Who has begun a request and does not end it is waited for, for ten seconds.
    let slow = soon("a request is under way", request_without_its_body(&cluster, &leader)).await;
    cluster.signal(&leader, "server", Signal::SIGTERM);
    another_leads(&cluster, &leader);
    assert!(cluster.runs(&leader, "server"), "it has ended, and handed over only then");
    drop(slow);
}

/// Whoever sends others to it by what `/readyz` says has to hear of the end before they are refused.
#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_ends_says_so_while_it_serves() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let leader = cluster.leader();
    let client = kube_rs::client_of(&cluster, &leader).await;
    let ready = || client.request_text(http::Request::get("/readyz").body(Vec::new()).expect("a request"));
    assert_eq!(ready().await.expect("it is ready"), "ok");
    cluster.signal(&leader, "server", Signal::SIGTERM);
    let not_ready = eventually(TIMEOUT, async || match ready().await {
        Ok(answer) => Err(answer),
        refused => Ok(refusal(refused)),
    });
    assert_eq!(not_ready.await.code, 500);
}

/// A request to a master whose body is waited for.
async fn request_without_its_body(cluster: &Cluster, master: &str) -> TlsStream<TcpStream> {
    let kubeconfig = client::Kubeconfig::read(&cluster.dir().join("kubeconfig")).expect("the kubeconfig");
    let access = kubeconfig.masters().into_iter().next().expect("a way to a master");
    let identity = access.identity.as_ref().map(|(certificate, key)| (certificate.as_slice(), key.as_slice()));
    let tls = client::tls::client_config(&access.authority_pem, identity).expect("its certificates");
    let (_, address) = cluster.masters().into_iter().find(|(name, _)| *name == master).expect("it is a master");
    let tcp = TcpStream::connect((address, 6443)).await.expect("the API port is open");
    let name = ServerName::try_from("kubernetes").expect("a name");
    let mut stream = tokio_rustls::TlsConnector::from(tls).connect(name, tcp).await.expect("it speaks TLS");
    let head = "POST /api/v1/namespaces/default/configmaps HTTP/1.1\r\nhost: kubernetes\r\nexpect: 100-continue\r\n\
                content-type: application/json\r\ncontent-length: 1000\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("it is taken");
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).await.expect("it is asked to go on");
    assert_eq!(std::str::from_utf8(&answer), Ok("HTTP/1.1 100"));
    stream
}

/// The leader cannot know what becomes of an entry that nobody else has answered. What it tried a second time would be refused
/// for what it has itself done: a create, since the object is there already, and a deletion, since it is gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_of_unknown_outcome_is_not_refused_for_what_it_did() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    // On a busy machine the leader may miss its quorum before a request arrives, and then refuses it without trying.
    for round in 0..5 {
        let refusals = write_while_the_followers_are_paused(&cluster, round).await;
        assert!(refusals.iter().all(|refusal| [503, 504].contains(&refusal.code)), "{refusals:?}");
        all_serve(&cluster);
        if refusals.iter().all(|refusal| refusal.code == 504 && refusal.message.contains("timed out")) {
            return;
        }
    }
    panic!("no round had two writes of unknown outcome");
}

/// The responses to a creation and a deletion.
async fn write_while_the_followers_are_paused(cluster: &Cluster, round: u32) -> [Status; 2] {
    let leader = cluster.leader();
    let api: Api<ConfigMap> = Api::namespaced(kube_rs::client_of(cluster, &leader).await, "default");
    let config_map = |name: &str| object(json!({"metadata": {"name": name}}));
    let (old, new) = (format!("old-{round}"), config_map(&format!("new-{round}")));
    let (post, delete) = (PostParams::default(), DeleteParams::default());
    api.create(&post, &config_map(&old)).await.expect("all masters are there");
    let others: Vec<String> = cluster.masters().into_iter().map(|(name, _)| name).filter(|n| *n != leader).collect();
    let signal_others = |signal| others.iter().for_each(|other| cluster.signal(other, "server", signal));
    signal_others(Signal::SIGSTOP);
    let mut asked = pin!(future::join(api.create(&post, &new), api.delete(&old, &delete)));
    let early = timeout(AGAIN, &mut asked).await;
    signal_others(Signal::SIGCONT);
    let (created, deleted) = match early {
        Ok(responses) => responses,
        Err(_elapsed) => soon("the responses arrive", asked).await,
    };
    [refusal(created), refusal(deleted)]
}

/// A leader that dies, is paused or is cut off takes nothing from the workers: not a container is started again.
#[test]
fn pods_do_not_notice_that_leaders_are_lost() {
    let cluster = Cluster::up(program(), &[]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create deployment web --image=kontiki.io/demo:1 --replicas=4");
    kubectl.ok("rollout status deployment/web --timeout=60s");
    let of = "get pods -l app=web -o jsonpath=";
    let which = "{.items[*].metadata.uid}{.items[*].status.containerStatuses[0].containerID}";
    let restarts = "{.items[*].status.containerStatuses[0].restartCount}";
    let pods = || kubectl.ok(&format!("{of}{which}{restarts}"));
    let before = pods();
    assert!(before.ends_with("0 0 0 0"), "{before}");
    for lose in [kill, pause, cut] {
        lose(&cluster);
        all_serve(&cluster);
        assert_eq!(pods(), before, "the same containers run");
    }
}

#[test]
fn an_agent_starts_while_the_master_of_its_join_is_down() {
    let cluster = Cluster::up(program(), &["--workers", "1"]);
    let dir = cluster.host_dir("w1", "agent");
    eventually_blocking(TIMEOUT, || {
        let known = fs::read_to_string(dir.join("masters.json")).unwrap_or_default();
        if known.matches(":6443").count() == 3 { Ok(()) } else { Err(known) }
    });
    succeed(&mut cluster.chaos(&["kill", "w1"]));
    let identity = fs::read(dir.join("node.json")).expect("the node's identity");
    let mut identity: serde_json::Value = serde_json::from_slice(&identity).expect("JSON");
    identity["masters"] = json!([format!("{}:6443", cluster.masters()[0].1)]);
    fs::write(dir.join("node.json"), identity.to_string()).expect("the identity is written");
    cluster.signal("m1", "server", Signal::SIGKILL);
    another_leads(&cluster, "m1");
    succeed(&mut cluster.chaos(&["heal"]));

    let kubectl = cluster.kubectl("kubectl").against("m2");
    kubectl.ok("run after --image=kontiki.io/demo:1");
    kubectl.ok("wait --for=condition=Ready pod/after --timeout=60s");
    assert!(!cluster.runs("m1", "server"));
}

/// The leader goes, another one is found, and the old one comes back.
fn kill(cluster: &Cluster) {
    let leader = cluster.leader();
    cluster.signal(&leader, "server", Signal::SIGKILL);
    another_leads(cluster, &leader);
    cluster.kontiki("up", &[]);
}

fn pause(cluster: &Cluster) {
    let leader = cluster.leader();
    cluster.signal(&leader, "server", Signal::SIGSTOP);
    another_leads(cluster, &leader);
    cluster.signal(&leader, "server", Signal::SIGCONT);
}

fn cut(cluster: &Cluster) {
    let leader = cluster.leader();
    cluster.cut(&leader);
    another_leads(cluster, &leader);
    cluster.mend(&leader);
}

fn another_leads(cluster: &Cluster, lost: &str) {
    eventually_blocking(TIMEOUT, || {
        let status = cluster.kontiki_said("status", &[]).out;
        let leads = status.lines().any(|line| line.contains("leader") && !line.starts_with(lost));
        if leads { Ok(()) } else { Err(status) }
    });
}
