//! An image's config: its run settings and its layers.

use std::collections::BTreeMap;

use serde::{Deserialize, de::IgnoredAny};

use super::{Error, ImageConfig, digest::Digest, platform::Platform};

/// No real configuration comes near.
pub(super) const CONFIG_MAX: usize = 8 * 1024 * 1024;
/// As many as overlayfs stacks.
const LAYERS_MAX: usize = 500;
const VOLUMES_MAX: usize = 256;

/// A parsed configuration with its bytes.
#[derive(Debug, Clone)]
pub(super) struct Configuration {
    pub(super) id: Digest,
    pub(super) bytes: Vec<u8>,
    pub(super) config: ImageConfig,
    /// Digests of the unpacked layers, lowest first.
    pub(super) layers: Vec<Digest>,
    /// The paths of its `VOLUME` instructions.
    pub(super) volumes: Vec<String>,
    /// Cross builds often leave the builder's here.
    pub(super) platform: Platform,
}

#[derive(Deserialize)]
struct Document {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    config: Option<RunConfig>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<Digest>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RunConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
}

impl Configuration {
    pub(super) fn parse(image: &str, bytes: Vec<u8>) -> Result<Self, Error> {
        let document: Document = serde_json::from_slice(&bytes)
            .map_err(|error| Error::broken(image, format!("its configuration cannot be read: {error}")))?;
        let platform = Platform { os: document.os, architecture: document.architecture, variant: String::new() };
        let run = document.config.unwrap_or_default();
        let config = ImageConfig {
            entrypoint: run.entrypoint.unwrap_or_default(),
            cmd: run.cmd.unwrap_or_default(),
            env: run.env.unwrap_or_default(),
            working_dir: run.working_dir.unwrap_or_default(),
            user: run.user.unwrap_or_default(),
            stop_signal: run.stop_signal.filter(|signal| !signal.is_empty()),
        };
        let layers = document.rootfs.diff_ids.unwrap_or_default();
        if layers.is_empty() {
            return Err(Error::broken(image, "it has no layers"));
        }
        let volumes: Vec<_> = run.volumes.unwrap_or_default().into_keys().collect();
        if layers.len() > LAYERS_MAX || volumes.len() > VOLUMES_MAX {
            return Err(Error::broken(image, format!("it has more than {LAYERS_MAX} layers or {VOLUMES_MAX} volumes")));
        }
        Ok(Self { id: Digest::of(&bytes), bytes, config, layers, volumes, platform })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(config: &str) -> Result<Configuration, Error> {
        let diff = Digest::of(b"x");
        let text = format!(r#"{{{config}"rootfs":{{"type":"layers","diff_ids":["{diff}"]}}}}"#);
        Configuration::parse("image", text.into_bytes())
    }

    #[test]
    fn null_and_missing_are_the_same() {
        let parsed = parse(r#""config":{"Cmd":["a"],"Entrypoint":null,"WorkingDir":"/w","StopSignal":""},"#).unwrap();
        assert_eq!((parsed.config.cmd, parsed.config.working_dir), (vec!["a".to_owned()], "/w".to_owned()));
        assert_eq!((parsed.config.entrypoint.len(), parsed.config.stop_signal), (0, None));
        assert!(parse("").is_ok());
    }
}
