//! The commands of docs/how-to/move-from-k3s.md. A Kontiki cluster and a directory in k3s' layout stand in for k3s.

use std::process::Command;

use chaos_tests::{cluster::TIMEOUT, command::succeed, offline::close_network};
use testing::eventually_blocking;

use crate::{
    hosts::Host,
    volume_steps::{add_images, install, steps},
};

const PAGE: &str = include_str!("../../../docs/how-to/move-from-k3s.md");
const OLD_CLUSTER: &str = r#"
kubectl create namespace shop
kubectl -n shop create secret generic login --from-literal=password=horse
kubectl -n shop create service clusterip web --tcp=80
kubectl -n shop create service clusterip peers --clusterip=None
kubectl -n shop create -f - <<'END'
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers:
      - name: web
        image: busybox:1
        command: [sh, -c, "echo started; exec sleep 9999"]
        envFrom: [{secretRef: {name: login}}]
        volumeMounts: [{name: data, mountPath: /data}]
END
kubectl -n shop rollout status deployment/web --timeout=2m
mkdir -p /var/lib/rancher/k3s/server/manifests/metrics-server
cd /var/lib/rancher/k3s
data=storage/$(kubectl -n shop get pvc data -o 'jsonpath={.spec.volumeName}')_shop_data
mkdir -p "$data"
echo 42 > "$data/orders"
chown 1000:1001 "$data/orders"
chmod 640 "$data/orders"
for name in own coredns metrics-server/metrics; do
    kubectl create configmap "${name#*/}" --from-literal=a=b --dry-run=client -o yaml > "server/manifests/$name.yaml"
done
"#;

fn section(heading: &str) -> &'static str {
    PAGE.split("\n## ").find(|section| section.starts_with(heading)).expect("the page has the heading")
}

/// Runs a section's script, which must say that it is for this machine.
fn follow(host: &Host, heading: &str) {
    let script = section(heading).split("```").nth(1).and_then(|block| block.strip_prefix("sh\n")).expect("a script");
    assert!(script.starts_with(if host.name == "old" { "# On k3s" } else { "# On Kontiki" }), "{script}");
    host.ok(&format!("set -o pipefail\n{script}"));
}

/// The code spans in the second column of a section's table.
fn second_column(heading: &str) -> Vec<&'static str> {
    let cells = section(heading).lines().filter_map(|line| line.strip_prefix('|')?.split('|').nth(1));
    let spans: Vec<_> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(!spans.is_empty(), "{heading}");
    spans
}

#[track_caller]
fn until(host: &Host, script: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = host.run(script);
        if said.success { Ok(()) } else { Err(format!("{script}\n{}", said.all())) }
    });
}

#[test]
fn objects_data_and_manifests_move_as_the_page_says() {
    close_network();
    let (old, m1) = (Host::boot("old", 0, 1), Host::boot("m1", 0, 2));
    install(&[&old], "", &["busybox"]);
    old.ok(OLD_CLUSTER);
    add_images(&m1, &["busybox"]);

    let help = m1.ok("kontiki server --help; kontiki agent --help; kontiki install server --help");
    for flag in second_column("Flags").iter().filter_map(|span| span.split([' ', '=']).next()) {
        assert!(!flag.starts_with("--") || help.split([' ', '\n', '[', '=']).any(|word| word == flag), "{flag}");
    }
    follow(&m1, "Create the cluster");
    steps(&m1, "eventually kubectl get storageclass/local-path");
    follow(&old, "Export the objects");
    follow(&old, "Export the data");
    succeed(Command::new("cp").arg("-a").arg(old.root().join("root/move")).arg(m1.root().join("root")));
    follow(&m1, "Import");
    let check = "cat /data/orders; stat -c %u:%g:%a /data/orders; echo $password";
    assert_eq!(m1.ok(&format!("kubectl -n shop exec deployment/web -- sh -c '{check}'")), "42\n1000:1001:640\nhorse\n");
    let addresses = m1.ok("kubectl -n shop get services peers web -o 'jsonpath={.items[*].spec.clusterIP}'");
    assert!(addresses.starts_with("None 10.43."), "{addresses}");

    until(&m1, "kubectl get configmap own");
    assert_eq!(m1.ok("ls /var/lib/kontiki/server/manifests"), "own.yaml\n");
    m1.ok("kubectl delete configmap own --wait=false; cp /var/lib/kontiki/agent/images/busybox.tar image.tar");
    until(&m1, "kubectl get configmap own");
    m1.ok("rm /var/lib/kontiki/server/manifests/own.yaml");
    for command in second_column("Instead of crictl") {
        until(&m1, command);
    }
    until(&m1, "left=$(kubectl get configmap own --ignore-not-found); test -z \"$left\"");
}
