//! Keys are replaced under load with no failed request, with a master that is down meanwhile and one that joins later.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::{run, succeed},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::program;

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

fn stop(cluster: &Cluster, host: &str, role: &str) {
    cluster.signal(host, role, Signal::SIGTERM);
    eventually_blocking(TIMEOUT, || if cluster.runs(host, role) { Err("it runs") } else { Ok(()) });
}

fn until_ok(kubectl: &Kubectl, words: &str) -> String {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command(words));
        if said.success { Ok(said.out) } else { Err(said.all()) }
    })
}

/// Runs `work` while Secrets are written and read and an agent is asked; none of those requests may fail.
fn under_load<T>(cluster: &Cluster, name: &str, work: impl FnOnce() -> T) -> T {
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (kubectl, is_done) = (cluster.kubectl("kubectl"), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                kubectl.ok(&format!("create secret generic {name}-{round} --from-literal=a=b"));
                kubectl.ok("get secrets");
                kubectl.ok("get --raw /api/v1/nodes/w1/proxy/pods");
            }
        });
        let _done = Done(&is_done);
        work()
    })
}

fn backup(cluster: &Cluster, dir: &Path, name: &str) {
    let keys = dir.join(format!("{name}-keys"));
    succeed(Command::new(program()).args(["snapshot", "save", text(&dir.join(name)), "--dir"]).arg(cluster.dir()));
    fs::create_dir(&keys).expect("a directory for the keys");
    for file in ["master.json", "master.key", "pki"] {
        succeed(Command::new("cp").arg("-a").arg(cluster.host_dir("m1", "server").join(file)).arg(&keys));
    }
}

#[test]
fn all_keys_are_replaced_online_and_backups_of_before_and_after_restore() {
    let (cluster, dir) = (Cluster::up(program(), &["--workers", "2"]), tempfile::tempdir().expect("a directory"));
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create secret generic kept --from-literal=a=b");
    let revoked = cluster.kontiki("kubeconfig", &["--user", "gone"]);
    cluster.kontiki("revoke", &["user", "gone"]);
    backup(&cluster, dir.path(), "before");
    the_secrets_key(&cluster);
    the_service_account_key(&cluster);
    the_cas(&cluster);
    backup(&cluster, dir.path(), "after");
    drop(cluster);

    for (file, keys) in [("before", "before-keys"), ("before", "after-keys"), ("after", "before-keys")] {
        let (path, keys_path) = (dir.path().join(file), dir.path().join(keys));
        let flags = ["--masters", "1", "--workers", "1", "--restore", text(&path), "--keys-from", text(&keys_path)];
        let restored = Cluster::up(program(), &flags);
        let kubectl = restored.kubectl("kubectl");
        assert_eq!(kubectl.ok("get secret kept -o jsonpath={.data.a}"), "Yg==", "{file} with {keys}");
        if (file, keys) == ("before", "before-keys") {
            let server = format!("--server=https://{}:6443", restored.masters()[0].1);
            assert!(
                kubectl
                    .with_config("gone", &revoked)
                    .fails(&format!("{server} get --raw /version"))
                    .contains("revoked")
            );
        }
    }
}

fn the_secrets_key(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let version = kubectl.ok("get secret kept -o jsonpath={.metadata.resourceVersion}");
    let version: u64 = version.parse().expect("a number");
    stop(cluster, "m3", "server");
    under_load(cluster, "secrets", || {
        for _ in 0..3 {
            cluster.kontiki("rotate", &["secrets-key"]);
        }
    });
    assert_eq!(cluster.etcdctl(&["get", "--prefix", "--keys-only", "/kontiki/keys/"]).trim(), "/kontiki/keys/00000004");
    cluster.kontiki("up", &[]);
    // With a key that it has not seen, a master can neither list nor replay the history.
    for (master, _) in cluster.masters() {
        let kubectl = kubectl.against(&master);
        kubectl.ok("get secrets");
        let watch = "/api/v1/namespaces/default/secrets?watch=true&timeoutSeconds=1&fieldSelector=metadata.name=kept";
        let events = kubectl.ok(&format!("get --raw {watch}&resourceVersion={version}"));
        assert_eq!(events.matches("\"MODIFIED\"").count(), 3, "{master}: {events}");
    }
}

fn the_service_account_key(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let ask = |kubectl: &Kubectl, path: &str, kind: &str, spec: Value| -> Value {
        let body = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": kind, "spec": spec }).to_string();
        serde_json::from_str(&kubectl.with_input(&format!("create --raw {path} -f -"), &body)).expect("a response")
    };
    let path = "/api/v1/namespaces/default/serviceaccounts/default/token";
    let token = || ask(&kubectl, path, "TokenRequest", json!({}))["status"]["token"].take();
    let is_valid = |master: &str, token: &Value| {
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        ask(&kubectl.against(master), path, "TokenReview", json!({ "token": token }))["status"]["authenticated"] == true
    };
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": { "name": "stored", "annotations": { "kubernetes.io/service-account.name": "default" } } });
    kubectl.with_input("create -f -", &secret.to_string());
    let stored = || kubectl.ok("get secret stored -o jsonpath={.data.token}");
    let old_stored = eventually_blocking(TIMEOUT, || Some(stored()).filter(|it| !it.is_empty()).ok_or("no token"));
    kubectl.ok("run early --image=kontiki.io/demo:1");
    kubectl.ok("wait pod early --for=condition=Ready --timeout=60s");
    let old = token();

    stop(cluster, "m3", "server");
    for _ in 0..2 {
        cluster.kontiki("rotate", &["service-account-key"]);
    }
    let new = token();
    cluster.kontiki("up", &[]);
    for (master, _) in cluster.masters() {
        assert!(is_valid(&master, &old) && is_valid(&master, &new), "{master}");
        assert_eq!(kubectl.against(&master).ok("get --raw /openid/v1/jwks").matches("\"kid\"").count(), 2);
    }
    let refused = cluster.kontiki_said("rotate", &["service-account-key", "--retire"]);
    let names_both = refused.err.contains("Secret default/stored") && refused.err.contains("pod default/early");
    assert!(!refused.success && names_both && is_valid("m1", &old), "{}", refused.all());
    cluster.kontiki("rotate", &["service-account-key", "--retire", "--force"]);
    for (master, _) in cluster.masters() {
        assert!(!is_valid(&master, &old) && is_valid(&master, &new), "{master}");
    }
    let new_stored = eventually_blocking(TIMEOUT, || Some(stored()).filter(|it| !it.is_empty()).ok_or("no token"));
    assert_ne!(new_stored, old_stored);
}

fn the_cas(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let authority =
        |host, role, file| fs::read_to_string(cluster.host_dir(host, role).join("pki").join(file)).expect("a CA");
    let files = ["cluster-ca.crt", "store-ca.crt", "front-proxy-ca.crt"];
    let old = files.map(|file| authority("m1", "server", file));
    let copy = kubectl.with_config("copy", &cluster.kontiki("kubeconfig", &["--plain"])).against("m1");
    let published = || kubectl.ok("get configmap kube-root-ca.crt -o jsonpath={.data.ca\\.crt}");
    stop(cluster, "m3", "server");
    stop(cluster, "w2", "agent");
    under_load(cluster, "trust", || {
        let said = cluster.kontiki("rotate", &["ca"]);
        for dependent in ["master m3", "node w2", "pod default/early"] {
            assert!(said.contains(dependent) && !said.contains("node w1"), "{said}");
        }
        assert_eq!(published().matches("BEGIN").count(), 2);
        copy.ok("get nodes");
        cluster.kontiki("up", &[]);
        let refused = cluster.kontiki_said("rotate", &["ca", "--retire"]);
        assert!(!refused.success && refused.err.contains("pod default/early"), "{}", refused.all());
        kubectl.ok("delete pod early --grace-period=1");
        assert!(cluster.kontiki("rotate", &["ca", "--retire"]).contains("are retired"));
        assert!(cluster.kontiki("rotate", &["ca", "--retire"]).contains("nothing to retire"));
    });
    assert!(copy.fails("get nodes").contains("unknown authority"));
    assert!(!run(&mut copy.command("get nodes --insecure-skip-tls-verify")).success);
    let new = authority("m1", "server", files[0]);
    let extension =
        "get configmap -n kube-system extension-apiserver-authentication -o jsonpath={.data.client-ca-file}";
    eventually_blocking(TIMEOUT, || {
        let copies = [published(), kubectl.ok(extension), authority("w2", "agent", files[0])];
        if copies.iter().all(|copy| *copy == new) { Ok(()) } else { Err(format!("{copies:?}")) }
    });

    // Every connection is made again, and one master joins from nothing.
    for (host, role) in [("m1", "server"), ("m2", "server"), ("m3", "server"), ("w1", "agent")] {
        stop(cluster, host, role);
    }
    fs::remove_dir_all(cluster.host_dir("m2", "server")).expect("the lost master's directory");
    cluster.kontiki("up", &[]);
    cluster.etcdctl(&["put", "after", "the rotation"]);
    for master in ["m1", "m2", "m3"] {
        for (file, old) in files.iter().zip(&old) {
            let now = authority(master, "server", file);
            assert!(now == authority("m1", "server", file) && !now.contains(old), "{file} of {master}");
        }
        until_ok(&kubectl.against(master), "get --raw /api/v1/nodes/w1/proxy/pods");
    }
}

/// Kills `kontiki rotate` as soon as it has changed a row below `prefix`. False if it had finished by then.
fn interrupt(cluster: &Cluster, flags: &[&str], prefix: &str) -> bool {
    let rows = || cluster.etcdctl(&["get", "--prefix", prefix, "--hex"]);
    let (before, mut command) = (rows(), Command::new(program()));
    command.arg("rotate").args(flags).arg("--dir").arg(cluster.dir()).stdout(Stdio::null());
    let mut child = command.spawn().expect("the command starts");
    eventually_blocking(TIMEOUT, || {
        let has_ended = child.try_wait().expect("it can be waited for").is_some();
        if has_ended || rows() != before { Ok(()) } else { Err("it has changed nothing") }
    });
    child.kill().expect("it can be killed");
    let status = child.wait().expect("it ends");
    assert!(status.success() || status.code().is_none(), "{flags:?}: {status}");
    !status.success()
}

#[test]
fn an_interrupted_rotation_is_completed_and_a_node_that_missed_one_joins_again() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "2"]);
    let kubectl = cluster.kubectl("kubectl");
    let secret =
        |n| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": format!("s{n}") } }).to_string();
    kubectl.with_input("create --validate=false -f -", &(0..400).map(secret).collect::<String>());
    let data_keys =
        || cluster.etcdctl(&["get", "--prefix", "--keys-only", "/kontiki/keys/"]).split_whitespace().count();
    eventually_blocking(TIMEOUT, || {
        interrupt(&cluster, &["secrets-key"], "/kontiki/keys/");
        if data_keys() == 2 { Ok(()) } else { Err("it was too quick to be interrupted") }
    });
    assert_eq!(kubectl.ok("get secrets -o name").lines().count(), 400);
    cluster.kontiki("rotate", &["secrets-key"]);
    assert_eq!(data_keys(), 1);

    let old = fs::read_to_string(cluster.host_dir("m1", "server").join("pki/cluster-ca.crt")).expect("the CA");
    stop(&cluster, "w2", "agent");
    for key in ["service-account-key", "ca"] {
        for flags in [&[key][..], &[key, "--retire", "--force"]] {
            let steps = (0..9).take_while(|_| interrupt(&cluster, flags, "/kontiki/credentials/keys")).count();
            assert!(steps < 9, "{flags:?} does not finish");
        }
    }
    // It forgets the keys that it had in memory.
    stop(&cluster, "m1", "server");
    assert!(cluster.kontiki("up", &[]).contains("The agent on w2 joins again"));
    assert_eq!(kubectl.ok("get secrets -o name").lines().count(), 400);
    assert_eq!(kubectl.ok("get --raw /openid/v1/jwks").matches("\"kid\"").count(), 1);
    for node in ["w1", "w2"] {
        until_ok(&kubectl, &format!("get --raw /api/v1/nodes/{node}/proxy/pods"));
        let trusted = cluster.host_dir(node, "agent").join("pki/cluster-ca.crt");
        eventually_blocking(TIMEOUT, || {
            if fs::read_to_string(&trusted).is_ok_and(|it| !it.contains(&old)) {
                Ok(())
            } else {
                Err("it trusts the old CA")
            }
        });
    }
}
