//! Draws the spec of a workload.

use serde_json::{Value, json};

use super::dice::{Dice, HOLD};
use crate::histories::history::Family;

/// The key of the taints that histories set.
pub(super) const TAINT: &str = "example.com/taint";
/// The exit code that a Job's failure policy names.
pub(super) const SPECIAL_EXIT_CODE: u8 = 42;

pub(super) fn containers(image: &str) -> Value {
    json!([{ "name": "c", "image": image }])
}

/// The yearly schedule of a CronJob. Its next run is due as soon as the minute is raised.
pub(super) fn schedule(minute: usize) -> String {
    format!("{minute} 0 1 1 *")
}

pub(super) fn spec(dice: &mut Dice, family: Family) -> Value {
    let mut spec = match family {
        Family::Job => return job(dice),
        Family::CronJob => return cron_job(dice),
        Family::ReplicationController => json!({ "selector": { "app": "web" } }),
        _ => json!({ "selector": { "matchLabels": { "app": "web" } } }),
    };
    spec["template"] = pod_template(dice);
    if family != Family::DaemonSet {
        spec["replicas"] = dice.between(1, 4).into();
    }
    dice.sprinkle(&mut spec, 10, &json!({ "minReadySeconds": [5] }));
    if matches!(family, Family::Deployment | Family::StatefulSet | Family::DaemonSet) {
        dice.sprinkle(&mut spec, 25, &json!({ "revisionHistoryLimit": [0, 1] }));
    }

    let rolling = |limits: Value| json!({ "rollingUpdate": limits });
    let strategies = match family {
        Family::Deployment => json!({ "strategy": [
            { "type": "Recreate" },
            rolling(json!({ "maxSurge": 0, "maxUnavailable": 1 })),
            rolling(json!({ "maxSurge": 1, "maxUnavailable": 0 })),
            rolling(json!({ "maxSurge": "100%", "maxUnavailable": "50%" })),
        ] }),
        Family::DaemonSet => json!({ "updateStrategy": [
            { "type": "OnDelete" },
            rolling(json!({ "maxUnavailable": 2 })),
            rolling(json!({ "maxSurge": "100%", "maxUnavailable": 0 })),
        ] }),
        Family::StatefulSet => {
            add_stateful_fields(dice, &mut spec);
            json!({ "updateStrategy": [{ "type": "OnDelete" }, rolling(json!({ "partition": 1 })), rolling(json!({ "partition": 2 }))] })
        }
        _ => Value::Null,
    };
    dice.sprinkle(&mut spec, 50, &strategies);
    spec
}

fn add_stateful_fields(dice: &mut Dice, spec: &mut Value) {
    dice.sprinkle(spec, 50, &json!({ "podManagementPolicy": ["Parallel"] }));
    dice.sprinkle(spec, 15, &json!({ "ordinals": [{ "start": 1 }], "serviceName": ["web"] }));
    if dice.chance(30) {
        return;
    }

    let mut metadata = template_metadata(dice);
    metadata["name"] = "data".into();
    let claim = json!({ "storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    spec["volumeClaimTemplates"] = json!([{ "metadata": metadata, "spec": claim }]);
    if dice.chance(50) {
        spec["persistentVolumeClaimRetentionPolicy"] = retention_policy(dice);
    }
}

pub(super) fn retention_policy(dice: &mut Dice) -> Value {
    json!({ "whenDeleted": dice.pick(&["Retain", "Delete"]), "whenScaled": dice.pick(&["Retain", "Delete"]) })
}

fn job(dice: &mut Dice) -> Value {
    let mut spec = json!({ "template": pod_template(dice), "parallelism": dice.between(1, 3) });
    spec["template"]["spec"]["restartPolicy"] = "Never".into();
    dice.sprinkle(&mut spec, 60, &json!({ "backoffLimit": [0, 1, 2], "completions": [1, 2, 3] }));
    dice.sprinkle(
        &mut spec,
        12,
        &json!({ "suspend": [true], "ttlSecondsAfterFinished": [0, 3600], "podReplacementPolicy": ["Failed"] }),
    );

    let mut actions = vec!["FailJob", "Ignore", "Count"];
    if dice.chance(45) {
        spec["completionMode"] = "Indexed".into();
        spec["completions"] = dice.between(2, 4).into();
        dice.sprinkle(&mut spec, 20, &json!({ "successPolicy": [{ "rules": [{ "succeededCount": 1 }] }, { "rules": [{ "succeededIndexes": "0" }] }] }));
        if dice.chance(45) {
            spec["backoffLimitPerIndex"] = dice.between(0, 1).into();
            dice.sprinkle(&mut spec, 40, &json!({ "maxFailedIndexes": [0, 1] }));
            actions.push("FailIndex");
        }
    }

    if dice.chance(30) {
        let on_exit = json!({ "action": dice.pick(&actions), "onExitCodes": { "operator": "In", "values": [SPECIAL_EXIT_CODE] } });
        let on_disruption =
            json!({ "action": "Ignore", "onPodConditions": [{ "type": "DisruptionTarget", "status": "True" }] });
        spec["podFailurePolicy"] = json!({ "rules": [on_exit, on_disruption] });
    }
    if dice.chance(12) {
        spec["manualSelector"] = true.into();
        spec["selector"] = json!({ "matchLabels": { "app": "web" } });
    }
    spec
}

fn cron_job(dice: &mut Dice) -> Value {
    let mut job = json!({ "template": pod_template(dice), "backoffLimit": 0 });
    job["template"]["spec"]["restartPolicy"] = "Never".into();

    let mut spec =
        json!({ "schedule": schedule(0), "jobTemplate": { "metadata": template_metadata(dice), "spec": job } });
    dice.sprinkle(&mut spec, 50, &json!({ "concurrencyPolicy": ["Forbid", "Replace"] }));
    dice.sprinkle(&mut spec, 30, &json!({ "successfulJobsHistoryLimit": [0, 1], "failedJobsHistoryLimit": [0] }));
    dice.sprinkle(&mut spec, 10, &json!({ "timeZone": ["Asia/Tokyo"], "suspend": [true] }));
    spec
}

fn pod_template(dice: &mut Dice) -> Value {
    let mut metadata = template_metadata(dice);
    metadata["labels"]["app"] = "web".into();
    json!({ "metadata": metadata, "spec": { "containers": containers("v1") } })
}

/// Every field of an object's metadata, as if it had been pasted from another object.
fn template_metadata(dice: &mut Dice) -> Value {
    let fields = json!({
        "name": ["pasted"],
        "generateName": ["pasted-"],
        "namespace": ["elsewhere"],
        "selfLink": ["/pasted"],
        "uid": ["0c9f2d1e-58f5-4d0e-8d0b-0f1d2a3b4c5d"],
        "resourceVersion": ["4711"],
        "generation": [7],
        "creationTimestamp": ["2020-01-01T00:00:00Z"],
        "deletionTimestamp": ["2020-01-02T00:00:00Z"],
        "deletionGracePeriodSeconds": [9],
        "labels": [{ "tier": "front" }],
        "annotations": [{ "example.com/note": "pasted" }],
        "ownerReferences": [[{ "kind": "Namespace", "name": "{ns}" }]],
        "finalizers": [[HOLD]],
        "managedFields": [[{ "manager": "pasted", "operation": "Update", "apiVersion": "v1" }]],
    });

    let mut metadata = json!({});
    if dice.chance(30) {
        dice.sprinkle(&mut metadata, 20, &fields);
    }
    metadata
}
