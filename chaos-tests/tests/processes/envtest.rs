//! The programs of `kontiki envtest`, started as controller-runtime starts them.

#![allow(clippy::unwrap_used, reason = "what fails in a helper fails its test")]

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::Path,
    process::{Child, Command, Output},
};

use chaos_tests::cluster::TIMEOUT;
use kontiki_pki::{Authorities, Leaf};
use tempfile::TempDir;
use testing::{eventually_blocking, free_address};

use crate::program;

struct Process(Child);

impl Process {
    fn listening(mut command: Command, address: SocketAddr) -> Self {
        let process = Self(command.spawn().unwrap());
        eventually_blocking(TIMEOUT, || TcpStream::connect(address));
        process
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

struct Environment {
    _etcd: Process,
    dir: TempDir,
    etcd: SocketAddr,
    api: SocketAddr,
}

fn link_assets(dir: &Path) -> Output {
    Command::new(program()).arg("envtest").arg(dir).output().unwrap()
}

fn asset(dir: &TempDir, name: &str, line: &str) -> Command {
    let mut command = Command::new(dir.path().join(name));
    command.current_dir(dir).args(line.split_whitespace());
    command
}

fn complaint(output: Output) -> String {
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

impl Environment {
    fn new() -> Self {
        let (dir, etcd, api) = (tempfile::tempdir().unwrap(), free_address(), free_address());
        for _ in 0..2 {
            assert_eq!(link_assets(dir.path()).stdout, format!("{}\n", dir.path().display()).as_bytes());
        }
        let ca = Authorities::generate(1).unwrap().cluster;
        ca.pair().save(dir.path(), "ca").unwrap();
        let server = Leaf { addresses: vec![api.ip()], server: true, ..Leaf::default() };
        let admin = Leaf { organizations: vec!["system:masters".into()], client: true, ..Leaf::default() };
        for (name, leaf) in [("apiserver", server), ("admin", admin)] {
            ca.issue(&Leaf { common_name: name.into(), ..leaf }).unwrap().save(dir.path(), name).unwrap();
        }
        let flags = format!(
            "--advertise-client-urls=http://{etcd} --data-dir=data --listen-client-urls=http://{etcd} \
             --listen-peer-urls=http://localhost:0"
        );
        Self { _etcd: Process::listening(asset(&dir, "etcd", &flags), etcd), dir, etcd, api }
    }

    fn server(&self, more: &str) -> Command {
        let (etcd, port) = (self.etcd, self.api.port());
        let flags = format!(
            "--allow-privileged=true --authorization-mode=RBAC --bind-address=127.0.0.1 --cert-dir=. --client-ca-file=ca.crt \
             --disable-admission-plugins=ServiceAccount --etcd-servers=http://{etcd} --secure-port={port} \
             --service-account-issuer=https://127.0.0.1:{port}/ --service-account-key-file=ca.crt \
             --service-account-signing-key-file=ca.key --service-cluster-ip-range=10.0.0.0/24 {more}"
        );
        asset(&self.dir, "kube-apiserver", &flags)
    }

    fn kubectl(&self, line: &str) -> String {
        let access = "--kubeconfig=/dev/null --cache-dir=cache --certificate-authority=ca.crt \
            --client-certificate=admin.crt --client-key=admin.key";
        let output = asset(&self.dir, "kubectl", &format!("-s https://{} {access} {line}", self.api)).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

#[test]
fn objects_stay_as_written_until_garbage_collection_is_turned_on() {
    let test = Environment::new();
    let server = Process::listening(test.server(""), test.api);
    assert_eq!(test.kubectl("get services -A -o name"), "service/kubernetes\n");
    test.kubectl("create deployment web --image=nginx");
    test.kubectl(r#"patch deployment web --subresource=status -p {"status":{"replicas":7}}"#);
    test.kubectl("create quota pods --hard=pods=1");
    test.kubectl("create namespace old");
    let pod = test.kubectl("-n old run pod --image=nginx -o jsonpath={.spec.volumes}{..tolerationSeconds}");
    assert_eq!(pod, "300 300");
    test.kubectl("delete namespace old --wait=false");
    test.kubectl("create secret generic orphan");
    let owner = r#"{"apiVersion":"v1","kind":"Secret","name":"gone","uid":"1"}"#;
    test.kubectl(&format!(r#"patch secret orphan -p {{"metadata":{{"ownerReferences":[{owner}]}}}}"#));
    let listed = || test.kubectl("get pods,secrets,replicasets,serviceaccounts,storageclasses -A -o name");
    assert_eq!(listed(), "pod/pod\nsecret/orphan\n");

    drop(server);
    let mut collecting = test.server("--v=4");
    collecting.env("KONTIKI_GARBAGE_COLLECTION", "true");
    let _server = Process::listening(collecting, test.api);
    eventually_blocking(TIMEOUT, || {
        let left = listed() + &test.kubectl("get namespace old --ignore-not-found");
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
    assert_eq!(test.kubectl("get deployment/web quota/pods -o jsonpath={..status.replicas}{..used}"), "7");
}

#[test]
fn what_cannot_be_done_is_refused_by_name() {
    let test = Environment::new();
    for (flag, named) in [
        ("--disable-admission-plugins=ResourceQuota", "ResourceQuota"),
        ("--authorization-mode=AlwaysAllow", "--authorization-mode"),
        ("--client-ca-file=/dev/null", "--client-ca-file"),
        ("--token-auth-file=tokens", "--token-auth-file"),
        (&format!("--etcd-servers=http://{}", free_address()), "kontiki envtest"),
    ] {
        assert!(complaint(test.server(flag).output().unwrap()).contains(named), "{flag}");
    }
    let real = tempfile::tempdir().unwrap();
    fs::write(real.path().join("kube-apiserver"), "the real one").unwrap();
    assert!(complaint(link_assets(real.path())).contains("name an empty directory"));
    assert_eq!(fs::read_dir(real.path()).unwrap().count(), 1);
}
