//! Graceful node shutdown, and how a restart of the agent differs from it.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Host, TIMEOUT, demo, has_phase, is_ready, on_a_host};

fn holder(host: &Host) -> Value {
    let lease = host.api.get("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1");
    lease.unwrap_or_default()["spec"]["holderIdentity"].clone()
}

#[test]
fn a_restart_is_announced_until_the_next_renewal() {
    on_a_host(|| async {
        let mut host = Host::new();
        host.create("web", json!({ "containers": [demo(&["serve"])] }));
        host.until("web", "ready", is_ready).await;
        host.stop().await;
        assert_eq!(holder(&host), "n1:restarting");
        host.start();
        testing::eventually(TIMEOUT, async || (holder(&host) == "n1").then_some(()).ok_or("no renewal")).await;
        host.end().await;
    });
}

#[test]
fn pods_get_their_hooks_and_signals_at_shutdown_and_follow_their_restart_policy_afterwards() {
    on_a_host(|| async {
        let mut host = Host::new();
        let notes = host.dir.path().join("notes");
        std::fs::create_dir(&notes).unwrap();
        let pod = |name: &str, args: &[&str], mut spec: Value| {
            let mut container = demo(args);
            let hook = json!({ "exec": { "command": ["/demo", "write", format!("/notes/{name}"), "stopping"] } });
            container["lifecycle"] = json!({ "preStop": hook });
            container["securityContext"] = json!({ "runAsUser": 0 });
            container["volumeMounts"] = json!([{ "name": "notes", "mountPath": "/notes" }]);
            spec["containers"] = json!([container]);
            spec["volumes"] = json!([{ "name": "notes", "hostPath": { "path": notes } }]);
            host.create(name, spec);
        };
        let mut sidecar = demo(&["serve"]);
        (sidecar["name"], sidecar["restartPolicy"]) = (json!("sidecar"), json!("Always"));
        pod("web", &["serve"], json!({}));
        pod("job", &["serve"], json!({ "restartPolicy": "Never" }));
        pod("stubborn", &["ignore-term"], json!({ "terminationGracePeriodSeconds": 1, "initContainers": [sidecar] }));
        pod("critical", &["serve"], json!({ "priority": 2_000_000_000 }));
        let names = ["web", "job", "stubborn", "critical"];
        for name in names {
            host.until(name, "ready", is_ready).await;
        }

        host.machine_shutdown.cancel();
        host.stop().await;
        assert_eq!(holder(&host), "n1", "a shutdown is no restart");
        assert!(!is_ready(&host.api.get("/api/v1/nodes/n1").unwrap()));
        assert!(names.iter().all(|name| !is_ready(&host.pod(name))));
        let [_, _, stubborn, critical] = names.map(|name| notes.join(name).metadata().unwrap().modified().unwrap());
        assert!(critical >= stubborn + Duration::from_secs(1), "a critical pod waits for the others");

        host.start();
        let last_exit =
            |pod: &Value| pod["status"]["containerStatuses"][0]["lastState"]["terminated"]["exitCode"].clone();
        for (name, code) in [("web", 0), ("stubborn", 137), ("critical", 0)] {
            let pod = host.until(name, "restarted", |pod| is_ready(pod) && !last_exit(pod).is_null()).await;
            assert_eq!(last_exit(&pod), code, "{name}");
        }
        host.until("job", "Failed, though it exited with 0", has_phase("Failed")).await;
        host.end().await;
    });
}
