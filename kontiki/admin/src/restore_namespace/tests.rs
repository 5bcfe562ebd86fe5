//! Plans for small namespaces.

use apimachinery::view::View as _;
use kontiki_api::{
    build,
    condition::Time,
    local_storage::{DRIVER, DeletedVolume},
    repository::Repository,
};
use kontiki_backup::key::RecoveryKey;
use serde_json::json;

use super::{
    claims::Data,
    object::{Object, RESTORED, give_up_taken},
    plan::Action,
    *,
};
use crate::{volume::cluster::Node, volume_objects::Claim};

const SAME: Request<'static> =
    Request { names: Names { source: "shop", target: "shop" }, merges: false, empty: &[], excluded: &[] };
const COPY: Request<'static> = Request { names: Names { source: "shop", target: "copy" }, ..SAME };
const CLAIM: &str =
    "v1 persistentvolumeclaims/data {metadata: {annotations: {pv.kubernetes.io/bind-completed: 'yes', a: b}},
    spec: {storageClassName: local, volumeName: pv, dataSource: {name: old}, resources: {requests: {storage: 1Gi}}}}";
const CONTROLLED: &str = "{metadata: {ownerReferences: [{kind: Any, uid: u, controller: true}]}}";

/// From `API_VERSION PLURAL/NAME YAML`. The UID is `uid-NAME`.
fn object(line: &str) -> Object {
    let [version, title, yaml] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
    let (plural, name) = title.split_once('/').unwrap();
    let mut json: Value = serde_saphyr::from_str(&yaml.replace('\n', " ")).unwrap();
    json["apiVersion"] = version.into();
    for (field, value) in [("name", name), ("namespace", "shop"), ("uid", &format!("uid-{name}"))] {
        json["metadata"][field] = value.into();
    }
    Object { group: version.split_once('/').unwrap_or_default().0.to_owned(), plural: plural.to_owned(), json }
}

fn saved(lines: &[&str]) -> Saved {
    Saved {
        file: "/backups/a.tar.age".parse().unwrap(),
        made: jiff::Timestamp::from_second(100).unwrap(),
        key: RecoveryKey::derive(&[1; 32]).unwrap(),
        namespace: json!({"metadata": {"name": "shop", "uid": "uid-shop"}}),
        predecessors: Vec::new(),
        objects: lines.iter().copied().map(object).collect(),
        referrers: Vec::new(),
    }
}

/// A cluster that serves every kind, lacks the namespace, and has these backups of `data`: the ID, the claim's UID and the time.
fn live(saved: &Saved, request: Request<'_>, backups: &[(&str, &str, i64)]) -> Live {
    let backup = |(id, host, second): &(&str, &str, i64)| {
        let tags = ["files", "namespace=uid-shop", "capacity=2147483648"].map(str::to_owned).to_vec();
        let time = jiff::Timestamp::from_second(*second).unwrap();
        build!(Snapshot { id: (*id).to_owned(), hostname: (*host).to_owned(), time, tags })
    };
    let repository = Repository { namespace: "shop".into(), claim: "data".into() };
    let listed = build!(Listed { repository, backups: backups.iter().map(backup).collect() });
    Live {
        namespace: None,
        objects: saved.objects.iter().map(|it| (it.collection(request.names.target), BTreeMap::new())).collect(),
        absent: BTreeSet::new(),
        storage: Storage {
            volumes: Vec::new(),
            classes: vec![json!({"metadata": {"name": "local"}, "provisioner": DRIVER})],
            nodes: vec![Node { name: "n1".to_owned(), is_ready: true, ..Node::default() }],
            chosen: Vec::new(),
            catalog: Ok(build!(Catalog { items: vec![listed] })),
        },
    }
}

fn created(lines: &[&str], request: Request<'_>) -> Vec<Value> {
    let saved = saved(lines);
    let steps = Plan::new(&saved, &live(&saved, request, &[("a", "uid-data", 1)]), request).steps.into_iter();
    steps.filter_map(|step| if let Action::Create(body) = step.action { Some(body) } else { None }).collect()
}

fn names(bodies: &[Value]) -> String {
    Vec::from_iter(bodies.iter().map(|body| metadata(body).name())).join(" ")
}

#[test]
fn what_workloads_need_comes_first_and_what_is_derived_or_finished_not_at_all() {
    let lines = [
        "helm.cattle.io/v1 helmcharts/chart {}",
        "a.io/v1 pods/custom {}",
        "apps/v1 statefulsets/set {}",
        "v1 pods/bare {}",
        CLAIM,
        &format!("v1 secrets/owned {CONTROLLED}"),
        "v1 resourcequotas/quota {}",
        "v1 endpoints/manual {}",
        "kontiki.io/v1 volumebackuppolicies/policy {spec: {every: 1h}}",
        &format!("v1 pods/replica {CONTROLLED}"),
        &format!("apps/v1 replicasets/revision {CONTROLLED}"),
        "v1 pods/done {status: {phase: Succeeded}}",
        "batch/v1 jobs/migration {status: {conditions: [{type: Complete, status: 'True'}]}}",
        "v1 endpoints/web {metadata: {labels: {endpoints.kubernetes.io/managed-by: endpoint-controller}}}",
        "v1 configmaps/kube-root-ca.crt {}",
        "v1 configmaps/leaving {metadata: {deletionTimestamp: now}}",
        "v1 services/proxy {metadata: {labels: {app.kubernetes.io/managed-by: kontiki, kontiki.io/proxy: a}}}",
        "kontiki.io/v1 volumebackups/request {}",
        "coordination.k8s.io/v1 leases/lock {}",
    ];
    assert_eq!(names(&created(&lines, SAME)), "quota owned policy data bare set manual custom chart");
    let excluded = ["statefulsets".to_owned(), "pods.a.io/custom".to_owned()];
    let rest = created(&lines, Request { excluded: &excluded, ..SAME });
    assert_eq!(names(&rest), "quota owned policy data bare manual chart");
}

#[test]
fn fields_that_the_old_cluster_has_set_are_dropped() {
    let bodies = created(
        &[
            "v1 secrets/token {type: kubernetes.io/service-account-token, data: {token: a},
                metadata: {annotations: {kubernetes.io/service-account.uid: u, kubernetes.io/service-account.name: bot}}}",
            "v1 pods/bare {spec: {nodeName: n1, priority: 0, hostname: a}, status: {phase: Running},
                metadata: {generation: 1, ownerReferences: [{uid: u}], finalizers: [a.io/b, batch.kubernetes.io/job-tracking]}}",
            "batch/v1 jobs/running {spec: {selector: {}, template: {metadata: {labels: {controller-uid: u, a: b}}}}}",
        ],
        SAME,
    );
    assert_eq!(bodies[0]["metadata"]["annotations"], json!({"kubernetes.io/service-account.name": "bot"}));
    assert!(bodies[0]["data"].is_null());
    let metadata = json!({"name": "bare", "namespace": "shop", "labels": {}, "annotations": {RESTORING: "true"}, "finalizers": ["a.io/b"]});
    assert_eq!(bodies[1], json!({"apiVersion": "v1", "metadata": metadata, "spec": {"hostname": "a"}}));
    assert_eq!(bodies[2]["spec"], json!({"suspend": true, "template": {"metadata": {"labels": {"a": "b"}}}}));
}

#[test]
fn a_copy_neither_grants_the_original_its_rights_nor_takes_its_releases() {
    let lines = [
        "v1 secrets/release {metadata: {labels: {owner: helm}}}",
        "v1 configmaps/settings {metadata: {annotations: {meta.helm.sh/release-namespace: shop}}, data: {url: db.shop.svc}}",
        "rbac.authorization.k8s.io/v1 rolebindings/read {subjects: [{name: a, namespace: shop}, {name: b, namespace: other},
            {name: 'system:serviceaccount:shop:c'}, {name: 'system:serviceaccounts:shop'}]}",
        "helm.cattle.io/v1 helmcharts/here {spec: {targetNamespace: shop}}",
        "helm.cattle.io/v1 helmcharts/there {spec: {targetNamespace: other}}",
    ];
    assert_eq!(names(&created(&lines, SAME)), "release settings read here there");
    let bodies = created(&lines, COPY);
    assert_eq!(names(&bodies), "settings read here");
    assert_eq!(annotation(&bodies[0], "meta.helm.sh/release-namespace"), "copy");
    let subjects = json!([
        {"name": "a", "namespace": "copy"}, {"name": "b", "namespace": "other"}, {"name": "system:serviceaccount:copy:c"},
        {"name": "system:serviceaccounts:copy"},
    ]);
    assert_eq!((&bodies[1]["subjects"], bodies[2]["spec"]["targetNamespace"].as_str().unwrap()), (&subjects, "copy"));
    let saved = saved(&lines);
    let notes = Plan::new(&saved, &live(&saved, COPY, &[]), COPY).notes;
    assert_eq!(notes, ["these still refer to the namespace shop: configmaps/settings"]);
}

#[test]
fn a_claim_gets_its_own_newest_backup_and_room_for_it() {
    let saved = saved(&[CLAIM]);
    let live = live(&saved, COPY, &[("old", "uid-data", 1), ("new", "uid-data", 200), ("empty", "successor", 300)]);
    let plan = Plan::new(&saved, &live, COPY);
    let Action::Create(body) = &plan.steps[0].action else { panic!("it is not created") };
    assert_eq!(body["spec"], json!({"storageClassName": "local", "resources": {"requests": {"storage": "2Gi"}}}));
    assert_eq!(
        body["metadata"]["annotations"],
        json!({"a": "b", "backup.kontiki.io/restored-from": "new of 1970-01-01T00:03:20Z"})
    );
    let restore = plan.volume_restore(COPY.names, "u").unwrap();
    let claims = json!([{"name": "data", "backup": "new"}]);
    assert_eq!(
        json!(restore.spec),
        json!({"namespace": "copy", "sourceNamespace": "shop", "mode": "Fill", "claims": claims})
    );
    assert_ne!(restore.metadata.name, plan.volume_restore(COPY.names, "later").unwrap().metadata.name);
    assert!(plan.is_partial && plan.notes[0].contains("its backup empty is not restored"), "{:?}", plan.notes);
}

#[test]
fn a_restored_claim_that_is_lost_before_its_first_backup_gets_the_same_data_again() {
    let mut again = created(&[CLAIM], SAME).remove(0);
    again["metadata"]["uid"] = "second".into();
    let saved = saved(&[CLAIM]);
    let live = live(&saved, SAME, &[("a", "uid-data", 1), ("b", "other", 2)]);
    assert_eq!(live.storage.backup_of(Claim::of(&again)).unwrap().id, "a");
}

#[test]
fn a_claim_comes_back_empty_only_on_request() {
    let saved = saved(&[
        CLAIM,
        "v1 persistentvolumeclaims/unused {spec: {storageClassName: local}}",
        "v1 persistentvolumeclaims/clone {spec: {storageClassName: local, dataSource: {name: data}}}",
        "v1 persistentvolumeclaims/shared {spec: {accessModes: [ReadWriteMany], volumeName: nfs}}",
    ]);
    let mut live = live(&saved, SAME, &[("a", "predecessor", 1)]);
    let obstacles = Plan::new(&saved, &live, SAME).obstacles;
    assert!(obstacles[0].contains("only another claim") && obstacles[2].contains("PersistentVolume nfs"));
    assert!(obstacles[3].ends_with("--empty data,clone,shared"), "{obstacles:?}");
    let empty = ["data", "clone", "shared", "typo"].map(str::to_owned);
    let plan = Plan::new(&saved, &live, Request { empty: &empty, ..SAME });
    assert_eq!(plan.obstacles, ["the backup has no claim typo: remove it from --empty"]);
    assert!(plan.volume_restore(SAME.names, "u").is_none());
    live.storage.catalog = Err("no bucket".to_owned());
    assert!(Plan::new(&saved, &live, SAME).obstacles[0].ends_with("cannot be listed: no bucket"));
}

#[test]
fn a_retained_volume_wins_over_a_backup_unless_it_is_lost_or_taken_or_a_copy_is_made() {
    let saved = saved(&[CLAIM]);
    let is_bound_again = |request, policy: &str, node: &str, holder: Value| {
        let mut live = live(&saved, request, &[("a", "uid-data", 1)]);
        let place = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": [node]}]}]}});
        let spec = json!({"persistentVolumeReclaimPolicy": policy, "claimRef": holder, "csi": {"driver": DRIVER}, "nodeAffinity": place});
        live.storage.volumes.push(json!({"metadata": {"name": "pv"}, "spec": spec}));
        matches!(Plan::new(&saved, &live, request).steps[0].data, Some(Data::Volume(_)))
    };
    let holder = |uid: &str| json!({"namespace": "shop", "name": "data", "uid": uid});
    assert!(is_bound_again(SAME, "Retain", "n1", holder("uid-data")));
    assert!(is_bound_again(SAME, "Retain", "n1", holder("")), "an interrupted restore has reserved it");
    assert!(!is_bound_again(SAME, "Retain", "n1", holder("another")));
    assert!(!is_bound_again(SAME, "Delete", "n1", holder("uid-data")));
    assert!(!is_bound_again(SAME, "Retain", "gone", holder("uid-data")));
    assert!(!is_bound_again(COPY, "Retain", "n1", holder("uid-data")));
}

/// Puts a volume of 3Gi into the trash of the node. It was deleted after the objects were saved.
fn with_trash(mut live: Live, name: &str, claim: &str) -> Live {
    let time = Time(jiff::Timestamp::from_second(200).unwrap());
    let volume = build!(DeletedVolume { name: name.to_owned(), claim: claim.to_owned(), time, capacity: 3 << 30 });
    live.storage.nodes[0].report.trash.push(volume);
    live
}

/// The volume `pv` on the node, with the policy Delete.
fn volume_for(namespace: &str, uid: &str) -> Value {
    let place = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": ["n1"]}]}]}});
    let holder = json!({"namespace": namespace, "name": "data", "uid": uid});
    let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "claimRef": holder, "csi": {"driver": DRIVER}, "nodeAffinity": place});
    json!({"metadata": {"name": "pv"}, "spec": spec})
}

#[test]
fn the_claims_own_volume_in_the_trash_wins_over_a_backup_that_was_not_chosen() {
    let saved = saved(&[CLAIM]);
    let cluster = |name: &str, claim: &str| with_trash(live(&saved, SAME, &[("a", "uid-data", 1)]), name, claim);
    let mut live = cluster("pv", "shop/data");
    let plan = Plan::new(&saved, &live, SAME);
    let Action::Create(body) = &plan.steps[0].action else { panic!("it is not created") };
    assert_eq!(
        body["spec"],
        json!({"storageClassName": "local", "volumeName": "pv", "resources": {"requests": {"storage": "3Gi"}}})
    );
    assert!(plan.notes.is_empty() && plan.obstacles.is_empty() && plan.volume_restore(SAME.names, "u").is_none());

    live.storage.choose("data=a").unwrap();
    for live in [live, cluster("of-a-later-claim", "shop/data"), cluster("pv", "other/data")] {
        assert!(matches!(Plan::new(&saved, &live, SAME).steps[0].data, Some(Data::Backup(_))));
    }
    let notes = Plan::new(&saved, &cluster("pvc-new", "shop/new"), SAME).notes;
    assert!(notes[0].contains("`kontiki volume recover pvc-new --claim shop/new`"), "{notes:?}");

    // The claim was deleted before its namespace, and before the backup was made.
    let saved = Saved { made: jiff::Timestamp::from_second(300).unwrap(), ..saved };
    let live = with_trash(self::live(&saved, SAME, &[("a", "uid-data", 1)]), "pvc-new", "shop/new");
    let notes = Plan::new(&saved, &live, SAME).notes;
    assert!(notes[0].contains("the claim new, deleted 1970-01-01T00:03:20Z"), "{notes:?}");
}

#[test]
fn an_older_backup_is_not_taken_while_the_trash_is_out_of_reach() {
    let saved = saved(&[CLAIM]);
    let mut live = live(&saved, SAME, &[("a", "uid-data", 1)]);
    live.storage.volumes.push(volume_for("shop", "uid-data"));
    assert!(Plan::new(&saved, &live, SAME).is_early);

    live.storage.volumes.clear();
    live.storage.nodes[0].is_ready = false;
    let plan = Plan::new(&saved, &with_trash(live, "pv", "shop/data"), SAME);
    assert!(!plan.is_early && plan.obstacles[0].contains("give --backup data=ID"), "{:?}", plan.obstacles);
}

#[test]
fn a_copy_leaves_the_trash_to_the_original_unless_the_volume_is_recovered_for_it() {
    let saved = saved(&[CLAIM]);
    let cluster = || live(&saved, COPY, &[("a", "uid-data", 1)]);
    let plan = Plan::new(&saved, &with_trash(cluster(), "pv", "shop/data"), COPY);
    assert!(matches!(plan.steps[0].data, Some(Data::Backup(_))));
    assert!(plan.notes[0].contains("`kontiki volume recover pv --claim copy/data`"), "{:?}", plan.notes);

    for (namespace, is_taken) in [("copy", true), ("shop", false)] {
        let mut live = cluster();
        live.storage.volumes.push(volume_for(namespace, ""));
        assert_eq!(matches!(Plan::new(&saved, &live, COPY).steps[0].data, Some(Data::Volume(_))), is_taken);
    }
}

#[test]
fn only_the_cron_jobs_of_a_copy_are_suspended() {
    let lines = ["batch/v1 cronjobs/charge {spec: {suspend: false}}"];
    assert_eq!(created(&lines, SAME)[0]["spec"]["suspend"], false);
    assert_eq!(created(&lines, COPY)[0]["spec"]["suspend"], true);

    let saved = saved(&lines);
    let notes = Plan::new(&saved, &live(&saved, COPY, &[]), COPY).notes;
    assert!(notes[0].ends_with(r#"patch cronjobs.batch/charge -p '{"spec":{"suspend":false}}'"#), "{notes:?}");
}

#[test]
fn another_namespace_of_the_name_needs_a_flag_and_keeps_its_claims() {
    let saved = saved(&[CLAIM]);
    let mut live = live(&saved, SAME, &[("abc", "uid-data", 1)]);
    let mut is_refused = |metadata: Value, merges| {
        live.namespace = Some(json!({"metadata": metadata}));
        !Plan::new(&saved, &live, Request { merges, ..SAME }).obstacles.is_empty()
    };
    assert!(is_refused(json!({"uid": "later"}), false) && !is_refused(json!({"uid": "later"}), true));
    assert!(is_refused(json!({"uid": "uid-shop", "deletionTimestamp": "now"}), true));
    assert!(!is_refused(json!({"uid": "uid-shop"}), false));
    assert!(!is_refused(json!({"uid": "later", "annotations": {RESTORED: "uid-shop"}}), false));
    live.objects
        .values_mut()
        .for_each(|all| drop(all.insert("data".to_owned(), json!({"status": {"phase": "Bound"}}))));
    let plan = Plan::new(&saved, &live, SAME);
    assert!(matches!(plan.steps[0].action, Action::Leave(_)) && plan.volume_restore(SAME.names, "u").is_none());
    assert!(plan.obstacles[0].contains("`kontiki volume restore -n shop data --backup abc`"), "{:?}", plan.obstacles);
}

/// The claim `data` as an earlier run has created it, for the backup `old`.
fn waiting_claim() -> Value {
    let line =
        "v1 persistentvolumeclaims/data {metadata: {annotations: {backup.kontiki.io/restored-from: old of then}},
        spec: {dataSourceRef: {apiGroup: kontiki.io, kind: VolumeRestore, name: first}}}";
    let mut claim = object(line).json;
    claim["metadata"]["uid"] = "second".into();
    claim
}

fn with_claim(mut live: Live, claim: Value) -> Live {
    live.objects.values_mut().next().unwrap().insert("data".to_owned(), claim);
    live
}

#[test]
fn a_waiting_claim_gets_its_request_again_with_a_backup_of_the_saved_claim() {
    let saved = saved(&[CLAIM]);
    for (first, expected) in
        [(("old", "uid-data", 1), "old"), (("other", "uid-data", 1), "new"), (("old", "stranger", 1), "new")]
    {
        let live = with_claim(live(&saved, SAME, &[first, ("new", "uid-data", 2)]), waiting_claim());
        let plan = Plan::new(&saved, &live, SAME);
        assert!(plan.obstacles.is_empty() && plan.volume_restore(SAME.names, "u").is_none());
        let request = json!(plan.earlier_restores(SAME.names, "u").remove(0));
        assert_eq!(request["metadata"]["name"], "first");
        assert_eq!(request["spec"]["claims"], json!([{"name": "data", "backup": expected}]));
    }
    let live = with_claim(live(&saved, SAME, &[]), waiting_claim());
    assert!(Plan::new(&saved, &live, SAME).obstacles[0].contains("waits for a backup, and has none"));
}

#[test]
fn a_chosen_backup_replaces_the_one_for_which_a_claim_waits() {
    let saved = saved(&[CLAIM]);
    let cluster = || with_claim(live(&saved, SAME, &[("oak", "uid-data", 1), ("old", "uid-data", 2)]), waiting_claim());
    for wrong in ["data", "data=o", "data=elm", "other=oak"] {
        assert!(cluster().storage.choose(wrong).is_err(), "{wrong}");
    }
    let mut live = cluster();
    let claim = live.storage.choose("data=oak").unwrap();
    let mut plan = Plan::new(&saved, &live, SAME);
    assert_eq!(json!(plan.earlier_restores(SAME.names, "u"))[0]["spec"]["claims"][0]["backup"], "oak");
    plan.require_filling(&[claim, "other"]);
    assert_eq!(plan.obstacles, ["the claim other is not to be filled: remove it from --backup"]);
}

#[test]
fn an_existing_claim_passes_only_with_the_saved_data_or_on_request() {
    let saved = saved(&[CLAIM]);
    let passes = |metadata: Value, volume: &str, origin: &str, request| {
        let claim = json!({"metadata": metadata, "spec": {"volumeName": volume}, "status": {"phase": "Bound"}});
        let mut live = with_claim(live(&saved, SAME, &[("a", "uid-data", 1), ("moved", "second", 2)]), claim);
        live.storage
            .volumes
            .push(json!({"metadata": {"name": volume, "annotations": {"backup.kontiki.io/restored-from": origin}}}));
        Plan::new(&saved, &live, request).obstacles.is_empty()
    };
    let second = || json!({"uid": "second"});
    assert!(!passes(second(), "new", "", SAME) && !passes(second(), "new", "moved of then", SAME));
    assert!(passes(second(), "pv", "", SAME) && passes(second(), "new", "a of then", SAME));
    assert!(!passes(json!({"uid": "uid-data", "deletionTimestamp": "now"}), "pv", "", SAME));
    let (empty, excluded) = (["data".to_owned()], [format!("{CLAIMS}/data")]);
    assert!(passes(second(), "new", "", Request { empty: &empty, ..SAME }));
    assert!(passes(second(), "new", "", Request { excluded: &excluded, ..SAME }));
}

#[test]
fn a_free_volume_that_would_take_the_place_of_a_backup_is_an_obstacle() {
    let saved = saved(&[CLAIM]);
    for (class, size, obstacles) in [("local", "2Gi", 1), ("local", "1Gi", 0), ("other", "2Gi", 0)] {
        let mut live = live(&saved, SAME, &[("a", "uid-data", 1)]);
        let spec = json!({"storageClassName": class, "capacity": {"storage": size}});
        live.storage
            .volumes
            .push(json!({"metadata": {"name": "free"}, "spec": spec, "status": {"phase": "Available"}}));
        assert_eq!(Plan::new(&saved, &live, SAME).obstacles.len(), obstacles, "{class} {size}");
    }
}

#[test]
fn a_claim_is_filled_only_once_it_is_bound_to_its_restored_volume() {
    let verdict = |claims: &[Value], step: &str| {
        let restore = json!({"metadata": {"name": "first"}, "spec": {"namespace": "shop", "claims": []}, "status": {"step": step}});
        apply::is_filled("data", claims, &[restore]).ok()
    };
    let bound = |mut claim: Value, volume: &str| {
        claim["spec"]["volumeName"] = volume.into();
        claim["status"]["phase"] = "Bound".into();
        [claim]
    };
    assert_eq!(verdict(&[waiting_claim()], "Restoring"), Some(false));
    assert_eq!(verdict(&bound(waiting_claim(), "pvc-second"), "Succeeded"), Some(true));
    assert_eq!(verdict(&[waiting_claim()], "Failed"), None);
    assert_eq!(verdict(&[], "Restoring"), None);
    assert_eq!(verdict(&bound(waiting_claim(), "free"), "Restoring"), None);
    assert_eq!(
        verdict(&bound(object(CLAIM).json, "pvc-uid-data"), "Restoring"),
        None,
        "a workload has created it again"
    );
}

#[test]
fn what_the_cluster_lacks_is_named() {
    let mut saved = saved(&[
        CLAIM,
        "a.io/v1 widgets/w {}",
        "apps/v1 deployments/d {spec: {template: {spec: {priorityClassName: high}}}}",
    ]);
    saved.referrers.push(object("rbac.authorization.k8s.io/v1 clusterrolebindings/a?b {}"));
    saved.referrers[0].json["metadata"]["namespace"] = Value::Null;
    let mut live = live(&saved, SAME, &[("a", "uid-data", 1)]);
    live.objects.remove("/apis/a.io/v1/namespaces/shop/widgets").unwrap();
    live.absent.insert("/apis/scheduling.k8s.io/v1/priorityclasses/high".to_owned());
    live.absent.insert("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/a%3Fb".to_owned());
    live.storage.classes.clear();
    let plan = Plan::new(&saved, &live, SAME);
    let printed = plan.describe();
    for part in
        ["does not serve widgets.a.io in a.io/v1", "d needs priorityclasses/high", "a?b referred to shop and is gone"]
    {
        assert!(printed.contains(part), "{printed}");
    }
    assert_eq!(plan.obstacles, [format!("the claim data needs a StorageClass local of {DRIVER}: create it")]);
}

#[test]
fn a_service_gives_up_only_what_is_refused() {
    let mut service = json!({"spec": {"clusterIP": "10.0.0.9", "ports": [{"nodePort": 30000}, {"nodePort": 30001}]}});
    assert_eq!(give_up_taken(&mut service, &["spec.ports[1].nodePort"]), ["node port 30001"]);
    assert_eq!(give_up_taken(&mut service, &["spec.clusterIPs"]), ["address 10.0.0.9"]);
    assert!(give_up_taken(&mut service, &["spec.clusterIPs"]).is_empty());
    assert_eq!(service, json!({"spec": {"ports": [{"nodePort": 30000}, {}]}}));
}
