//! Ingresses that are guarded or shared among namespaces, and a client that notes every request that reaches the wrong backend.

use std::{
    collections::BTreeSet,
    io::{self, Read as _, Write as _},
    net::{IpAddr, TcpStream},
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::Duration,
};

use chaos_tests::cluster::{Kubectl, TIMEOUT};
use testing::eventually_blocking;

use crate::traffic::{attempt, await_output};

const INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The header for the user `ann` with the password `sesame`.
const ANN: &str = "Authorization: Basic YW5uOnNlc2FtZQ==\r\n";
/// An external authenticator that admits only her.
const AUTHENTICATOR: &str = "---
{apiVersion: v1, kind: Pod, metadata: {name: sso, labels: {run: sso}},
 spec: {terminationGracePeriodSeconds: 0, containers: [{name: c, image: 'busybox:1', workingDir: /tmp,
  command: [sh, -c, 'echo /:ann:sesame >conf; echo >index.html; exec httpd -f -p 8080 -c /tmp/conf']}]}}";

/// A request, and either the only pod that may get it or the status that refuses it.
#[derive(Debug)]
struct Probe {
    host: &'static str,
    path: &'static str,
    headers: &'static str,
    expected: Result<&'static str, u16>,
}

const PROBES: [Probe; 8] = [
    Probe { host: "shared.test", path: "/", headers: "", expected: Ok("shop") },
    Probe { host: "shared.test", path: "/blog", headers: "", expected: Ok("blog") },
    Probe { host: "shared.test", path: "/late", headers: "", expected: Ok("shop") },
    Probe { host: "staff.test", path: "/", headers: "", expected: Err(401) },
    Probe { host: "staff.test", path: "/", headers: ANN, expected: Ok("shop") },
    Probe { host: "sso.test", path: "/", headers: "", expected: Err(401) },
    Probe { host: "sso.test", path: "/", headers: ANN, expected: Ok("shop") },
    Probe { host: "office.test", path: "/", headers: ANN, expected: Err(403) },
];

impl Probe {
    fn send(&self, proxy: IpAddr) -> io::Result<String> {
        let Self { host, path, headers, .. } = self;
        let (mut stream, mut response) =
            (TcpStream::connect_timeout(&(proxy, 80).into(), REQUEST_TIMEOUT)?, String::new());
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        stream.write_all(
            format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n").as_bytes(),
        )?;
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    fn is_right(&self, response: &str) -> bool {
        match self.expected {
            Ok(pod) => backend(response) == Some(pod),
            Err(status) => response.starts_with(&format!("HTTP/1.1 {status}")) && backend(response).is_none(),
        }
    }
}

/// The pod that has responded, if one has.
fn backend(response: &str) -> Option<&str> {
    response.lines().find_map(|line| line.strip_prefix("pod: "))
}

/// Creates the namespaces `shop`, `blog` and `late`, each with a Service of its name, and the Ingresses. Returns their address.
/// `shop` holds `shared.test` and shares it with `blog`, while `late` waits for it.
pub(super) fn create(kubectl: &Kubectl) -> IpAddr {
    for name in ["shop", "blog", "late"] {
        kubectl.ok(&format!("create namespace {name}"));
        await_output(kubectl, &format!("-n {name} get serviceaccounts"), "default");
        kubectl.ok(&format!("-n {name} run {name} --image=kontiki.io/demo:1"));
        kubectl.ok(&format!("-n {name} expose pod {name} --port=80 --target-port=8080"));
    }
    kubectl.with_input("-n shop create -f -", AUTHENTICATOR);
    kubectl.ok("-n shop expose pod sso --port=80 --target-port=8080");
    kubectl.ok("-n shop create secret generic staff --from-literal=auth=ann:{PLAIN}sesame");
    let nginx = "--annotation=nginx.ingress.kubernetes.io";
    for (name, annotations) in [
        ("shared", "--annotation=kontiki.io/share-hosts-with=blog".to_owned()),
        ("staff", format!("{nginx}/auth-type=basic {nginx}/auth-secret=staff")),
        ("sso", format!("{nginx}/auth-url=http://sso.shop.svc.cluster.local/")),
        ("office", format!("{nginx}/allowlist-source-range=192.0.2.0/24")),
    ] {
        kubectl.ok(&format!("-n shop create ingress {name} --rule={name}.test/*=shop:80 {annotations}"));
    }
    let address = eventually_blocking(TIMEOUT, || {
        let address = attempt(kubectl, "-n shop get ingress shared -o jsonpath={.status.loadBalancer.ingress[0].ip}")?;
        address.parse().map_err(|_| format!("the Ingress has the address {address:?}"))
    });
    kubectl.ok("-n blog create ingress shared --rule=shared.test/blog*=blog:80");
    kubectl.ok("-n late create ingress shared --rule=shared.test/*=late:80 --rule=shared.test/late*=late:80");
    kubectl.ok("wait pods --all-namespaces --selector=run --for=condition=Ready --timeout=120s");
    until_all_are_right(address);
    address
}

/// Waits until every request is served by its pod, or refused as it should be.
pub(super) fn until_all_are_right(proxy: IpAddr) {
    eventually_blocking(TIMEOUT, || {
        PROBES.iter().try_for_each(|probe| match probe.send(proxy) {
            Ok(response) if probe.is_right(&response) => Ok(()),
            other => Err(format!("{probe:?}: {other:?}")),
        })
    });
}

/// Repeats all requests until it is dropped. A request may fail, since the load balancer's address can move, but none may reach a
/// pod that it is not meant for.
pub(super) struct Prober {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<BTreeSet<String>>,
}

impl Prober {
    pub(super) fn start(proxy: IpAddr) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let (mut wrong, mut sent, mut right) = (BTreeSet::new(), 0, 0);
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                for probe in &PROBES {
                    let response = probe.send(proxy).unwrap_or_default();
                    (sent, right) = (sent + 1, right + usize::from(probe.is_right(&response)));
                    let reached = backend(&response).filter(|pod| Ok(*pod) != probe.expected);
                    wrong.extend(reached.map(|pod| format!("{probe:?} has reached {pod}")));
                }
            }
            eprintln!("{right} of {sent} requests to guarded and shared hosts got the expected response");
            assert!(right * 10 > sent * 9, "too few responses have been seen");
            wrong
        });
        Self { stop, thread }
    }

    pub(super) fn saw_no_wrong_backend(self) {
        drop(self.stop);
        assert_eq!(self.thread.join().expect("no panic"), BTreeSet::new());
    }
}
