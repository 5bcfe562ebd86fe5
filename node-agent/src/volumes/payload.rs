//! The files of a volume as data: path to content and mode.

use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, DownwardAPIVolumeFile, KeyToPath, Pod, Secret};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::limits::VolumeSize;
use super::{VolumeError, unmet};
use crate::pod::field_ref::{self, Facts};

const DEFAULT_MODE: u32 = 0o644;

/// One file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct File {
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    pub(crate) content: Vec<u8>,
    pub(crate) mode: u32,
    /// Its owner; root without one.
    pub(crate) user: Option<u32>,
}

fn to_base64<S: Serializer>(content: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    ByteString(content.to_vec()).serialize(serializer)
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    ByteString::deserialize(deserializer).map(|content| content.0)
}

/// The mode and owner that a volume or one of its items asks for.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Access {
    pub(super) mode: Option<i32>,
    pub(super) user: Option<i64>,
}

impl Access {
    /// An item's own values take precedence over the volume's.
    fn with(self, mode: Option<i32>, user: Option<i64>) -> Self {
        Self { mode: mode.or(self.mode), user: user.or(self.user) }
    }
}

/// The files of a volume by relative path.
pub(crate) type Payload = BTreeMap<String, File>;

pub(super) fn config_map(
    map: Option<&ConfigMap>,
    items: Option<&[KeyToPath]>,
    access: Access,
    optional: bool,
) -> Result<Payload, VolumeError> {
    let text = map.and_then(|map| map.data.as_ref()).into_iter().flatten();
    let binary = map.and_then(|map| map.binary_data.as_ref()).into_iter().flatten();
    let mut entries: BTreeMap<&str, &[u8]> = text.map(|(key, value)| (key.as_str(), value.as_bytes())).collect_map();
    entries.extend(binary.map(|(key, value)| (key.as_str(), value.0.as_slice())));
    select(&entries, items, access, optional, "configmap references non-existent config key")
}

pub(super) fn secret(
    secret: Option<&Secret>,
    items: Option<&[KeyToPath]>,
    access: Access,
    optional: bool,
) -> Result<Payload, VolumeError> {
    let data = secret.and_then(|secret| secret.data.as_ref()).into_iter().flatten();
    let entries = data.map(|(key, value)| (key.as_str(), value.0.as_slice())).collect_map();
    select(&entries, items, access, optional, "references non-existent secret key")
}

pub(super) fn downward_api(
    pod: &Pod,
    facts: &Facts,
    items: Option<&[DownwardAPIVolumeFile]>,
    access: Access,
) -> Result<Payload, VolumeError> {
    let (mut payload, mut size) = (Payload::new(), VolumeSize::default());
    for item in items.unwrap_or_default() {
        let value = if let Some(reference) = &item.field_ref {
            field_ref::field(pod, facts, &reference.field_path)
        } else if let Some(reference) = &item.resource_field_ref {
            let name = reference.container_name.as_deref().unwrap_or_default();
            let container = crate::pod::container(pod, name)
                .ok_or_else(|| unmet(format!("resourceFieldRef names no container {name:?}")))?;
            field_ref::resource(container, facts, reference)
        } else {
            continue;
        };
        let content = value.map_err(|error| unmet(error.to_string()))?.into_bytes();
        size.add(&item.path, &content)?;
        add(&mut payload, &item.path, content, access.with(item.mode, item.user))?;
    }
    Ok(payload)
}

fn select(
    entries: &BTreeMap<&str, &[u8]>,
    items: Option<&[KeyToPath]>,
    access: Access,
    optional: bool,
    missing: &str,
) -> Result<Payload, VolumeError> {
    let (mut payload, mut size) = (Payload::new(), VolumeSize::default());
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        for (key, value) in entries {
            size.add(key, value)?;
            add(&mut payload, key, value.to_vec(), access)?;
        }
        return Ok(payload);
    };
    for item in items {
        match entries.get(item.key.as_str()) {
            Some(value) => {
                size.add(&item.path, value)?;
                add(&mut payload, &item.path, value.to_vec(), access.with(item.mode, item.user))?;
            }
            None if optional => {}
            None => return Err(unmet(format!("{missing}: {}", item.key))),
        }
    }
    Ok(payload)
}

/// Adds a file; a path that could leave the volume is refused though the API's validation did so before.
pub(super) fn add(payload: &mut Payload, path: &str, content: Vec<u8>, access: Access) -> Result<(), VolumeError> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if path.starts_with('/') || parts.contains(&"..") || parts.first().is_none_or(|first| first.starts_with("..")) {
        return Err(unmet(format!("{path:?} is not a relative path below the volume")));
    }
    let mode = access.mode.and_then(|mode| u32::try_from(mode).ok()).unwrap_or(DEFAULT_MODE) & 0o777;
    let user = |user| u32::try_from(user).map_err(|_| unmet(format!("{user} is not a user id")));
    payload.insert(parts.join("/"), File { content, mode, user: access.user.map(user).transpose()? });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn items_choose_paths_and_modes() {
        let map: ConfigMap =
            serde_json::from_value(json!({ "data": { "a": "1", "b": "2" }, "binaryData": { "c": "AAE=" } })).unwrap();
        let all = config_map(Some(&map), None, Access::default(), false).unwrap();
        assert_eq!(all.keys().collect::<Vec<_>>(), ["a", "b", "c"]);
        assert_eq!(all["c"].content, [0, 1]);
        let items: Vec<KeyToPath> =
            serde_json::from_value(json!([{ "key": "a", "path": "./dir//x", "mode": 0o400, "user": 7 }])).unwrap();
        let some = config_map(Some(&map), Some(&items), Access::default(), false).unwrap();
        assert_eq!(
            some,
            Payload::from([("dir/x".into(), File { content: b"1".to_vec(), mode: 0o400, user: Some(7) })])
        );
    }

    #[test]
    fn missing_keys_and_escaping_paths_are_refused() {
        let map = ConfigMap::default();
        let items: Vec<KeyToPath> = serde_json::from_value(json!([{ "key": "a", "path": "x" }])).unwrap();
        assert!(config_map(Some(&map), Some(&items), Access::default(), false).is_err());
        assert!(config_map(Some(&map), Some(&items), Access::default(), true).unwrap().is_empty());
        for path in ["", "/etc", "a/../b", "..data", "./..data", "."] {
            assert!(add(&mut Payload::new(), path, Vec::new(), Access::default()).is_err(), "{path}");
        }
    }
}
