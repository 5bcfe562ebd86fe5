//! Two nodes share claims on one GlusterFS server. Replicas, quotas and lost nodes are in `tests/slow`.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    volume_steps::{install, steps},
};

const START_SERVER: &str = "
    command -v glusterd || { echo 'GlusterFS is missing: run `tools/bootstrap test`'; exit 1; }
    mkdir -p /var/log/glusterfs
    glusterd </dev/null >/dev/null 2>&1
    eventually gluster volume create kontiki 10.0.0.1:/var/lib/brick force
    gluster volume start kontiki
    create <<<'{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: shared}, provisioner: shared.kontiki.io,
      parameters: {type: glusterfs, servers: 10.0.0.1, path: kontiki}}'";

#[test]
fn two_nodes_share_one_claim_and_hand_over_another() {
    close_network();
    let (m1, w1) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11));
    install(&[&m1, &w1], "", &["busybox"]);
    steps(&m1, START_SERVER);
    steps(&m1, "claims_are_shared_and_handed_over shared /var/lib/brick m1 w1");
}
