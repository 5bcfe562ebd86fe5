//! Finds the stored workloads whose pod template this binary's validation refuses. After an upgrade to it, they would get no new pods.

use anyhow::{Result, ensure};
use api::{
    apps::v1::{daemon_set, deployment, stateful_set},
    batch::v1::cron_job,
    core::v1::replication_controller,
    kind::Kind,
    stored,
};
use store::{View, mvccpb::KeyValue};

/// Each kind of workload, with the prefix of its rows and the path of its template.
static WORKLOADS: [(&Kind, &str, &str); 5] = [
    (&deployment::KIND, "/registry/apps/deployments/", "spec.template"),
    (&stateful_set::KIND, "/registry/apps/statefulsets/", "spec.template"),
    (&daemon_set::KIND, "/registry/apps/daemonsets/", "spec.template"),
    (&cron_job::KIND, "/registry/batch/cronjobs/", "spec.jobTemplate"),
    (&replication_controller::KIND, "/registry/replicationcontrollers/", "spec.template"),
];

/// Fails with the names of such workloads, and logs what is wrong with each.
pub(super) fn check(view: &View) -> Result<()> {
    let mut refused = Vec::new();
    for (kind, prefix, template) in WORKLOADS {
        for row in view.prefix(prefix.as_bytes(), b"", usize::MAX, 0)?.kvs {
            refused.extend(refusal(kind, template, &row)?);
        }
    }

    ensure!(
        refused.is_empty(),
        "the new version would give no pods to workloads with an invalid template. Correct or delete these {}; the master's \
         log has all errors: {}",
        refused.len(),
        refused.join(", ")
    );
    Ok(())
}

/// The workload's name with the first invalid field of its template, if there is one.
fn refusal(kind: &Kind, template: &str, row: &KeyValue) -> Result<Option<String>> {
    let mut object = stored::object(&stored::text(&row.value)?, 0, kind.ty)?;
    kind.default(&mut object);
    let name = format!("{} {}/{}", kind.kind, object.namespace(), object.name());

    let errors = kind.validate(&object);
    let of_template: Vec<_> = errors.iter().filter(|error| error.field.starts_with(template)).collect();
    for error in &of_template {
        tracing::error!(workload = name, error = error.to_string(), "this version refuses a stored pod template");
    }
    Ok(of_template.first().map(|error| format!("{name} ({})", error.field.escape_debug())))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn refusal_of(plural: &str, name: &str, pod_fields: &Value) -> Option<String> {
        let (kind, prefix, path) = WORKLOADS.iter().find(|(kind, ..)| kind.plural == plural).unwrap();
        assert_eq!(*prefix, format!("/registry/{}/{plural}/", kind.group).replace("//", "/"));

        let mut pod = pod_fields.clone();
        pod["containers"] = json!([{"name": "web", "image": "web:1"}]);
        pod["restartPolicy"] = if plural == "cronjobs" { "Never" } else { "Always" }.into();
        let labels = json!({"app": "web"});
        let template = json!({"metadata": {"labels": labels}, "spec": pod});
        let spec = match plural {
            "cronjobs" => json!({"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}),
            "replicationcontrollers" => json!({"template": template}),
            _ => json!({"selector": {"matchLabels": labels}, "template": template}),
        };
        let metadata = json!({"name": name, "namespace": "shop"});
        let object = json!({"apiVersion": kind.api_version(), "kind": kind.kind, "metadata": metadata, "spec": spec});
        let row = KeyValue { value: format!("J{object}").into(), ..KeyValue::default() };
        refusal(kind, path, &row).unwrap()
    }

    #[test]
    fn only_an_invalid_template_stops_an_upgrade() {
        for (kind, ..) in WORKLOADS {
            assert_eq!(refusal_of(kind.plural, "web", &json!({})), None);
            assert_eq!(refusal_of(kind.plural, "No_Name", &json!({})), None, "its pods are not refused");

            let refused = refusal_of(kind.plural, "web", &json!({"runtimeClassName": ""})).unwrap();
            assert!(refused.starts_with(&format!("{} shop/web (spec.", kind.kind)), "{refused}");
            assert!(refused.ends_with("template.spec.runtimeClassName)"), "{refused}");
        }
    }
}
