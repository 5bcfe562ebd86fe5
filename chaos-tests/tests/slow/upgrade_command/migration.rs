//! A cluster of release 0.2.0 goes forward, back and forward under traffic, and its state moves to `kontiki.io/v1` at the commit.
//!
//! `KONTIKI_RELEASED` names the program of `tools/build-release 8b1dca0d`.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    process::Command,
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::run,
    offline::{add_image, close_network},
};
use serde_json::Value;
use testing::eventually_blocking;

use super::{
    ALL, LONG,
    load::{Traffic, Writers},
    routes::{self, Prober},
    until_proxies_run,
};
use crate::{
    packages::{Packages, VERSION, assert_run},
    pebble::Pebble,
    program,
    released::released,
    traffic::{attempt, await_output},
};

const RELEASED: &str = "0.2.0";
/// Each of these namespaces has a certificate for the host `NAMESPACE.test`.
const CERTIFIED: [&str; 2] = ["shop", "blog"];
/// No certificate is due for renewal during the test.
const LIFETIME_SECONDS: u32 = 90 * 24 * 3600;
const HOST_RECORD: &str = "-n kube-system get configmap kontiki-ingress-hosts -o jsonpath={.data.hosts}";
const SHARED_HOST: &str = "shared.test shop +blog ?late";
const NEW_BACKUP: &str = "---
{apiVersion: kontiki.io/v1, kind: VolumeBackup, metadata: {name: asked, namespace: shop}, spec: {claimName: data}}";

#[test]
fn a_released_cluster_goes_forward_back_and_forward_and_migrates_at_the_commit() {
    close_network();
    let site = Site::begin();
    let (cluster, package) = (&site.cluster, site.packages.make("kontiki", "cp $PROGRAM $OUT"));
    let (traffic, writers) = (Traffic::start(cluster), Writers::start(cluster));
    let prober = Prober::start(site.address);
    let forward = || {
        assert!(site.packages.upgrade(cluster, &package, &["--trial", "forever"]).success);
        site.works_with(VERSION);
        site.has_not_migrated();
    };

    forward();
    site.kontiki("upgrade --rollback");
    site.works_with(RELEASED);
    await_output(&site.kubectl, HOST_RECORD, SHARED_HOST);
    forward();

    assert!(site.kontiki("upgrade --commit").contains("The cluster's feature level is 2."));
    site.has_migrated();
    site.works_with(VERSION);
    site.restores_the_released_backup();
    site.kubectl.with_input("create -f -", NEW_BACKUP);
    site.kubectl.ok("-n shop wait volumebackup/asked --for=condition=Ready --timeout=300s");

    prober.saw_no_wrong_backend();
    traffic.was_undisturbed(cluster);
    writers.lost_nothing(cluster);
}

/// A cluster that the released program has set up. Dropping it removes the cluster first.
struct Site {
    cluster: Cluster,
    kubectl: Kubectl,
    pebble: Pebble,
    /// Its directory also holds the backups.
    packages: Packages,
    /// That of the Ingresses.
    address: IpAddr,
    /// The ID of a backup that the released program has made. Only then did the volume have the file `old`.
    released_backup: String,
    certificates: [String; 2],
    orders: usize,
}

/// Starts a pod with a new claim of the same name at `/v`.
fn start_with_claim(kubectl: &Kubectl, name: &str, source: &str) {
    let objects = format!(
        "---
{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}},
  spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 32Mi}}}}, dataSourceRef: {source}}}}}
---
{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}},
  spec: {{terminationGracePeriodSeconds: 0, volumes: [{{name: v, persistentVolumeClaim: {{claimName: {name}}}}}],
   containers: [{{name: c, image: 'busybox:1', command: [sleep, '99999'], volumeMounts: [{{name: v, mountPath: /v}}]}}]}}}}"
    );
    kubectl.with_input("-n shop create -f -", &objects);
    kubectl.ok(&format!("-n shop wait pod/{name} --for=condition=Ready --timeout=300s"));
}

/// Schedules the backups of the claim `data`, and returns the ID of the first.
fn schedule_backups(kubectl: &Kubectl) -> String {
    start_with_claim(kubectl, "data", "null");
    kubectl.ok("-n shop exec data -- touch /v/old");
    kubectl.ok("-n shop annotate pvc data backup.kontiki.io/every=1m backup.kontiki.io/keep=1000");
    let id = eventually_blocking(LONG, || {
        let state = attempt(kubectl, r"get pv -o jsonpath={..annotations.backup\.kontiki\.io/state}")?;
        let parsed: Value = serde_json::from_str(&state).unwrap_or_default();
        parsed["backups"][0]["id"].as_str().map(str::to_owned).ok_or(format!("no backup in {state:?}"))
    });
    kubectl.ok("-n shop exec data -- mv /v/old /v/new");
    id
}

fn certificates(kubectl: &Kubectl) -> [String; 2] {
    CERTIFIED.map(|namespace| kubectl.ok(&format!("-n {namespace} get secret secure-acme -o jsonpath={{.data}}")))
}

impl Site {
    fn begin() -> Self {
        let (packages, cluster) = (Packages::new(), Cluster::up(released(), &["--workers", "2"]));
        add_image(&cluster, "busybox");
        let [a, b, c, _] = cluster.masters()[0].1.parse::<Ipv4Addr>().expect("an address").octets();
        let pebble = Pebble::with_lifetime(Ipv4Addr::new(a, b, c, 1), LIFETIME_SECONDS);
        let flags = pebble.server_flags().into_iter().chain([format!("--backup-to={}", packages.0.path().display())]);
        let flags = Vec::from_iter(flags.map(|flag| format!("--server-arg={flag}")));
        cluster.kontiki("up", &Vec::from_iter(flags.iter().map(String::as_str)));

        let kubectl = cluster.kubectl("kubectl");
        let address = routes::create(&kubectl);
        await_output(&kubectl, HOST_RECORD, SHARED_HOST);
        for name in CERTIFIED {
            pebble.resolve(&format!("{name}.test"), &address.to_string());
            let rule = format!("--rule={name}.test/*={name}:80");
            kubectl.ok(&format!("-n {name} create ingress secure {rule} --annotation=kontiki.io/acme=true"));
        }
        let released_backup = schedule_backups(&kubectl);
        for name in CERTIFIED {
            pebble.await_https(&format!("{name}.test"), &address.to_string());
        }
        let (certificates, orders) = (certificates(&kubectl), pebble.orders());
        assert!(orders >= CERTIFIED.len(), "the CA's log has {orders} orders");
        Self { cluster, kubectl, pebble, packages, address, released_backup, certificates, orders }
    }

    /// Runs a command of the program under test, which must succeed.
    fn kontiki(&self, words: &str) -> String {
        let said = run(Command::new(program()).args(words.split(' ')).arg("--dir").arg(self.cluster.dir()));
        assert!(said.success, "kontiki {words}:\n{}", said.all());
        said.out
    }

    fn repository(&self) -> PathBuf {
        self.packages.0.path().join("volumes/shop/data")
    }

    /// Everything runs this version, and works as before. It takes a further scheduled backup, which gives a wrong order time to show.
    fn works_with(&self, version: &str) {
        assert_run(&self.cluster, &ALL, version);
        until_proxies_run(&self.cluster, version);
        let backups = || fs::read_dir(self.repository().join("snapshots")).expect("a repository").count();
        let before = backups();
        eventually_blocking(LONG, || (backups() > before).then_some(()).ok_or(format!("{version} makes no backup")));
        routes::until_all_are_right(self.address);
        for name in CERTIFIED {
            self.pebble.await_https(&format!("{name}.test"), &self.address.to_string());
        }
        assert_eq!(self.pebble.orders(), self.orders, "{version} has ordered a certificate");
        assert!(certificates(&self.kubectl) == self.certificates, "{version} has replaced a certificate");
    }

    fn has_not_migrated(&self) {
        let file = self.packages.0.path().join("backup.yaml");
        fs::write(&file, NEW_BACKUP).expect("a file");
        // While a master is slow to report its level, the refusal names that master instead.
        eventually_blocking(TIMEOUT, || {
            let refusal = self.kubectl.fails(&format!("create -f {}", file.display()));
            refusal.contains("kontiki upgrade --commit").then_some(()).ok_or(refusal)
        });
        assert_eq!(self.kubectl.ok("get kontiki,clusterstatuses,hostclaims,nodestorages -A -o name"), "");
        await_output(&self.kubectl, HOST_RECORD, SHARED_HOST);
    }

    /// Waits until the output of a kubectl command has none of these texts.
    fn until_without(&self, words: &str, texts: &[&str]) {
        eventually_blocking(LONG, || {
            let out = attempt(&self.kubectl, words)?;
            texts.iter().find(|text| out.contains(**text)).map_or(Ok(()), |text| Err(format!("{text} is left: {out}")))
        });
    }

    fn has_migrated(&self) {
        let shows = |words: &str, text: &str| await_output(&self.kubectl, words, text);
        let ready = r#"-o jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
        shows("get clusterstatus cluster -o jsonpath={.status.featureLevel}", "2");
        shows("get clusterstatuses", "Committed");
        shows(&format!("get clusterstatus cluster {ready}"), "True");

        let claimants = "-o jsonpath={.spec.claimants[*].namespace}/{.spec.claimants[*].role}";
        shows(&format!("get hostclaim shared.test {claimants}"), "shop blog late/Holder Guest Waiting");
        for name in CERTIFIED {
            shows(&format!("-n {name} get acmecertificate secure-acme {ready}"), "True");
            let issued = format!("-n {name} get acmecertificate secure-acme -o jsonpath={{.status.issued.hosts}}");
            shows(&issued, &format!("{name}.test"));
        }
        shows("-n shop get volumebackuppolicy data -o jsonpath={.status.every}", "1m");
        shows(&format!("-n shop get volumebackuppolicy data {ready}"), "True");
        let ids = "-n shop get volumebackups --field-selector=spec.claimName=data -o jsonpath={.items[*].status.id}";
        shows(ids, &self.released_backup);
        for node in ["w1", "w2"] {
            shows("get nodestorages -o name", &format!("/{node}\n"));
        }
        eprintln!("{}", self.kubectl.ok("get volumebackups,volumebackuppolicies,acmecertificates -A"));
        eprintln!("{}", self.kubectl.ok("get hostclaims,nodestorages,clusterstatuses"));

        self.until_without("get nodes -o jsonpath={..annotations}", &["local.kontiki.io/report"]);
        let records = ["kontiki-ingress-hosts", "kontiki-acme-shop", "kontiki-acme-blog"];
        self.until_without("-n kube-system get configmaps -o name", &records);
    }

    fn restores_the_released_backup(&self) {
        let named = format!(r#"{{.items[?(@.status.id=="{}")].metadata.name}}"#, self.released_backup);
        let name = self.kubectl.ok(&format!("-n shop get volumebackups -o jsonpath={named}"));
        start_with_claim(&self.kubectl, "copy", &format!("{{apiGroup: kontiki.io, kind: VolumeBackup, name: {name}}}"));
        self.kubectl.ok("-n shop exec copy -- test -e /v/old -a ! -e /v/new");
    }
}
