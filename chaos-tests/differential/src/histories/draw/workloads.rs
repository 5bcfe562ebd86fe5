//! Draws one workload, what surrounds it, and what then happens to it and to its pods.

use serde_json::{Value, json};

use super::{
    dice::Dice,
    specs::{self, SPECIAL_EXIT_CODE, TAINT, containers},
};
use crate::histories::{
    guards::{POLICY_LABEL, WEBHOOK_LABEL},
    history::{Action, Family, Fate, NAMESPACE},
    kubelet::{self, FAILING_IMAGE, UNREADY_IMAGE},
    mirror::MISSING_NODE,
};

const OWN_NAMESPACE: &str = "Namespace/{ns}";

#[derive(Clone, Copy)]
enum Change {
    Scale,
    Template,
    Setting,
    Pod,
    Node,
    Refusal,
    Schedule,
}

struct Story<'a> {
    dice: &'a mut Dice,
    family: Family,
    target: String,
    /// The workload as it was created.
    object: Value,
    has_nodes: bool,
    has_budget: bool,
    /// Whether refusals come and go.
    has_refusals: bool,
    /// The action that lifts the current refusal.
    lift: Option<Action>,
    /// Pods have failed, so a Job would wait for more than its first back-off after a deletion.
    has_failures: bool,
    /// It has been suspended at some time.
    was_suspended: bool,
    /// The number of times that a CronJob was due.
    runs: usize,
}

pub(super) fn steps(dice: &mut Dice, family: Family) -> Vec<Vec<Action>> {
    let mut story = Story::new(dice, family);
    let mut steps = Vec::from_iter(Some(story.surroundings()).filter(|actions| !actions.is_empty()));
    steps.push(vec![Action::Create(story.object.clone())]);
    if family == Family::CronJob {
        steps.push(story.make_due());
    }

    for _ in 0..story.dice.between(1, 4) {
        steps.push(story.change());
    }
    steps.extend(story.ending().into_iter().map(|action| vec![action]));
    steps
}

impl<'a> Story<'a> {
    fn new(dice: &'a mut Dice, family: Family) -> Self {
        let longest =
            if matches!(family, Family::Deployment | Family::ReplicaSet | Family::DaemonSet) { 247 } else { 49 };
        let name = if dice.chance(5) { format!("web{{{}x}}", dice.pick(&[49, longest])) } else { "web".to_owned() };
        let mut spec = specs::spec(dice, family);
        if family == Family::Deployment {
            // A slow batch takes longer than the default, and not equally long on both sides.
            spec["progressDeadlineSeconds"] = 86_400.into();
        }
        let was_suspended = spec["suspend"] == true;

        // Several pods of a Job that are evicted at once would make it wait for minutes.
        let has_nodes = match family {
            Family::Job | Family::CronJob => false,
            Family::DaemonSet => dice.chance(50),
            _ => dice.chance(12),
        };
        Self {
            family,
            target: format!("{family:?}/{name}"),
            object: json!({ "kind": family, "metadata": { "name": name }, "spec": spec }),
            has_nodes,
            has_budget: family != Family::CronJob && dice.chance(15),
            has_refusals: !(family == Family::DaemonSet && has_nodes) && dice.chance(35),
            lift: None,
            has_failures: false,
            was_suspended,
            runs: 0,
            dice,
        }
    }

    fn is_job(&self) -> bool {
        matches!(self.family, Family::Job | Family::CronJob)
    }

    /// It is a free choice on which node a DaemonSet's rollout stalls, so that is drawn only where the nodes are alike.
    fn tells_nodes_apart(&self) -> bool {
        self.family == Family::DaemonSet && self.has_nodes
    }

    fn is_replicated(&self) -> bool {
        matches!(self.family, Family::Deployment | Family::ReplicaSet | Family::ReplicationController)
    }

    /// What exists before the workload.
    fn surroundings(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.has_nodes {
            actions.extend(["a", "b"].map(|suffix| Action::Create(kubelet::node(NAMESPACE, suffix))));
            // A DaemonSet would return to a node that it tolerates for a while, without end.
            let seconds =
                if self.family == Family::DaemonSet { None } else { self.dice.pick(&[None, Some(1), Some(3600)]) };
            let toleration =
                json!({ "key": TAINT, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds });
            self.dice.sprinkle(
                &mut self.object["spec"]["template"]["spec"],
                50,
                &json!({ "tolerations": [[toleration]] }),
            );
        } else if self.is_replicated() && !self.has_refusals && self.dice.chance(6) {
            let template = &mut self.object["spec"]["template"];
            template["spec"]["nodeName"] = format!("{NAMESPACE}{MISSING_NODE}").into();
            // Such pods are replaced about once a minute, so the number that a finalizer holds would depend on the time.
            template["metadata"]["finalizers"] = Value::Null;
        }

        if self.has_budget {
            let mut spec = json!({ "selector": { "matchLabels": { "app": "web" } } });
            spec[self.dice.pick(&["minAvailable", "maxUnavailable"])] =
                self.dice.pick(&[json!(0), json!(1), json!("50%")]);
            self.dice.sprinkle(&mut spec, 25, &json!({ "unhealthyPodEvictionPolicy": ["AlwaysAllow"] }));
            actions.push(Action::Create(
                json!({ "kind": "PodDisruptionBudget", "metadata": { "name": "web" }, "spec": spec }),
            ));
        }

        if self.has_refusals && self.dice.chance(50) {
            actions.push(self.refuse());
        } else if !self.has_refusals && self.dice.chance(15) {
            let special = match self.family {
                Family::Deployment => "label-replicasets",
                Family::StatefulSet => "label-claims",
                Family::DaemonSet => "label-revisions",
                Family::CronJob => "suspend-jobs",
                _ => "label-pods",
            };
            actions.push(label(WEBHOOK_LABEL, Some(self.dice.pick(&["label-pods", "inject-sidecar", special]))));
        }
        actions
    }

    fn change(&mut self) -> Vec<Action> {
        let [scale, template, setting, pod, schedule] = match self.family {
            Family::Deployment | Family::StatefulSet => [3, 4, 1, 3, 0],
            Family::DaemonSet => [0, 4, 0, 3, 0],
            Family::Job => [1, 0, 2, 8, 0],
            Family::CronJob => [0, 0, 1, 4, 4],
            _ => [4, 0, 0, 4, 0],
        };
        let change = self.dice.weighted(&[
            (Change::Scale, scale),
            (Change::Template, template),
            (Change::Setting, setting),
            (Change::Pod, pod),
            (Change::Schedule, schedule),
            (Change::Node, if self.has_nodes { 6 } else { 0 }),
            (Change::Refusal, if self.has_refusals { 4 } else { 0 }),
        ]);

        let action = match change {
            Change::Scale => self.scale(),
            Change::Template => {
                // A return to an earlier image is a rollback.
                let stalling = if self.tells_nodes_apart() { "v3" } else { UNREADY_IMAGE };
                let image = self.dice.pick(&["v1", "v2", "v2", "v3", stalling]);
                self.set_image(image)
            }
            Change::Setting => self.change_setting(),
            Change::Pod => self.befall_pod(),
            Change::Node => self.taint(),
            Change::Refusal => self.lift.take().unwrap_or_else(|| self.refuse()),
            Change::Schedule => return self.make_due(),
        };
        vec![action]
    }

    fn patch_spec(&self, spec: Value) -> Action {
        Action::patch(&self.target, Value::from_iter([("spec", spec)]))
    }

    fn set_image(&self, image: &str) -> Action {
        self.patch_spec(json!({ "template": { "spec": { "containers": containers(image) } } }))
    }

    fn scale(&mut self) -> Action {
        let size = self.dice.between(0, 4);
        self.patch_spec(match self.family {
            // With fewer pods than indexes, it is a free choice which ones go on.
            Family::Job if self.object["spec"]["completionMode"] == "Indexed" => {
                json!({ "parallelism": size.max(1), "completions": size.max(1) })
            }
            Family::Job => json!({ "parallelism": size }),
            _ => json!({ "replicas": size }),
        })
    }

    fn change_setting(&mut self) -> Action {
        let is_on = self.dice.chance(60);
        let settings = match self.family {
            Family::Deployment => vec![json!({ "paused": is_on }), json!({ "revisionHistoryLimit": 0 })],
            Family::StatefulSet => vec![
                json!({ "persistentVolumeClaimRetentionPolicy": specs::retention_policy(self.dice) }),
                json!({ "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "partition": 0 } } }),
                json!({ "ordinals": { "start": usize::from(is_on) } }),
            ],
            Family::Job => vec![
                json!({ "suspend": is_on }),
                json!({ "suspend": false }),
                // A short deadline that begins when the Job is resumed would race with its pods.
                json!({ "activeDeadlineSeconds": if self.was_suspended { 3600 } else { 1 } }),
                json!({ "ttlSecondsAfterFinished": 0 }),
            ],
            _ => vec![json!({ "suspend": is_on }), json!({ "successfulJobsHistoryLimit": 0 })],
        };
        let setting = self.dice.pick(&settings);
        self.was_suspended |= setting["suspend"] == true;
        self.patch_spec(setting)
    }

    fn befall_pod(&mut self) -> Action {
        let mut fates = if self.is_job() {
            vec![Fate::Exits(0), Fate::Exits(0), Fate::Exits(0), Fate::Exits(1), Fate::Exits(SPECIAL_EXIT_CODE)]
        } else {
            vec![Fate::Deleted, Fate::Exits(1), Fate::Unready, Fate::Relabelled]
        };
        if !self.is_job() || !self.has_failures {
            fates.push(Fate::Deleted);
            fates.extend(vec![Fate::Evicted; if self.has_budget { 5 } else { 1 }]);
        }

        let fate = self.dice.pick(&fates);
        self.has_failures |= fate != Fate::Exits(0);
        Action::Pod { nth: self.dice.between(0, 3), fate }
    }

    /// Pods prefer the first node, and the second one stays free for them.
    fn taint(&mut self) -> Action {
        let effect = self.dice.pick(&[None, Some("NoSchedule"), Some("NoExecute"), Some("NoExecute")]);
        let taints = effect.map(|effect| json!([{ "key": TAINT, "effect": effect }]));
        Action::patch("Node/{ns}-a", json!({ "spec": { "taints": taints } }))
    }

    fn make_due(&mut self) -> Vec<Action> {
        self.runs += 1;
        if self.runs > 1 {
            // After a new schedule, Kubernetes waits for its next time, unless something else changes too.
            let touch =
                Action::patch(&self.target, json!({ "metadata": { "labels": { "run": self.runs.to_string() } } }));
            return vec![self.patch_spec(json!({ "schedule": specs::schedule(self.runs) })), touch];
        }
        let status = json!({ "status": { "lastScheduleTime": "2025-06-01T00:00:00Z" } });
        vec![Action::patch(&format!("{}/status", self.target), status)]
    }

    /// A quota, the policy or the webhook begins to refuse something that this workload needs.
    fn refuse(&mut self) -> Action {
        let (counted, requests): (&[&str], &[&str]) = match self.family {
            Family::Deployment => (&["count/replicasets.apps"], &["CREATE.replicasets", "UPDATE.replicasets"]),
            Family::StatefulSet => (
                &["persistentvolumeclaims", "persistentvolumeclaims"],
                &[
                    "CREATE.persistentvolumeclaims",
                    "CREATE.persistentvolumeclaims.1",
                    "CREATE.pods.1",
                    "CREATE.controllerrevisions",
                ],
            ),
            Family::DaemonSet => (&[], &["CREATE.controllerrevisions"]),
            Family::Job => (&[], &["UPDATE.pods"]),
            Family::CronJob => (&["count/jobs.batch"], &["CREATE.jobs", "DELETE.jobs"]),
            _ => (&[], &[]),
        };

        if self.dice.chance(40) {
            // Pods are created in batches of 1, 2 and 4, and it is a free choice which of a batch gets the last unit.
            let is_indexed = self.object["spec"]["completionMode"] == "Indexed";
            let limit = if is_indexed || self.family == Family::DaemonSet { 0 } else { self.dice.pick(&[0, 1, 1, 3]) };
            let resource = self.dice.pick(&[counted, &["pods"]].concat());
            // The missing pods of a Parallel StatefulSet would race for the unit that a lost one frees.
            let is_raced = resource == "pods" && self.object["spec"]["podManagementPolicy"] == "Parallel";
            let limit = if is_raced { 0 } else { limit };
            let spec = json!({ "hard": { resource: limit.to_string() } });
            self.lift = Some(Action::Delete { target: "ResourceQuota/limit".to_owned(), cascade: None });
            return Action::Create(json!({ "kind": "ResourceQuota", "metadata": { "name": "limit" }, "spec": spec }));
        }

        let guard = self.dice.pick(&[POLICY_LABEL, WEBHOOK_LABEL]);
        self.lift = Some(label(guard, None));
        label(guard, Some(self.dice.pick(&[requests, &["CREATE.pods", "DELETE.pods"]].concat())))
    }

    /// The last steps, after which other changes would have no determined result.
    fn ending(&mut self) -> Vec<Action> {
        let is_plain = !self.has_refusals && self.object["spec"]["template"]["spec"]["nodeName"].is_null();
        match self.dice.between(0, 99) {
            0..25 => {
                let deletion = self.dice.deletion(&self.target);
                let orphans = matches!(&deletion, Action::Delete { cascade: Some(cascade), .. } if cascade == "Orphan");
                let successor =
                    (orphans && is_plain && self.dice.chance(60)).then(|| Action::Create(self.object.clone()));
                [deletion].into_iter().chain(successor).collect()
            }
            25..28 if is_plain => vec![Action::Delete { target: OWN_NAMESPACE.to_owned(), cascade: None }],
            28..38 if is_plain && self.has_nodes => {
                vec![Action::Delete { target: "Node/{ns}-a".to_owned(), cascade: None }]
            }
            // Kubernetes repeats these without end.
            38..41 if is_plain && self.is_replicated() => {
                let scale_up = self.patch_spec(json!({ "replicas": 5 }));
                let rule = if self.family == Family::Deployment { "change-replicasets" } else { "unselect-pods" };
                let cause = self.dice.pick(&[None, Some(rule)]).map(|rule| label(WEBHOOK_LABEL, Some(rule)));
                let image = if cause.is_some() { "v4" } else { FAILING_IMAGE };
                cause.into_iter().chain([self.set_image(image), scale_up]).collect()
            }
            _ => Vec::from_iter(self.lift.take().filter(|_| self.dice.chance(40))),
        }
    }
}

fn label(key: &str, value: Option<&str>) -> Action {
    Action::patch(OWN_NAMESPACE, json!({ "metadata": { "labels": { key: value } } }))
}
