//! The Job that runs Helm. By default its pod meets the Pod Security level `restricted`.

use apimachinery::view::View as _;
use apimachinery::view::batch::v1::Job;
use apimachinery::view::core::v1::Volume;
use client::control_plane;
use serde_json::{Value, json};

use super::parts::{Parts, file_key};
use super::retries;
use super::run::{INPUTS, Operation, Run};

const SCRIPT: &str = include_str!("run.sh");
const USER: u32 = 1000;
/// A run that is replaced gets a little more than Helm's default timeout to finish.
const GRACE_SECONDS: u32 = 330;
/// What keeps pods from a node until a chart with `bootstrap` has been installed.
const BOOTSTRAP_TAINTS: [&str; 5] = [
    "CriticalAddonsOnly",
    "node-role.kubernetes.io/control-plane",
    "node.cloudprovider.kubernetes.io/uninitialized",
    "node.kubernetes.io/network-unavailable",
    "node.kubernetes.io/not-ready",
];

/// Keeps the node from expanding `$(NAME)`.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

/// The volumes by name, which is also their directory below [`INPUTS`].
fn inputs(parts: &Parts<'_>, run: &Run) -> Vec<(&'static str, Value)> {
    if run.operation == Operation::Delete {
        return Vec::new();
    }
    let (_, secret) = parts.secret();
    let (auth, registry) = (&run.spec.auth_secret.name, &run.spec.docker_registry_secret.name);
    let ca = &run.spec.repo_ca_config_map.name;
    let files: Vec<Value> =
        run.files.iter().map(|(name, _)| json!({"key": file_key(run, name), "path": name})).collect();
    let config = json!([{"key": ".dockerconfigjson", "path": "config.json"}]);
    let all = [
        ("chart", files.is_empty(), json!({"secret": {"secretName": &*secret.name, "items": files}})),
        ("auth", auth.is_empty(), json!({"secret": {"secretName": auth}})),
        ("registry", registry.is_empty(), json!({"secret": {"secretName": registry, "items": config}})),
        ("ca", ca.is_empty(), json!({"configMap": {"name": ca}})),
    ];
    all.into_iter().filter(|(_, is_unused, _)| !*is_unused).map(|(name, _, volume)| (name, volume)).collect()
}

pub(super) fn manifest(parts: &Parts<'_>, run: &Run, retry: u32) -> Value {
    // Helm keeps a repository's password in its home directory.
    let mut volumes = vec![json!({"name": "home", "emptyDir": {"medium": "Memory"}})];
    let mut mounts = vec![json!({"name": "home", "mountPath": "/tmp"})];
    for (name, mut volume) in inputs(parts, run) {
        Volume::edit(&mut volume).name().set_json(name);
        volumes.push(volume);
        mounts.push(json!({"name": name, "mountPath": format!("{INPUTS}/{name}"), "readOnly": true}));
    }
    let api = parts.api_variables(retry).filter(|_| run.spec.bootstrap);
    let variables = run.variables.iter().chain(api.iter().flatten()).map(|(name, value)| (*name, value.as_str()));
    let variables = variables.chain([("HOME", "/tmp"), ("INPUTS", INPUTS)]);
    let env: Vec<Value> = variables.map(|(name, value)| json!({"name": name, "value": literal(value)})).collect();
    let arguments: Vec<String> = run.arguments.iter().map(String::as_str).map(literal).collect();
    let security = run.spec.security_context.clone().unwrap_or_else(
        || json!({"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}}),
    );
    let container = json!({
        "name": "helm", "image": parts.image(run), "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", literal(SCRIPT), "helm"], "args": arguments, "env": env, "volumeMounts": mounts,
        "securityContext": security, "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    let security = run.spec.pod_security_context.clone().unwrap_or_else(
        || json!({"runAsNonRoot": true, "runAsUser": USER, "seccompProfile": {"type": "RuntimeDefault"}}),
    );
    let on_masters = parts.stays_on_masters();
    let reserved: &[&str] = if on_masters { &control_plane::TAINTS } else { &[] };
    let taints: &[&str] = if run.spec.bootstrap { &BOOTSTRAP_TAINTS } else { reserved };
    let affinity = on_masters.then(|| {
        let terms = json!([{"matchExpressions": [{"key": control_plane::LABEL, "operator": "Exists"}]}]);
        json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}})
    });
    let tolerations: Vec<Value> = taints.iter().map(|key| json!({"key": key, "operator": "Exists"})).collect();
    let (_, account) = parts.account();
    let pod = json!({
        "hostNetwork": run.spec.bootstrap,
        "restartPolicy": "Never", "terminationGracePeriodSeconds": GRACE_SECONDS, "enableServiceLinks": false,
        "serviceAccountName": &*account.name, "automountServiceAccountToken": true, "securityContext": security,
        "affinity": affinity, "tolerations": tolerations, "containers": [container], "volumes": volumes,
    });
    let spec = json!({
        "backoffLimit": 0, "podReplacementPolicy": "Failed",
        "template": {"metadata": {"labels": parts.labels()}, "spec": pod},
    });
    let mut job = parts.object(&parts.job_place(run.operation), "Job", run, json!({"spec": spec}));
    Job::edit(&mut job).metadata().annotations().insert(retries::ANNOTATION, retry.to_string());
    job
}
