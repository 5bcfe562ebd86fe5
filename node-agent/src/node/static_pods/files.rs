//! Makes static pods of the files, named and annotated as the kubelet's are.

use std::sync::Arc;

use apimachinery::facts::pod::MIRROR;
use apimachinery::view::{View as _, core::v1 as view};
use client::manifests::{Directory, File, Object, Problem};
use k8s_openapi::api::core::v1::{Pod, Toleration};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Pods, same_name};
use crate::base::options::PodValidator;
use crate::pod::{name, uid};

const FILE: &str = "kontiki.io/static-pod-file";
/// The fields of the metadata that are taken from the file.
const METADATA: [&str; 4] = ["name", "namespace", "labels", "annotations"];
/// Fields of the spec that need the API.
const SPEC_REFERENCES: [&str; 6] = [
    "serviceAccountName",
    "serviceAccount",
    "automountServiceAccountToken",
    "imagePullSecrets",
    "resourceClaims",
    "readinessGates",
];
/// The same in volumes and variables.
const NESTED_REFERENCES: [&str; 14] = [
    "azureFile",
    "clusterTrustBundle",
    "configMap",
    "configMapKeyRef",
    "configMapRef",
    "csi",
    "ephemeral",
    "glusterfs",
    "persistentVolumeClaim",
    "podCertificate",
    "secret",
    "secretKeyRef",
    "secretRef",
    "serviceAccountToken",
];

pub(super) struct Reader<'a> {
    pub(super) node: &'a str,
    pub(super) validator: Option<PodValidator>,
}

impl Reader<'_> {
    /// The pods to run. A file with a mistake keeps those that it had `before`.
    pub(super) fn read(&self, directory: &Directory, before: &Pods) -> (Pods, Vec<Problem>) {
        let (mut pods, mut problems) = (Pods::new(), Vec::new());
        for (file, content) in directory.files() {
            let found = self.pods_of(file, content).unwrap_or_else(|problem| {
                problems.push(problem);
                before.values().filter(|pod| file.is_empty() || file_of(pod) == file.as_str()).cloned().collect()
            });
            for pod in found {
                if let Some(first) = pods.values().find(|other| same_name(other, &pod)) {
                    let message = format!("the pod {} is in {} already: remove one", name(&pod), file_of(first));
                    problems.push(Problem::new(file, None, message));
                    continue;
                }
                if selects_nodes(&pod) {
                    let message = "a static pod runs whatever its nodeSelector and affinity say: remove them";
                    problems.push(Problem::new(file, None, message));
                }
                pods.insert(uid(&pod).to_owned(), pod);
            }
        }
        (pods, problems)
    }

    fn pods_of(&self, file: &str, content: &File) -> Result<Vec<Arc<Pod>>, Problem> {
        if let Some(problem) = &content.problem {
            return Err(problem.clone());
        }
        let read = |object: &Object| {
            self.pod(file, object).map(Arc::new).map_err(|message| Problem::new(file, Some(object.line), message))
        };
        content.objects.iter().map(read).collect()
    }

    fn pod(&self, file: &str, object: &Object) -> Result<Pod, String> {
        if (object.api_version.as_str(), object.kind.as_str()) != ("v1", "Pod") {
            let (version, kind) = (&object.api_version, &object.kind);
            return Err(format!("{kind} of {version} is no Pod of v1: put it into a master's manifests directory"));
        }
        let mut pod = apimachinery::codec::json::to_value(&object.json).map_err(|error| error.to_string())?;
        if let Some(field) = api_reference(view::Pod::of(&pod)) {
            return Err(format!(
                "a static pod runs without the API, so it cannot have {field}: use hostPath volumes and plain values, or a DaemonSet"
            ));
        }
        // Without the defaults, which a later release may change.
        let hash = Sha256::new().chain_update(format!("{}\n{file}\n", self.node)).chain_update(&object.json).finalize();
        let uid = format!("{:032x}", u128::from_be_bytes(hash.first_chunk().copied().unwrap_or_default()));
        let given = view::Pod::of(&pod).metadata();
        if let Some((field, _)) = given.members().find(|(field, value)| value.is_set() && !METADATA.contains(field)) {
            return Err(format!("a static pod cannot have metadata.{field}: use only {}", METADATA.join(", ")));
        }
        let metadata = json!({
            "name": format!("{}-{}", object.name, self.node), "namespace": object.namespace, "uid": uid,
            "labels": given.labels().as_json(), "annotations": given.annotations().as_json(),
        });
        view::Pod::edit(&mut pod).metadata().set_json(metadata);
        let mut json = pod.to_string().into_bytes();
        if let Some(validate) = self.validator {
            json = validate(&json)?;
        }
        let mut pod = client::decoders::pod_from_json(&json).map_err(|error| error.to_string())?;
        let annotations = pod.metadata.annotations.get_or_insert_default();
        annotations.remove(MIRROR);
        let own = [("kubernetes.io/config.source", "file"), ("kubernetes.io/config.hash", uid.as_str()), (FILE, file)];
        annotations.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let spec = pod.spec.get_or_insert_default();
        spec.node_name = Some(self.node.to_owned());
        // Evicting the mirror pod would not stop the pod.
        let (operator, effect) = (Some("Exists".to_owned()), Some("NoExecute".to_owned()));
        spec.tolerations.get_or_insert_default().push(Toleration { operator, effect, ..Toleration::default() });
        Ok(pod)
    }
}

/// The name of the pod's file.
pub(super) fn file_of(pod: &Pod) -> &str {
    client::storage::annotation(&pod.metadata, FILE).unwrap_or_default()
}

fn selects_nodes(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    spec.node_selector.as_ref().is_some_and(|selector| !selector.is_empty()) || spec.affinity.is_some()
}

/// The first field that needs the API.
fn api_reference(pod: view::Pod<'_>) -> Option<String> {
    if pod.metadata().annotations().get(kontiki_api::fence::ANNOTATION) == Some("true") {
        return Some(format!("the annotation {}", kontiki_api::fence::ANNOTATION));
    }
    let spec = pod.spec().as_json()?;
    let is_set = |value: &Value| ![Value::Null, json!(""), json!([]), json!(false)].contains(value);
    let direct = SPEC_REFERENCES.into_iter().find(|field| is_set(&spec[*field]));
    direct.map(|field| format!("spec.{field}")).or_else(|| nested_reference("spec", spec))
}

/// Maps whose keys users choose have only strings as values, so they never match.
fn nested_reference(path: &str, value: &Value) -> Option<String> {
    match value {
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(index, item)| nested_reference(&format!("{path}[{index}]"), item))
        }
        Value::Object(fields) => fields.iter().find_map(|(field, inner)| {
            let path = format!("{path}.{field}");
            if inner.is_object() && NESTED_REFERENCES.contains(&field.as_str()) {
                Some(path)
            } else {
                nested_reference(&path, inner)
            }
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::is_static;

    const WEB: &str =
        "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers: [{name: a, image: web}]\n";

    async fn read(files: &[(&str, &str)], before: &Pods) -> (Pods, String) {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in files {
            std::fs::write(root.path().join(file), text).unwrap();
        }
        let mut directory = Directory::new(root.path().to_owned(), false);
        directory.refresh().await;
        directory.refresh().await;
        let (pods, problems) = Reader { node: "w1", validator: None }.read(&directory, before);
        (
            pods,
            problems
                .iter()
                .map(|problem| format!("{}: {}", problem.file, problem.message))
                .collect::<Vec<_>>()
                .join("\n"),
        )
    }

    #[tokio::test]
    async fn a_pod_is_replaced_when_its_content_changes_and_stays_when_its_file_breaks() {
        let (first, problems) = read(&[("web.yaml", WEB)], &Pods::new()).await;
        let (id, pod) = first.first_key_value().unwrap();
        assert_eq!((name(pod), crate::pod::namespace(pod), problems.as_str()), ("web-w1", "default", ""));
        assert!(is_static(id) && !is_static("1429bdb5-cb0a-43e9-aacb-5f884467ac3e"));
        assert_eq!(read(&[("web.yaml", &format!("# comment\r\n{WEB}"))], &Pods::new()).await.0, first);
        assert!(!read(&[("web.yaml", &WEB.replace("image: web", "image: new"))], &first).await.0.contains_key(id));
        let misspelt = WEB.replace("{name: web}", "{name: web, lables: {app: web}}");
        for broken in ["", "kind: [", &WEB.replace("Pod", "Deployment"), &misspelt] {
            let (pods, problems) = read(&[("web.yaml", broken)], &first).await;
            assert!(pods == first && problems.starts_with("web.yaml: "), "{broken}: {problems}");
        }
        let (pods, problems) = read(&[("web.yaml", WEB), ("z.yaml", WEB)], &first).await;
        assert!(pods == first && problems.contains("z.yaml: the pod web-w1 is in web.yaml already"), "{problems}");
        assert!(read(&[], &first).await.0.is_empty());
    }

    #[tokio::test]
    async fn a_pod_may_hold_the_key_that_serde_json_reserves() {
        let volume = "{name: a, flexVolume: {driver: a/b, options: {'$serde_json::private::RawValue': x}}}";
        let (pods, problems) = read(&[("web.yaml", &format!("{WEB}  volumes: [{volume}]\n"))], &Pods::new()).await;
        assert_eq!((pods.len(), problems.as_str()), (1, ""));
    }

    #[tokio::test]
    async fn references_to_the_api_are_refused_by_their_field() {
        for (more, field) in [
            ("serviceAccountName: robot", "spec.serviceAccountName"),
            ("imagePullSecrets: [{name: a}]", "spec.imagePullSecrets"),
            ("volumes: [{name: a, emptyDir: {}}, {name: b, configMap: {name: b}}]", "spec.volumes[1].configMap"),
            (
                "initContainers: [{name: b, envFrom: [{secretRef: {name: b}}]}]",
                "spec.initContainers[0].envFrom[0].secretRef",
            ),
        ] {
            let (pods, problems) = read(&[("web.yaml", &format!("{WEB}  {more}\n"))], &Pods::new()).await;
            assert!(pods.is_empty() && problems.contains(&format!("cannot have {field}:")), "{problems}");
        }
        let harmless =
            format!("{WEB}  automountServiceAccountToken: false\n  volumes: [{{name: secret, emptyDir: {{}}}}]\n");
        assert_eq!(read(&[("web.yaml", &harmless)], &Pods::new()).await.1, "");
    }
}
