//! A node that has the machine's `/var/log`, here a directory of the test.

use std::fs;

use super::*;

#[test]
fn logs_move_to_var_log_and_nothing_is_left_there_or_in_the_kubelet_directory() {
    on_a_host(|| async {
        let mut host = Host::new();
        let mut server = demo(&["serve"]);
        server["volumeMounts"] = json!([{ "name": "scratch", "mountPath": "/scratch" }]);
        let volumes = json!([{ "name": "scratch", "emptyDir": {} }]);
        host.create("old", json!({ "containers": [server], "volumes": volumes }));
        let old = host.until("old", "running", has_phase("Running")).await;
        host.stop().await;
        let (var_log, pods) = (host.dir.path().join("var-log"), host.config().dir.join("kubelet/pods"));
        host.var_log = Some(var_log.clone());
        host.start();

        let id = old["status"]["containerStatuses"][0]["containerID"].as_str().unwrap().rsplit('/').next().unwrap();
        let link = var_log.join(format!("containers/old_shop_a-{id}.log"));
        testing::eventually(TIMEOUT, async || link.is_file().then_some(()).ok_or("the log has no link")).await;
        assert!(host.dir.path().join("log/pods/shop_old_uid-of-old/a/0.log").is_file());

        // A shipper reads through its mount, where the agent's own directory does not exist.
        fs::write(&link, "of-the-old-pod\n").unwrap();
        let mut shipper = demo(&["cat", &format!("/var/log/containers/old_shop_a-{id}.log")]);
        shipper["securityContext"] = json!({ "runAsUser": 0 });
        shipper["volumeMounts"] = json!([{ "name": "logs", "mountPath": "/var/log", "readOnly": true }]);
        let volumes = json!([{ "name": "logs", "hostPath": { "path": "/var/log" } }]);
        host.create("shipper", json!({ "restartPolicy": "Never", "containers": [shipper], "volumes": volumes }));
        host.until("shipper", "Succeeded", has_phase("Succeeded")).await;
        assert!(host.log("shipper", "a").contains("of-the-old-pod"));
        assert!(var_log.join("pods/shop_shipper_uid-of-shipper/a/0.log").is_file());

        host.api.delete_gracefully(&path("shipper"), 1);
        let counts = || [var_log.join("pods"), var_log.join("containers"), pods.clone()].map(|it| entries(&it));
        testing::eventually(TIMEOUT, async || (counts() == [1; 3]).then_some(()).ok_or(format!("{:?}", counts())))
            .await;
        assert!(pods.join("uid-of-old/volumes/kubernetes.io~empty-dir/scratch").is_dir());
        host.stop().await;
        node_agent::clean_up(&host.config()).await.unwrap();
        assert_eq!(counts(), [0; 3]);
        host.ended = true;
    });
}

#[test]
fn an_empty_dir_that_is_deleted_on_the_node_comes_back_for_the_next_start() {
    on_a_host(|| async {
        let host = Host::new();
        let mut container = demo(&["sleep", "2"]);
        container["volumeMounts"] = json!([{ "name": "scratch", "mountPath": "/scratch" }]);
        host.create("a", json!({ "containers": [container], "volumes": [{ "name": "scratch", "emptyDir": {} }] }));
        host.until("a", "running", has_phase("Running")).await;
        let scratch = host.config().dir.join("kubelet/pods/uid-of-a/volumes/kubernetes.io~empty-dir/scratch");
        fs::remove_dir(&scratch).unwrap();
        host.until("a", "running with its directory", |pod| is_ready(pod) && scratch.is_dir()).await;
        host.end().await;
    });
}

#[test]
fn propagation_gets_a_warning_from_a_private_mount_and_none_from_the_kubelet_directory() {
    on_a_host(|| async {
        let host = Host::new();
        let (private, none) = (host.dir.path().join("private"), None::<&str>);
        fs::create_dir(&private).unwrap();
        linux::mount_point::bind(&private, &private).unwrap();
        nix::mount::mount(none, &private, none, nix::mount::MsFlags::MS_PRIVATE, none).unwrap();
        let mut container = demo(&["serve"]);
        let mount =
            |name| json!({ "name": name, "mountPath": format!("/{name}"), "mountPropagation": "HostToContainer" });
        container["volumeMounts"] = json!([mount("pods"), mount("private")]);
        let volumes = json!([
            { "name": "pods", "hostPath": { "path": "/var/lib/kubelet/pods" } },
            { "name": "private", "hostPath": { "path": private } },
        ]);
        host.create("a", json!({ "containers": [container], "volumes": volumes }));
        let fix = format!("mount --make-rshared {}", private.display());
        let said = |part: &str| host.api.events("a", "message").iter().any(|text| text.contains(part));
        host.until("a", "ready and warned", |pod| is_ready(pod) && said(&fix)).await;
        assert!(!said("volume \"pods\""));
        linux::mount_point::detach(&private).unwrap();
        host.end().await;
    });
}

fn entries(directory: &std::path::Path) -> usize {
    fs::read_dir(directory).map_or(0, Iterator::count)
}
