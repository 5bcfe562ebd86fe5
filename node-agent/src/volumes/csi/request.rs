//! The parts of a CSI request that follow from the volume, the pod and the CSIDriver object.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Secret, SecretReference};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use kube::Api;
use proto::kubelet::csi::{Empty, Enumerated, MountVolume, VolumeCapability};
use serde_json::{Map, Value, json};

use super::Driver;
use super::values::{access, capability};
use crate::pod::{name, namespace, spec_of, uid};
use crate::volumes::plugin::VolumeSpec;
use crate::volumes::{VolumeError, service_account_token, unmet};

pub(super) const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

/// A pod's author chooses an inline volume's attributes, so a driver has to allow that explicitly.
pub(super) fn check_lifecycle(spec: &VolumeSpec, driver: &str, settings: &CSIDriverSpec) -> Result<(), VolumeError> {
    let modes = settings.volume_lifecycle_modes.as_deref().unwrap_or_default();
    let (mode, fix) = match spec.inline_in {
        // The API gives every CSIDriver a mode.
        Some(_) if modes.is_empty() => {
            ("Ephemeral", "the object does not exist; create it from the driver's manifests")
        }
        Some(_) => ("Ephemeral", "use a claim instead of an inline volume"),
        None if modes.is_empty() => return Ok(()),
        None => ("Persistent", "use an inline csi volume instead of a claim"),
    };
    if modes.iter().any(|supported| supported == mode) {
        return Ok(());
    }
    Err(VolumeError::Waiting(format!("the CSIDriver {driver} does not list {mode} in volumeLifecycleModes: {fix}")))
}

fn fs_type(spec: &VolumeSpec) -> &str {
    spec.source.csi.as_ref().and_then(|source| source.fs_type.as_deref()).unwrap_or_default()
}

pub(super) fn applies_fs_group(spec: &VolumeSpec, settings: &CSIDriverSpec) -> bool {
    let has_one_node =
        spec.inline_in.is_some() || spec.has_access_mode("ReadWriteOnce") || spec.has_access_mode("ReadWriteOncePod");
    match settings.fs_group_policy.as_deref() {
        Some("None") => false,
        Some("File") => true,
        _ => has_one_node && !fs_type(spec).is_empty(),
    }
}

/// As in Kubernetes, the volume's first access mode counts.
pub(super) fn volume_capability(spec: &VolumeSpec, driver: &Driver, fs_group: Option<u32>) -> VolumeCapability {
    let mode = spec.source.access_modes.iter().flatten().next().map(String::as_str);
    let value = match (mode, driver.can(capability::SINGLE_NODE_MULTI_WRITER)) {
        (Some("ReadOnlyMany"), _) => access::MULTI_NODE_READER_ONLY,
        (Some("ReadWriteMany"), _) => access::MULTI_NODE_MULTI_WRITER,
        (_, false) => access::SINGLE_NODE_WRITER,
        (Some("ReadWriteOncePod"), true) => access::SINGLE_NODE_SINGLE_WRITER,
        (_, true) => access::SINGLE_NODE_MULTI_WRITER,
    };
    let group = fs_group.filter(|_| driver.can(capability::MOUNT_GROUP));
    let mount = MountVolume {
        fs_type: fs_type(spec).to_owned(),
        flags: spec.mount_options().to_vec(),
        group: group.map_or_default(|group| group.to_string()),
    };
    let is_block = spec.is_block();
    VolumeCapability {
        block: is_block.then_some(Empty {}),
        mount: (!is_block).then_some(mount),
        access: Some(Enumerated { value }),
    }
}

pub(super) fn pod_info(pod: &Pod, spec: &VolumeSpec) -> [(String, String); 5] {
    let account = spec_of(pod).service_account_name.as_deref().unwrap_or_default();
    [
        ("pod.name", name(pod)),
        ("pod.namespace", namespace(pod)),
        ("pod.uid", uid(pod)),
        ("serviceAccount.name", account),
        ("ephemeral", if spec.inline_in.is_some() { "true" } else { "false" }),
    ]
    .map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value.to_owned()))
}

pub(super) async fn secrets(
    client: &kube::Client,
    reference: Option<&SecretReference>,
) -> Result<BTreeMap<String, String>, VolumeError> {
    let Some(SecretReference { name: Some(name), namespace: Some(namespace) }) = reference else {
        return Ok(BTreeMap::new());
    };
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let full_name = format!("{namespace}/{name}");
    let secret = api.get_opt(name).await.map_err(VolumeError::api("the Secret", &full_name))?;
    let secret = secret.ok_or_else(|| unmet(format!("secret {full_name:?} not found: create it")))?;
    let mut values = BTreeMap::new();
    for (key, value) in secret.data.unwrap_or_default() {
        let binary = |_| unmet(format!("the key {key:?} of the Secret {full_name:?} must be UTF-8 text"));
        let text = String::from_utf8(value.0).map_err(binary)?;
        values.insert(key, text);
    }
    Ok(values)
}

/// The JSON document with the tokens that the driver asks for, by audience.
pub(super) async fn tokens(
    client: &kube::Client,
    pod: &Pod,
    settings: &CSIDriverSpec,
) -> Result<Option<String>, VolumeError> {
    let mut tokens = Map::new();
    for wanted in settings.token_requests.as_deref().unwrap_or_default() {
        let token =
            service_account_token::request(client, pod, Some(&wanted.audience), wanted.expiration_seconds).await?;
        let expires = crate::pod::status::seconds(token.expires);
        tokens.insert(wanted.audience.clone(), json!({ "token": token.text, "expirationTimestamp": expires }));
    }
    Ok((!tokens.is_empty()).then(|| Value::Object(tokens).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(mode: &str, fs_type: &str) -> VolumeSpec {
        let source = json!({ "accessModes": [mode], "csi": { "driver": "d", "volumeHandle": "h", "fsType": fs_type } });
        VolumeSpec { source: serde_json::from_value(source).unwrap(), ..VolumeSpec::default() }
    }

    #[test]
    fn the_policy_decides_on_fs_group() {
        for (policy, mode, fs_type, expected) in [
            (None, "ReadWriteOnce", "ext4", true),
            (None, "ReadWriteOncePod", "ext4", true),
            (None, "ReadWriteOnce", "", false),
            (Some("ReadWriteOnceWithFSType"), "ReadWriteMany", "nfs", false),
            (Some("File"), "ReadWriteMany", "", true),
            (Some("None"), "ReadWriteOnce", "ext4", false),
        ] {
            let settings = CSIDriverSpec { fs_group_policy: policy.map(str::to_owned), ..CSIDriverSpec::default() };
            assert_eq!(applies_fs_group(&spec(mode, fs_type), &settings), expected, "{policy:?} {mode} {fs_type}");
        }
    }

    #[test]
    fn a_driver_gets_only_what_it_understands() {
        let modes = ["ReadWriteOnce", "ReadWriteOncePod", "ReadOnlyMany", "ReadWriteMany"];
        for (capabilities, values, group) in [(vec![], [1, 1, 3, 5], ""), (vec![5, 6], [7, 6, 3, 5], "2000")] {
            let driver = Driver { capabilities, ..Driver::default() };
            let of = |mode| volume_capability(&spec(mode, ""), &driver, Some(2000));
            assert_eq!(modes.map(|mode| of(mode).access.unwrap().value), values);
            assert_eq!(of("ReadWriteOnce").mount.unwrap().group, group);
        }
    }

    #[test]
    fn an_inline_volume_needs_the_driver_s_consent() {
        let persistent = spec("ReadWriteOnce", "");
        let inline = VolumeSpec { inline_in: Some("uid".to_owned()), ..persistent.clone() };
        for (mode, expected) in
            [(None, [true, false]), (Some("Persistent"), [true, false]), (Some("Ephemeral"), [false, true])]
        {
            let volume_lifecycle_modes = mode.map(|mode| vec![mode.to_owned()]);
            let settings = CSIDriverSpec { volume_lifecycle_modes, ..CSIDriverSpec::default() };
            assert_eq!([&persistent, &inline].map(|spec| check_lifecycle(spec, "d", &settings).is_ok()), expected);
        }
    }
}
