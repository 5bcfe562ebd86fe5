//! Manifests and indexes, in their OCI and Docker forms, and the choice of this node's platform.

use std::collections::{BTreeSet, HashMap};

use serde::Deserialize;

use super::{
    client::excerpt,
    digest::Digest,
    platform::{Platform, architecture},
};

/// The media types that [`Document::parse`] understands. Blobs have any type.
pub(super) const ACCEPT: &str = "application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json, */*";
pub(super) const MANIFEST_MAX: usize = 4 * 1024 * 1024;
/// Indexes within indexes.
pub(super) const DEPTH_MAX: usize = 4;

pub(super) enum Document {
    Manifest(Manifest),
    Index(Vec<Descriptor>),
}

pub(super) struct Manifest {
    pub(super) config: Descriptor,
    pub(super) layers: Vec<Descriptor>,
}

#[derive(Clone, Deserialize)]
pub(super) struct Descriptor {
    pub(super) digest: Digest,
    #[serde(default)]
    pub(super) size: u64,
    pub(super) platform: Option<Platform>,
    pub(super) annotations: Option<HashMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields {
    schema_version: Option<u32>,
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

impl Document {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let fields: Fields = serde_json::from_slice(bytes)
            .map_err(|error| format!("the manifest cannot be read: {}", excerpt(&error.to_string())))?;
        match (fields.manifests, fields.config) {
            // Other tools could take a document with both for an image, and show other content under its digest.
            (Some(manifests), None) if fields.layers.is_none() => Ok(Self::Index(manifests)),
            (None, Some(config)) => Ok(Self::Manifest(Manifest { config, layers: fields.layers.unwrap_or_default() })),
            _ if fields.schema_version == Some(1) => {
                Err("Docker schema 1 manifests are not supported: push the image again with a current tool".to_owned())
            }
            _ => Err("the manifest describes neither an image nor an index".to_owned()),
        }
    }
}

/// The entry of an index that this node runs best, or else one that names no platform.
pub(super) fn for_this_node(entries: &[Descriptor]) -> Result<&Descriptor, String> {
    let rank = |entry: &Descriptor| entry.platform.as_ref().map_or(Some(usize::MAX), |of| of.rank(architecture()));
    let ranked = entries.iter().filter_map(|entry| Some((rank(entry)?, entry)));
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, entry)| entry).ok_or_else(|| {
        let platforms = entries.iter().filter_map(|entry| entry.platform.as_ref()).filter(|of| of.os != "unknown");
        let names: BTreeSet<_> = platforms.map(Platform::to_string).collect();
        let offered = excerpt(&Vec::from_iter(names).join(", "));
        format!("no match for platform linux/{} in the manifest; the image is for: {offered}", architecture())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_baseline_of_this_platform_is_chosen_or_missed_by_name() {
        let entry = |os: &str, architecture: &str, variant: &str| Descriptor {
            digest: Digest::of(variant.as_bytes()),
            size: 0,
            platform: Some(Platform { os: os.into(), architecture: architecture.into(), variant: variant.into() }),
            annotations: None,
        };
        let own = architecture();
        let all = [entry("unknown", "unknown", ""), entry("linux", "s390x", ""), entry("linux", own, "v9")];
        let error = for_this_node(&all[..2]).err().unwrap();
        assert!(error.contains(&format!("platform linux/{own}")) && error.ends_with(": linux/s390x"), "{error}");
        let all = [&all[..], &[entry("linux", "386", "6"), entry("linux", "arm", "6")]].concat();
        assert_eq!(for_this_node(&all).unwrap().digest, Digest::of(b"6"));
        let all = [&all[..], &[entry("linux", own, "")]].concat();
        assert_eq!(for_this_node(&all).unwrap().digest, Digest::of(b""));
        assert!(Document::parse(br#"{"schemaVersion":1,"fsLayers":[]}"#).err().unwrap().contains("schema 1"));
    }

    #[test]
    fn a_document_that_is_both_an_image_and_an_index_is_refused() {
        assert!(matches!(Document::parse(br#"{"manifests":[]}"#), Ok(Document::Index(_))));
        for field in [r#""layers":[]"#.to_owned(), format!(r#""config":{{"digest":"{}"}}"#, Digest::of(b""))] {
            assert!(Document::parse(format!(r#"{{"manifests":[],{field}}}"#).as_bytes()).is_err(), "{field}");
        }
    }
}
