//! The balancer over real TLS: requests stick to a master, fail over when it dies, and streams to a frozen one are
//! closed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::masters::Health;
use client::{Balancer, Masters, Socket};
use futures_util::FutureExt;
use http::{Method, Request};
use http_body_util::BodyExt;
use kube::client::Body;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, copy_bidirectional, duplex, split};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::ServiceExt;

use crate::master::{Authority, Master};

/// Far longer than anything here takes on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(20);

struct Cluster {
    balancer: Balancer,
    masters: Vec<Master>,
    _stop: DropGuard,
}

async fn cluster(count: usize) -> Cluster {
    let authority = Authority::new();
    let mut masters = Vec::new();
    for _ in 0..count {
        masters.push(Master::start(&authority).await);
    }
    let stop = CancellationToken::new();
    let addresses = masters.iter().map(|master| master.address).collect();
    let balancer = Balancer::new(Masters::start(addresses, authority.client(), stop.clone()));
    Cluster { balancer, masters, _stop: stop.drop_guard() }
}

impl Cluster {
    async fn send(&self, method: Method, path: &str) -> Result<String, client::balancer::Error> {
        let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
        let answer = timeout(TIMEOUT, self.balancer.clone().oneshot(request)).await.unwrap()?;
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        Ok(String::from_utf8(body.to_vec()).unwrap())
    }

    /// Which master answers.
    async fn name(&self) -> SocketAddr {
        self.send(Method::GET, "/name").await.unwrap().trim().parse().unwrap()
    }

    fn master(&mut self, address: SocketAddr) -> &mut Master {
        self.masters.iter_mut().find(|master| master.address == address).unwrap()
    }

    /// All have answered a probe.
    async fn all_ready(&self) {
        eventually(|| self.balancer.masters().list().iter().all(|(_, health)| *health == Health::Ready)).await;
    }
}

async fn eventually(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn requests_stick_to_a_master_and_move_when_it_is_killed() {
    let mut cluster = cluster(3).await;
    cluster.all_ready().await;
    let first = cluster.name().await;
    for _ in 0..5 {
        assert_eq!(cluster.name().await, first);
    }
    cluster.master(first).kill();
    let begin = Instant::now();
    assert_ne!(cluster.name().await, first);
    assert!(begin.elapsed() < TIMEOUT / 4, "a killed master is noticed by its broken connection");
}

#[tokio::test]
async fn a_stream_to_a_frozen_master_is_cut() {
    let mut cluster = cluster(2).await;
    cluster.all_ready().await;
    let first = cluster.name().await;
    let request = Request::get("/drip").body(Body::empty()).unwrap();
    let mut body = cluster.balancer.clone().oneshot(request).await.unwrap().into_body();
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "drop\n");
    // The stream itself still drips, but the prober gets no answer any more.
    cluster.master(first).freeze();
    let cut = async { while body.frame().await.is_some_and(|frame| frame.is_ok()) {} };
    timeout(TIMEOUT, cut).await.unwrap();
    assert_ne!(cluster.name().await, first);
}

#[tokio::test]
async fn heartbeats_replace_probes_and_their_end_or_absence_is_noticed() {
    let cluster = cluster(1).await;
    let master = &cluster.masters[0];
    let beating = || eventually(|| master.readiness.sent.load(Ordering::SeqCst) >= 2);
    let is = |health| cluster.balancer.masters().list() == [(master.address, health)];
    beating().await;
    master.readiness.fails.store(true, Ordering::SeqCst);
    eventually(|| is(Health::Unready)).await;
    master.readiness.fails.store(false, Ordering::SeqCst);
    beating().await;
    cluster.balancer.masters().suspect(master.address);
    eventually(|| is(Health::Ready)).await;
    master.freeze();
    eventually(|| is(Health::Dead)).await;
}

#[tokio::test]
async fn a_lenient_client_gets_the_same_heartbeats_and_still_leaves_a_master_that_fails() {
    let mut cluster = cluster(3).await;
    cluster.balancer.masters().be_lenient();
    let heartbeats = |master: &Master| master.readiness.sent.load(Ordering::SeqCst);
    eventually(|| cluster.masters.iter().all(|master| heartbeats(master) >= 7)).await;

    cluster.masters[0].kill();
    cluster.masters[1].freeze();
    let [killed, frozen, healthy] = [0, 1, 2].map(|index| cluster.masters[index].address);
    let is_dead = |address| cluster.balancer.masters().list().contains(&(address, Health::Dead));
    eventually(|| is_dead(killed) && is_dead(frozen)).await;
    assert_eq!(cluster.name().await, healthy);
    assert!(heartbeats(&cluster.masters[2]) > 7, "its beats were never interrupted");
}

#[tokio::test]
async fn a_read_in_flight_is_repeated_and_a_write_is_not() {
    let mut cluster = cluster(2).await;
    cluster.all_ready().await;
    let first = cluster.name().await;
    let counted = cluster.master(first).counted.clone();
    let balancer = cluster.balancer.clone();
    let send = |method: Method| {
        let request = Request::builder().method(method).uri("/hang").body(Body::empty()).unwrap();
        tokio::spawn(balancer.clone().oneshot(request))
    };
    let (read, write) = (send(Method::GET), send(Method::POST));
    eventually(|| counted.load(Ordering::SeqCst) == 2).await;
    cluster.master(first).kill();
    let error = timeout(TIMEOUT, write).await.unwrap().unwrap().unwrap_err();
    assert!(matches!(error, client::balancer::Error::Broken { address, .. } if address == first), "{error}");
    let other = cluster.masters.iter().find(|master| master.address != first).unwrap();
    eventually(|| other.counted.load(Ordering::SeqCst) == 1).await;
    read.abort();
}

/// As after a long outage, when TCP still backs off on old connections and the probes succeed over new ones.
#[tokio::test]
async fn a_connection_that_stalls_is_replaced_although_its_master_is_ready() {
    let authority = Authority::new();
    let master = Master::start(&authority).await;
    let (stall, stop) = (Arc::new(Notify::new()), CancellationToken::new());
    let stalled = stall.clone();
    let dial = move |address: SocketAddr| {
        let stalled = stalled.clone();
        let connect = async move {
            let (mut tcp, (near, mut far)) = (TcpStream::connect(address).await?, duplex(1 << 16));
            tokio::spawn(async move {
                tokio::select! {
                    _closed = copy_bidirectional(&mut tcp, &mut far) => return,
                    () = stalled.notified() => {}
                }
                std::future::pending::<()>().await;
            });
            std::io::Result::Ok(Box::new(near) as Box<dyn Socket>)
        };
        connect.boxed()
    };
    let masters = Masters::start_over(Arc::new(dial), vec![master.address], authority.client(), stop.clone());
    let cluster = Cluster { balancer: Balancer::new(masters), masters: Vec::new(), _stop: stop.drop_guard() };
    assert_eq!(cluster.name().await, master.address);
    stall.notify_waiters();
    assert_eq!(cluster.name().await, master.address);
}

#[tokio::test]
async fn masters_are_learned_from_the_endpoint_slice() {
    let authority = Authority::new();
    let (mut known, other) = (Master::start(&authority).await, Master::start(&authority).await);
    *known.masters.lock() = vec![other.address];
    let stop = CancellationToken::new();
    let masters = Masters::start(vec![known.address], authority.client(), stop.clone());
    let cluster = Cluster { balancer: Balancer::new(masters), masters: Vec::new(), _stop: stop.drop_guard() };
    eventually(|| cluster.balancer.masters().list().len() == 2).await;
    cluster.all_ready().await;
    known.kill();
    assert_eq!(cluster.name().await, other.address);
}

#[tokio::test]
async fn a_master_that_left_the_endpoint_slice_is_used_when_no_other_responds() {
    let authority = Authority::new();
    let (mut known, absent, mut marker) =
        (Master::start(&authority).await, Master::start(&authority).await, Master::start(&authority).await);
    let list = |address| [&known, &absent].map(|master| *master.masters.lock() = vec![address]);
    list(absent.address);
    let stop = CancellationToken::new();
    let masters = Masters::start(vec![known.address], authority.client(), stop.clone());
    let knows = |wanted| masters.list().iter().any(|(address, _)| *address == wanted);
    eventually(|| knows(absent.address)).await;
    // The marker shows that the client has read a list without the absent master.
    marker.kill();
    list(marker.address);
    eventually(|| knows(marker.address)).await;
    known.kill();
    let cluster = Cluster { balancer: Balancer::new(masters), masters: Vec::new(), _stop: stop.drop_guard() };
    assert_eq!(cluster.name().await, absent.address);
}

#[tokio::test]
async fn a_server_of_another_authority_is_never_asked() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let foreign = Master::start(&theirs).await;
    let stop = CancellationToken::new();
    let masters = Masters::start(vec![foreign.address], ours.client(), stop.clone());
    eventually(|| masters.list() == [(foreign.address, Health::Dead)]).await;
    let error = masters.pick(Instant::now()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "no master answers ({} Dead): check that the cluster runs and that this machine reaches it",
            foreign.address
        )
    );
    stop.cancel();
}

/// A connection that stalls at the first large TLS record from the master, once `drops` says so.
async fn narrow(address: SocketAddr, drops: impl Fn() -> bool + Send + 'static) -> std::io::Result<Box<dyn Socket>> {
    let (tcp, (near, far)) = (TcpStream::connect(address).await?, duplex(1 << 16));
    let ((mut from_master, mut to_master), (mut from_client, mut to_client)) = (tcp.into_split(), split(far));
    tokio::spawn(async move { copy(&mut from_client, &mut to_master).await });
    tokio::spawn(async move {
        loop {
            let mut record = vec![0; 5];
            from_master.read_exact(&mut record).await?;
            record.resize(5 + usize::from(u16::from_be_bytes([record[3], record[4]])), 0);
            from_master.read_exact(&mut record[5..]).await?;
            if record.len() > 1400 && drops() {
                return copy(&mut from_master, &mut tokio::io::sink()).await;
            }
            to_client.write_all(&record).await?;
        }
    });
    Ok(Box::new(near))
}

#[tokio::test]
async fn a_master_whose_large_packets_are_dropped_is_left_unless_it_is_the_last() {
    let authority = Authority::new();
    let (sick, mut other) = (Master::start(&authority).await, Master::start(&authority).await);
    let (has_begun, stop, victim) = (Arc::new(AtomicBool::new(false)), CancellationToken::new(), sick.address);
    let fault = has_begun.clone();
    let dial = move |address| {
        let fault = fault.clone();
        narrow(address, move || address == victim && fault.load(Ordering::SeqCst)).boxed()
    };
    let masters = Masters::start_over(Arc::new(dial), vec![other.address], authority.client(), stop.clone());
    let cluster = Cluster { balancer: Balancer::new(masters.clone()), masters: Vec::new(), _stop: stop.drop_guard() };
    cluster.all_ready().await;
    masters.introduce(victim);
    eventually(|| sick.readiness.sent.load(Ordering::SeqCst) >= 2).await;
    has_begun.store(true, Ordering::SeqCst);
    eventually(|| masters.list().contains(&(victim, Health::Dead))).await;
    sick.readiness.fails.store(true, Ordering::SeqCst);
    eventually(|| masters.list().contains(&(victim, Health::Unready))).await;
    other.kill();
    eventually(|| masters.list().contains(&(other.address, Health::Dead))).await;
    sick.readiness.fails.store(false, Ordering::SeqCst);
    eventually(|| masters.list().contains(&(victim, Health::Ready))).await;
    assert_eq!(cluster.name().await, victim);
}
