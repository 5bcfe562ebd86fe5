//! Writers, and a pod's requests to cluster DNS and an Ingress, none of which an upgrade may disturb.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read as _, Write as _},
    net::{IpAddr, TcpStream, UdpSocket},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use chaos_tests::{Cluster, cluster::TIMEOUT};
use kontiki_chaos::{Place, Writer};
use nix::sched::{CloneFlags, setns};
use testing::eventually_blocking;

const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x03web\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
const INTERVAL: Duration = Duration::from_millis(20);

type Request = fn(IpAddr) -> io::Result<()>;

fn resolve(server: IpAddr) -> io::Result<()> {
    let (socket, mut response) = (UdpSocket::bind("0.0.0.0:0")?, [0; 512]);
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect((server, 53))?;
    socket.send(QUERY)?;
    socket.recv(&mut response)?;
    // No error code, and one record.
    (response[3].trailing_zeros() >= 4 && response[7] == 1).then_some(()).ok_or(io::Error::other("no address"))
}

fn get(proxy: IpAddr) -> io::Result<()> {
    let (mut stream, mut response) = (TcpStream::connect_timeout(&(proxy, 80).into(), TIMEOUT)?, String::new());
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: web.test\r\nConnection: close\r\n\r\n")?;
    stream.read_to_string(&mut response)?;
    response.starts_with("HTTP/1.1 200").then_some(()).ok_or(io::Error::other(response))
}

fn enter(namespace: &Path) {
    setns(File::open(namespace).expect("the pod's namespace"), CloneFlags::CLONE_NEWNET).expect("setns");
}

/// Stops the clients also when the test fails.
struct Running(Arc<AtomicBool>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.store(false, SeqCst);
    }
}

/// Writes through the etcd ports and through the API.
pub(crate) struct Writers([Writer; 2]);

impl Writers {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        tls_provider::provider().install_default().ok();
        Self([
            Writer::through_etcd(&cluster.dir(), &cluster.masters(), &Place::default()).expect("a writer starts"),
            Writer::through_kubeconfig(&cluster.dir(), &Place::default()).expect("a writer starts"),
        ])
    }

    pub(crate) fn lost_nothing(self, cluster: &Cluster) {
        let [through_etcd, through_api] = self.0.map(Writer::finish);
        let keys = cluster.etcdctl(&["get", "--prefix", "/chaos/", "--keys-only"]);
        let config_maps = cluster.kubectl("kubectl").ok("get configmaps -o name");
        for (history, listed, prefix) in [(through_etcd, keys, "/chaos/"), (through_api, config_maps, "configmap/")] {
            let present: BTreeSet<&str> = listed.lines().filter_map(|line| line.strip_prefix(prefix)).collect();
            let lost: Vec<_> = history.acknowledged.iter().filter(|write| !present.contains(&*write.name)).collect();
            assert!(lost.is_empty() && !present.is_empty(), "acknowledged writes are lost: {lost:?}");
            eprintln!("{} acknowledged writes under {prefix}, none lost", history.acknowledged.len());
        }
    }
}

/// A Deployment behind an Ingress, and clients in the network of one of its pods.
pub(crate) struct Traffic {
    running: Running,
    clients: [JoinHandle<Vec<String>>; 2],
    containers: String,
}

fn containers(cluster: &Cluster) -> String {
    let status = ".items[*].status.containerStatuses[0]";
    let fields = format!("{{{status}.containerID}}{{{status}.restartCount}}");
    cluster.kubectl("kubectl").ok(&format!("get pods -l app=web -o jsonpath={fields}"))
}

impl Traffic {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let kubectl = cluster.kubectl("kubectl");
        kubectl.ok("create deployment web --image=kontiki.io/demo:1 --replicas=4");
        kubectl.ok("expose deployment web --port=80 --target-port=8080");
        kubectl.ok("create ingress web --rule=web.test/*=web:80");
        kubectl.ok("rollout status deployment/web --timeout=120s");
        kubectl.ok("-n kube-system wait --for=create deployment/kontiki-ingress --timeout=60s");
        kubectl.ok("-n kube-system rollout status deployment/kontiki-ingress --timeout=180s");
        let pod = |field: &str| kubectl.ok(&format!("get pods -l app=web -o jsonpath={{.items[0].{field}}}"));
        let namespace = cluster.host_dir(&pod("spec.nodeName"), "agent").join("run/netns").join(pod("metadata.uid"));
        let running = Running(Arc::new(AtomicBool::new(true)));
        let client = |(service, request): (&'static str, Request)| {
            let address = kubectl.ok(&format!("-n kube-system get service {service} -o jsonpath={{.spec.clusterIP}}"));
            let address: IpAddr = address.parse().expect("an address");
            let works = || {
                enter(&namespace);
                eventually_blocking(TIMEOUT, || request(address));
            };
            thread::scope(|scope| scope.spawn(works).join()).expect("it works before the upgrade");
            let (namespace, running) = (namespace.clone(), running.0.clone());
            thread::spawn(move || {
                enter(&namespace);
                let (mut failures, mut sent, mut slowest) = (Vec::new(), 0, Duration::ZERO);
                while running.load(SeqCst) {
                    let began = Instant::now();
                    failures.extend(request(address).err().map(|error| format!("{service}: {error}")));
                    (sent, slowest) = (sent + 1, slowest.max(began.elapsed()));
                    thread::park_timeout(INTERVAL);
                }
                eprintln!("{sent} requests to {service}, {} failed, the slowest took {slowest:?}", failures.len());
                failures
            })
        };
        let clients = [("kube-dns", resolve as Request), ("kontiki-ingress", get)].map(client);
        Self { running, clients, containers: containers(cluster) }
    }

    pub(crate) fn was_undisturbed(self, cluster: &Cluster) {
        drop(self.running);
        assert_eq!(self.clients.map(|client| client.join().expect("no panic")).concat(), Vec::<String>::new());
        assert_eq!(containers(cluster), self.containers);
    }
}
