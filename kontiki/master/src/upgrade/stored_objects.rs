//! Finds the stored objects that this binary would not serve, so that an upgrade to it stops instead.

use anyhow::{Result, ensure};
use api::{
    groups::{
        apps::v1::{daemon_set, deployment, stateful_set},
        batch::v1::cron_job,
        core::v1::replication_controller,
    },
    kind::Kind,
};
use apimachinery::{
    facts::class::shares_address_unmarked,
    stored,
    view::{View as _, networking::v1::IngressClass},
};
use controllers::load_balancer::is_withheld;
use k8s_openapi::api::core::v1::Service;
use kontiki_pki::records;
use kube::ResourceExt as _;
use store::{View, mvccpb::KeyValue};

/// Each kind of workload, with the prefix of its rows and the path of its template.
static WORKLOADS: [(&Kind, &str, &str); 5] = [
    (&deployment::KIND, "/registry/apps/deployments/", "spec.template"),
    (&stateful_set::KIND, "/registry/apps/statefulsets/", "spec.template"),
    (&daemon_set::KIND, "/registry/apps/daemonsets/", "spec.template"),
    (&cron_job::KIND, "/registry/batch/cronjobs/", "spec.jobTemplate"),
    (&replication_controller::KIND, "/registry/replicationcontrollers/", "spec.template"),
];

/// Fails with the names of such objects, and what to do about each.
pub(super) fn check(view: &View) -> Result<()> {
    let rows = |prefix: &str| records::rows(view, prefix);
    let mut findings = Vec::new();
    for (kind, prefix, template) in WORKLOADS {
        for row in rows(prefix)? {
            findings.extend(refusal(kind, template, &row)?);
        }
    }
    findings.extend(rows("/registry/services/")?.iter().filter_map(internal_service));
    findings.extend(rows("/registry/networking.k8s.io/ingressclasses/")?.iter().filter_map(unmarked_class));

    for finding in &findings {
        tracing::error!(finding, "a stored object would stop working with this version");
    }
    ensure!(
        findings.is_empty(),
        "the new version would stop serving some objects ({}; the master's log lists all). Correct or delete them: {}",
        findings.len(),
        findings.join("; ")
    );
    Ok(())
}

/// Its present address cannot decide: a single master's controllers have already taken that in the test run.
fn internal_service(row: &KeyValue) -> Option<String> {
    let service = client::decode::decode::<Service>(&stored::text(&row.value).ok()?).ok().filter(is_withheld)?;
    Some(format!("the internal Service {}/{} needs loadBalancerSourceRanges", service.namespace()?, service.name_any()))
}

fn unmarked_class(row: &KeyValue) -> Option<String> {
    let json = apimachinery::codec::json::to_value(&stored::text(&row.value).ok()?).ok()?;
    let class = IngressClass::of(&json);
    let name = class.metadata().name();
    shares_address_unmarked(name, class.spec().controller(), |key| class.metadata().annotations().get(key))
        .then(|| format!("IngressClass {name} needs the annotation kontiki.io/shared-address=true, or its own address"))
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
    Ok(of_template.first().map(|error| format!("{name} has an invalid {}", error.field.escape_debug())))
}

#[cfg(test)]
mod tests {
    use client::load_balancer::CONDITION;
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
        refusal(kind, path, &row(&object)).unwrap()
    }

    fn row(object: &Value) -> KeyValue {
        KeyValue { value: format!("J{object}").into(), ..KeyValue::default() }
    }

    #[test]
    fn what_would_lose_its_traffic_stops_an_upgrade() {
        let service = |condition: &str, ranges: &[&str]| {
            let annotations = json!({"service.beta.kubernetes.io/azure-load-balancer-internal": "true"});
            let condition = json!({"type": condition, "status": "False", "lastTransitionTime": "2026-01-01T00:00:00Z"});
            internal_service(&row(&json!({"metadata": {"name": "db", "namespace": "shop", "annotations": annotations},
                "spec": {"loadBalancerSourceRanges": ranges}, "status": {"conditions": [condition]}})))
        };
        assert!(service(CONDITION, &[]).unwrap().contains("shop/db"));
        assert_eq!([service("OfAnotherLoadBalancer", &[]), service(CONDITION, &["10.0.0.0/8"])], [None, None]);

        let class = |is_marked: &str| {
            let metadata = json!({"name": "internal", "annotations": {"kontiki.io/shared-address": is_marked}});
            unmarked_class(&row(
                &json!({"metadata": metadata, "spec": {"controller": "kontiki.io/ingress-controller"}}),
            ))
        };
        assert!(class("").unwrap().contains("IngressClass internal"));
        assert_eq!(class("true"), None);
    }

    #[test]
    fn only_an_invalid_template_stops_an_upgrade() {
        for (kind, ..) in WORKLOADS {
            assert_eq!(refusal_of(kind.plural, "web", &json!({})), None);
            assert_eq!(refusal_of(kind.plural, "No_Name", &json!({})), None, "its pods are not refused");

            let refused = refusal_of(kind.plural, "web", &json!({"runtimeClassName": ""})).unwrap();
            assert!(refused.starts_with(&format!("{} shop/web has an invalid spec.", kind.kind)), "{refused}");
            assert!(refused.ends_with("template.spec.runtimeClassName"), "{refused}");
        }
    }
}
