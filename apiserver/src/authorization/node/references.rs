//! The API objects that a pod or a PersistentVolume refers to.

use serde_json::Value;

/// The annotation of a pod that stands for one which an agent runs from a file.
pub(crate) const MIRROR: &str = "kubernetes.io/config.mirror";
/// The volume types, in pods and PersistentVolumes, that have a `secretRef`.
const WITH_SECRET_REF: [&str; 7] = ["cephfs", "cinder", "flexVolume", "iscsi", "rbd", "scaleIO", "storageos"];
/// The Secrets of a CSI volume that its node needs; the others are for the driver's controller.
const CSI_NODE_SECRETS: [&str; 3] = ["nodePublishSecretRef", "nodeStageSecretRef", "nodeExpandSecretRef"];

/// The elements of a list; none if it is absent.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The sources of all projected volumes of a pod.
pub(crate) fn projections(pod: &Value) -> impl Iterator<Item = &Value> {
    items(&pod["spec"]["volumes"]).flat_map(|volume| items(&volume["projected"]["sources"]))
}

pub(crate) fn is_mirror(pod: &Value) -> bool {
    !pod["metadata"]["annotations"][MIRROR].is_null()
}

/// The names of the objects of a resource, in the pod's namespace, that the pod refers to.
pub(crate) fn of_pod(pod: &Value, resource: &str) -> Vec<String> {
    let (spec, status) = (&pod["spec"], &pod["status"]);
    let volumes = || items(&spec["volumes"]);
    let mut names: Vec<&Value> = Vec::new();
    match resource {
        "serviceaccounts" => names.push(&spec["serviceAccountName"]),
        "configmaps" => {
            names.extend(volumes().map(|volume| &volume["configMap"]["name"]));
            names.extend(projections(pod).map(|source| &source["configMap"]["name"]));
            names.extend(in_environment(spec, "configMapRef", "configMapKeyRef"));
        }
        "secrets" => {
            for volume in volumes() {
                names.extend(["secret", "azureFile"].map(|kind| &volume[kind]["secretName"]));
                names.extend(WITH_SECRET_REF.map(|kind| &volume[kind]["secretRef"]["name"]));
                names.push(&volume["csi"]["nodePublishSecretRef"]["name"]);
            }
            names.extend(projections(pod).map(|source| &source["secret"]["name"]));
            names.extend(in_environment(spec, "secretRef", "secretKeyRef"));
            names.extend(items(&spec["imagePullSecrets"]).map(|secret| &secret["name"]));
        }
        "persistentvolumeclaims" => return volumes().filter_map(|volume| claim_of(pod, volume)).collect(),
        "resourceclaims" => {
            let claims = items(&spec["resourceClaims"]).chain(items(&status["resourceClaimStatuses"]));
            names.extend(claims.chain([&status["extendedResourceClaimStatus"]]).map(|it| &it["resourceClaimName"]));
        }
        _ => {}
    }
    names.into_iter().filter_map(Value::as_str).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn in_environment<'a>(spec: &'a Value, whole: &str, key: &str) -> Vec<&'a Value> {
    let mut names = Vec::new();
    for container in
        ["containers", "initContainers", "ephemeralContainers"].into_iter().flat_map(|list| items(&spec[list]))
    {
        names.extend(items(&container["envFrom"]).map(|source| &source[whole]["name"]));
        names.extend(items(&container["env"]).map(|variable| &variable["valueFrom"][key]["name"]));
    }
    names
}

/// The PersistentVolumeClaim behind a volume of the pod. That of an ephemeral volume is named after both.
pub(crate) fn claim_of(pod: &Value, volume: &Value) -> Option<String> {
    if volume["ephemeral"].is_object() {
        return Some(format!("{}-{}", pod["metadata"]["name"].as_str()?, volume["name"].as_str()?));
    }
    volume["persistentVolumeClaim"]["claimName"].as_str().map(str::to_owned)
}

/// Namespace and name of the Secrets that a node needs to mount a PersistentVolume. The claim's namespace is the default.
pub(crate) fn secrets_of_volume(volume: &Value) -> Vec<(&str, &str)> {
    let spec = &volume["spec"];
    let references = WITH_SECRET_REF.map(|kind| &spec[kind]["secretRef"]).into_iter();
    let references = references.chain(CSI_NODE_SECRETS.map(|field| &spec["csi"][field]));
    let azure = (&spec["azureFile"]["secretNamespace"], &spec["azureFile"]["secretName"]);
    let secrets = references.map(|secret| (&secret["namespace"], &secret["name"])).chain([azure]);
    let secrets = secrets.filter_map(|(namespace, name)| {
        let namespace = namespace.as_str().filter(|it| !it.is_empty()).or(spec["claimRef"]["namespace"].as_str())?;
        Some((namespace, name.as_str()?))
    });
    secrets.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_refers_to_what_it_mounts_reads_and_pulls_with() {
        let spec = json!({
            "volumes": [
                {"secret": {"secretName": "mounted"}},
                {"rbd": {"secretRef": {"name": "ceph"}}},
                {"projected": {"sources": [{"configMap": {"name": "root-ca"}}]}},
                {"persistentVolumeClaim": {"claimName": "data"}},
                {"name": "scratch", "ephemeral": {}},
            ],
            "containers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "key"}}}], "envFrom": [{"configMapRef": {"name": "all"}}]}],
            "imagePullSecrets": [{"name": "pull"}, {"name": ""}],
            "resourceClaims": [{"resourceClaimName": "gpu"}],
        });
        let status = json!({"resourceClaimStatuses": [{"resourceClaimName": "generated"}]});
        let pod = json!({"metadata": {"name": "p"}, "spec": spec, "status": status});
        assert_eq!(of_pod(&pod, "secrets"), ["mounted", "ceph", "key", "pull"]);
        assert_eq!(of_pod(&pod, "configmaps"), ["root-ca", "all"]);
        assert_eq!(of_pod(&pod, "persistentvolumeclaims"), ["data", "p-scratch"]);
        assert_eq!(of_pod(&pod, "resourceclaims"), ["gpu", "generated"]);
    }
}
