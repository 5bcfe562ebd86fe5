//! Small objects that multiply to gigabytes get an Event, and the agent goes on.

use serde_json::{Value, json};

use super::{Host, TIMEOUT, demo, has_phase, on_a_host};

fn many(count: usize, item: impl Fn(usize) -> Value) -> Vec<Value> {
    (0..count).map(item).collect()
}

fn mounting(mut volumes: Vec<Value>) -> Value {
    let mut container = demo(&["serve"]);
    container["volumeMounts"] =
        many(volumes.len(), |n| json!({ "name": format!("v{n}"), "mountPath": format!("/v{n}") })).into();
    volumes.iter_mut().enumerate().for_each(|(n, volume)| volume["name"] = format!("v{n}").into());
    json!({ "containers": [container], "volumes": volumes })
}

async fn told(host: &Host, name: &str, words: &str) {
    testing::eventually(TIMEOUT, async || {
        let messages = host.api.events(name, "message").join("\n");
        if messages.contains(words) { Ok(()) } else { Err(format!("{name}: {messages}")) }
    })
    .await;
}

#[test]
fn a_pod_that_multiplies_its_values_is_told_the_limit() {
    on_a_host(|| async {
        let host = Host::new();
        let large = json!({ "metadata": { "name": "large" }, "data": { "k": "x".repeat(1_000_000) } });
        host.api.create("/api/v1/namespaces/shop/configmaps", large);
        let copies = |count| {
            let items = many(count, |n| json!({ "key": "k", "path": n.to_string() }));
            json!({ "configMap": { "name": "large", "items": items } })
        };
        let mut doubling = demo(&["serve"]);
        doubling["env"] = many(64, |_| json!({ "name": "A", "value": "$(A)$(A)" })).into();
        for (name, spec, words) in [
            ("variables", json!({ "containers": [doubling] }), "exceed 4096 KiB"),
            ("items", mounting(vec![copies(1000)]), "its files exceed 16 MiB"),
            (
                "sources",
                mounting(vec![json!({ "projected": { "sources": vec![copies(9); 1000] } })]),
                "its files exceed 16 MiB",
            ),
            ("volumes", mounting(vec![copies(12); 700]), "volumes exceed 32 MiB"),
        ] {
            host.create(name, spec);
            told(&host, name, words).await;
            host.api.remove(&super::path(name));
        }
        host.create("modest", mounting(vec![copies(1); 5]));
        host.until("modest", "Running", has_phase("Running")).await;
        told(&host, "modest", "knows no cluster IP of the Service kube-system/kube-dns").await;

        let ports = many(100, |n| json!({ "name": format!("p{n}"), "port": n + 1 }));
        let addresses = many(1000, |n| format!("198.18.{}.{}", n / 256, n % 256).into());
        let spec = json!({ "clusterIP": "10.96.0.7", "ports": ports, "externalIPs": addresses });
        host.api.create("/api/v1/namespaces/shop/services", json!({ "metadata": { "name": "wide" }, "spec": spec }));
        told(&host, "wide", "only at its cluster IP and node ports").await;
        host.end().await;
    });
}
