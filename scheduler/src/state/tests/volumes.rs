//! Pods with claims. The test stands in for the binder and the provisioner.

use super::*;

const LATE: &str = "volumeBindingMode: WaitForFirstConsumer";

fn object(kind: &str, metadata: &str, rest: &str) -> String {
    let version = if kind.starts_with("Persistent") { "v1" } else { "storage.k8s.io/v1" };
    format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: {metadata}}}, {rest}}}\n---\n")
}

fn claim(name: &str, size: &str, mode: &str) -> String {
    let spec = format!("storageClassName: s, accessModes: [{mode}], resources: {{requests: {{storage: {size}}}}}");
    object("PersistentVolumeClaim", name, &format!("spec: {{{spec}}}"))
}

fn volume(metadata: &str, size: &str, node: &str) -> String {
    let term = format!("{{matchExpressions: [{{key: {HOST}, operator: In, values: [{node}]}}]}}");
    let csi = format!("csi: {{driver: d, volumeHandle: {}}}", metadata.split(',').next().unwrap());
    let offer = format!("storageClassName: s, accessModes: [ReadWriteOnce], capacity: {{storage: {size}}}");
    let spec = format!("spec: {{{offer}, {csi}, nodeAffinity: {{required: {{nodeSelectorTerms: [{term}]}}}}}}");
    object("PersistentVolume", metadata, &format!("{spec}, status: {{phase: Available}}"))
}

fn class(provisioner: &str, rest: &str) -> String {
    object("StorageClass", "s", &format!("provisioner: {provisioner}, {rest}"))
}

fn capacity(node: &str, size: &str) -> String {
    let topology = format!("nodeTopology: {{matchLabels: {{{HOST}: {node}}}}}");
    object(
        "CSIStorageCapacity",
        node,
        &format!("storageClassName: s, capacity: 1Pi, maximumVolumeSize: {size}, {topology}"),
    )
}

fn user(name: &str, claims: &str, spec: &str) -> String {
    let volumes =
        claims.split(' ').map(|claim| format!("{{name: {claim}, persistentVolumeClaim: {{claimName: {claim}}}}}"));
    pod(name, "1", &format!("volumes: [{}], {spec}", volumes.collect::<Vec<_>>().join(", ")))
}

fn bind(cluster: &mut Cluster, claim: &str, volume: &str) {
    cluster.edit("PersistentVolume", volume, |volume| {
        volume["spec"]["claimRef"] = json!({"namespace": "default", "name": claim, "uid": claim});
    });
    cluster.edit("PersistentVolumeClaim", claim, |claim| {
        claim["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"] = json!("yes");
        claim["spec"]["volumeName"] = json!(volume);
        claim["status"]["phase"] = json!("Bound");
    });
}

/// What happens until the queue rests, without what preemption says.
fn settle(cluster: &mut Cluster) -> String {
    let shorten = |line: &str| match line.split_once(" preemption: ") {
        Some((first, rest)) => format!("{first}{}", rest.find(" Claim ").map_or("", |advice| &rest[advice..])),
        None => line.to_owned(),
    };
    cluster.settle().lines().map(shorten).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_pod_follows_its_claim_without_back_off() {
    let mut cluster = cluster("", &[nodes("a b"), volume("v", "1Gi", "b"), user("p", "c", "")]);
    let began = cluster.now();
    assert_eq!(settle(&mut cluster), r#"p: 0/2 nodes are available: persistentvolumeclaim "c" not found."#);
    cluster.add(&claim("c", "1Gi", "ReadWriteOnce"));
    assert_eq!(settle(&mut cluster), "p: 0/2 nodes are available: pod has unbound immediate PersistentVolumeClaims.");
    bind(&mut cluster, "c", "v");
    assert_eq!((settle(&mut cluster), cluster.now()), ("p -> b".to_owned(), began));
    cluster.delete("Node", "b");
    cluster.add(&user("q", "c", ""));
    assert_eq!(
        settle(&mut cluster),
        "q: 0/1 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity."
    );
}

#[test]
fn no_volume_is_chosen_twice_before_any_write_is_seen() {
    let volumes = [volume("small", "1Gi", "b"), volume("large", "5Gi", "b"), volume("alone", "5Gi", "a")].concat();
    let claims =
        ["c1", "c2", "c3", "c4"].map(|name| claim(name, if name == "c1" { "2Gi" } else { "1Gi" }, "ReadWriteOnce"));
    let pods = [user("p", "c1 c2", ""), user("q", "c3", ""), user("r", "c4", "")].concat();
    let manual = class("kubernetes.io/no-provisioner", LATE);
    let mut cluster = cluster("", &[nodes("a b"), manual, volumes, claims.concat(), pods]);
    let lines: Vec<_> =
        std::iter::from_fn(|| cluster.cycle()).map(|(pod, verdict)| pod + &describe(&verdict)).collect();
    assert_eq!(lines[..2], ["p reserves [small=c2 large=c1]", "q reserves [alone=c3]"]);
    assert!(lines[2].contains("2 node(s) didn't find available persistent volumes to bind"), "{lines:?}");
    assert!(lines[2].ends_with("matches it: create one, or request less."), "{lines:?}");
    bind(&mut cluster, "c1", "large");
    assert_eq!(settle(&mut cluster), "");
    bind(&mut cluster, "c2", "small");
    assert_eq!(settle(&mut cluster), "p -> b");
    cluster.delete("Pod", "q");
    assert_eq!(settle(&mut cluster), "r reserves [alone=c4]");
}

#[test]
fn a_volume_is_provisioned_where_there_is_room_and_elsewhere_if_that_fails() {
    let driver = object("CSIDriver", "d", "spec: {storageCapacity: true}");
    let given = [nodes("a b"), class("d", LATE), driver, capacity("a", "1Gi"), capacity("b", "2Gi")].concat();
    let mut cluster = cluster("", &[given, claim("c", "3Gi", "ReadWriteOnce"), user("p", "c", "")]);
    expect![[r#"p: 0/2 nodes are available: 2 node(s) did not have enough free storage. Claim "c" requests 3Gi, and the most that a node has free in class "s" is 2Gi: create the claim again with a smaller request, or add disk space."#]]
        .assert_eq(&settle(&mut cluster));
    cluster.add(&capacity("b", "3Gi"));
    assert_eq!(settle(&mut cluster), "p reserves [c=b]");
    cluster.add(&[capacity("a", "3Gi"), capacity("b", "0")].concat());
    cluster.edit("PersistentVolumeClaim", "c", |claim| claim["metadata"]["annotations"] = json!({}));
    let failed = r#"p: running PreBind plugin "VolumeBinding": binding volumes: provisioning failed for PVC "c""#;
    assert_eq!(settle(&mut cluster), format!("{failed}\np reserves [c=a]"));
    // A second pod and a new leader both keep to the node that the claim names.
    cluster.add(&[capacity("b", "9Gi"), user("q", "c", "")].concat());
    cluster.change_leader();
    assert_eq!(settle(&mut cluster), "p reserves []\nq reserves []");
    cluster.add(&volume("v", "3Gi", "a"));
    bind(&mut cluster, "c", "v");
    assert_eq!(settle(&mut cluster), "p -> a\nq -> a");
}

#[test]
fn a_held_pod_keeps_its_room_until_the_timeout_or_a_failed_write() {
    let config = "profiles: [{pluginConfig: [{name: VolumeBinding, args: {bindTimeoutSeconds: 60}}]}]";
    let only_a = format!("{LATE}, allowedTopologies: [{{matchLabelExpressions: [{{key: {HOST}, values: [a]}}]}}]");
    let mut cluster =
        cluster(config, &[nodes("a b"), class("d", &only_a), claim("c", "1Gi", "ReadWriteOnce"), user("p", "c", "")]);
    let (_, verdict) = cluster.cycle().unwrap();
    assert_eq!(describe(&verdict), " reserves [c=a]");
    cluster.state().volumes_written("p", Written::Conflict, cluster.now());
    assert_eq!(cluster.state().snapshot.assumed_on("p"), None);
    assert_eq!(settle(&mut cluster), "p reserves [c=a]");
    assert_eq!(cluster.state().snapshot.assumed_on("p"), Some("a"));
    cluster.pass(Duration::from_secs(61));
    let (_, verdict) = cluster.cycle().unwrap();
    assert!(describe(&verdict).contains("not bound in time"), "{verdict:?}");
    assert_eq!(cluster.state().snapshot.assumed_on("p"), None);
}

#[test]
fn a_claim_for_one_pod_is_freed_by_its_deletion_or_by_preemption() {
    let mut cluster = cluster("", &[nodes("a"), volume("v", "1Gi", "a"), claim("c", "1Gi", "ReadWriteOncePod")]);
    bind(&mut cluster, "c", "v");
    cluster.add(&[user("p", "c", ""), user("q", "c", "")].concat());
    let lines = settle(&mut cluster);
    assert!(lines.starts_with("p -> a\nq: ") && lines.ends_with("already in-use by another pod."), "{lines}");
    cluster.delete("Pod", "p");
    assert_eq!(settle(&mut cluster), "q -> a");
    cluster.add(&user("r", "c", "priority: 10"));
    assert!(settle(&mut cluster).starts_with("r preempts q on a"));
}

#[test]
fn attached_volumes_count_against_the_limit_until_they_are_detached() {
    let limit = object("CSINode", "a", "spec: {drivers: [{name: d, nodeID: a, allocatable: {count: 1}}]}");
    let attached =
        object("VolumeAttachment", "x", "spec: {attacher: d, nodeName: a, source: {persistentVolumeName: v}}");
    let claims = ["c", "e"].map(|name| claim(name, "1Gi", "ReadWriteOnce")).concat();
    let mut cluster =
        cluster("", &[nodes("a"), limit, attached, volume("v", "1Gi", "a"), volume("w", "1Gi", "a"), claims]);
    bind(&mut cluster, "c", "v");
    bind(&mut cluster, "e", "w");
    cluster.add(&[user("p", "c", ""), user("q", "e", "")].concat());
    let refused = "q: 0/1 nodes are available: 1 node(s) exceed max volume count.";
    assert_eq!(settle(&mut cluster), format!("p -> a\n{refused}"));
    cluster.delete("Pod", "p");
    assert_eq!(settle(&mut cluster), refused);
    cluster.delete("VolumeAttachment", "x");
    assert_eq!(settle(&mut cluster), "q -> a");
}

#[test]
fn zone_labels_and_inline_disks_restrict_the_nodes() {
    let zonal = volume("v, labels: {failure-domain.beta.kubernetes.io/zone: east__west}", "1Gi", "a");
    let mut cluster = cluster("", &[nodes("a"), zonal, claim("c", "1Gi", "ReadWriteOnce")]);
    let move_to = |cluster: &mut Cluster, zone: &str| {
        cluster.edit("Node", "a", |node| node["metadata"]["labels"]["topology.kubernetes.io/zone"] = json!(zone));
    };
    bind(&mut cluster, "c", "v");
    move_to(&mut cluster, "north");
    cluster.add(&user("p", "c", ""));
    assert_eq!(settle(&mut cluster), "p: 0/1 nodes are available: 1 node(s) had no available volume zone.");
    move_to(&mut cluster, "west");
    assert_eq!(settle(&mut cluster), "p -> a");
    let disk = |name, read_only: bool| {
        pod(name, "0", &format!("volumes: [{{name: d, gcePersistentDisk: {{pdName: d, readOnly: {read_only}}}}}]"))
    };
    cluster.add(&[disk("q", true), disk("r", true), disk("s", false)].concat());
    assert_eq!(settle(&mut cluster), "q -> a\nr -> a\ns: 0/1 nodes are available: 1 node(s) had no available disk.");
}

#[test]
fn a_pod_waits_for_its_driver_only_if_the_driver_asks_for_that() {
    let given = |spec: &str| {
        let driver = object("CSIDriver", "d", &format!("spec: {{{spec}}}"));
        let other = object("CSINode", "a", "spec: {drivers: [{name: other, nodeID: a}]}");
        cluster(
            "",
            &[nodes("a b"), class("d", LATE), driver, other, claim("c", "1Gi", "ReadWriteOnce"), user("p", "c", "")],
        )
    };
    assert!(settle(&mut given("preventPodSchedulingIfMissing: false")).starts_with("p reserves"));

    let mut cluster = given("preventPodSchedulingIfMissing: true");
    assert_eq!(settle(&mut cluster), "p: 0/2 nodes are available: 2 d CSI driver is not installed on the node.");
    cluster.add(&object("CSINode", "b", "spec: {drivers: [{name: d, nodeID: b}]}"));
    assert_eq!(settle(&mut cluster), "p reserves [c=b]");
}

#[test]
fn nodes_score_by_the_storage_that_the_claims_leave_free() {
    let scores = |is_published: bool, volumes: String| {
        let driver = object("CSIDriver", "d", &format!("spec: {{storageCapacity: {is_published}}}"));
        let room =
            [("a", "4Gi"), ("b", "20Gi")].map(|(node, free)| capacity(node, "2Gi").replace("1Pi", free)).concat();
        let claims = ["c", "e"].map(|name| claim(name, "1Gi", "ReadWriteOnce")).concat();
        let given = [nodes("a b"), class("d", LATE), driver, room, claims, volumes, user("p", "c e", "")];
        Vec::from_iter(cluster(&only_score("VolumeBinding"), &given).ranking("p").into_values())
    };
    assert_eq!(scores(true, String::new()), [50, 90]);
    assert_eq!(scores(false, String::new()), [0, 0]);
    assert_eq!(scores(true, volume("v", "4Gi", "a")), [75, 90]);
}
