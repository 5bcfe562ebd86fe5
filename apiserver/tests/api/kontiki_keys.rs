//! Warnings about annotations and labels in Kontiki's domains.

use serde_json::json;

use crate::harness::{CONFIG_MAPS, Fixture, config_map};

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_in_an_object_and_its_templates_are_stored_with_a_warning_once() {
    let api = Fixture::start().await;
    let claim = |annotations| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        json!({"metadata": {"name": "data", "annotations": annotations}, "spec": spec})
    };
    let mut scratch = claim(json!({"backup.kontiki.io/keep": "0"}));
    scratch["metadata"].as_object_mut().unwrap().remove("name");
    let template = json!({
        "metadata": {"labels": {"a": "b"}, "annotations": {"kontiki.io/fence": "true", "backup.kontiki.io/befor": "sync"}},
        "spec": {
            "containers": [{"name": "c", "image": "i"}],
            "volumes": [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": scratch}}],
        },
    });
    let set = json!({
        "metadata": {"name": "db", "annotations": {"kontiki.io/fence": "true"}, "labels": {"kontiki.io/prune": "false"}},
        "spec": {
            "selector": {"matchLabels": {"a": "b"}}, "template": template,
            "volumeClaimTemplates": [claim(json!({"backup.kontiki.io/every": "daily", "backup.kontiki.io/keep": "3"}))],
        },
    });
    let sets = "/apis/apps/v1/namespaces/default/statefulsets";

    let created = api.post(sets, &set).await;

    created.expect(201);
    let expected = [
        "metadata.labels[kontiki.io/prune] has no effect as a label",
        "spec.template.metadata.annotations[backup.kontiki.io/befor] is unknown and has no effect: did you mean backup.kontiki.io/before?",
        "spec.template.spec.volumes[0].ephemeral.volumeClaimTemplate.metadata.annotations[backup.kontiki.io/keep] has a bad value",
        "spec.volumeClaimTemplates[0].metadata.annotations[backup.kontiki.io/every] has a bad value: give off, or at least a minute",
    ];
    assert_eq!(created.warnings.len(), expected.len(), "{created:?}");
    assert!(created.warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part)), "{created:?}");
    let scaled = api.merge(&format!("{sets}/db"), &json!({"spec": {"replicas": 2}})).await;
    assert!(scaled.code.is_success() && scaled.warnings.is_empty(), "{scaled:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_keys_of_an_object_are_checked() {
    let api = Fixture::start().await;
    let mut map = config_map("many", "1");
    map["metadata"]["labels"] = (0..1000).map(|number| (format!("kontiki.io/{number}"), "x")).collect();
    let created = api.post(CONFIG_MAPS, &map).await;
    assert_eq!((created.code.as_u16(), created.warnings.len()), (201, api::annotations::CHECKED_MAX));
}
