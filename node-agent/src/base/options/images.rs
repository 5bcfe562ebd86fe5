//! Flags for images and registries.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use node_agent_runtime::image::peers::Peers;
use node_agent_runtime::image::{self, CredentialProviders, Images};

use crate::base::config::Config;

/// Images that are pulled from one registry at the same time.
const PARALLEL_PULLS: usize = 4;
const NEVER_VERIFY: &str = "NeverVerify";
const VERIFY_PULLED: &str = "NeverVerifyPreloadedImages";

/// Images and registries.
#[derive(Debug, Clone, Args)]
pub struct ImageOptions {
    /// Registry mirrors, CAs and credentials, in the format of k3s' registries.yaml; defaults to registries.yaml in
    /// --dir, if it exists
    #[arg(long, value_name = "FILE")]
    pub private_registry: Option<PathBuf>,
    /// The file that is read, whenever it exists, if `private_registry` is not given.
    #[arg(skip)]
    pub default_private_registry: Option<PathBuf>,
    /// Do not fall back to a registry itself when its mirrors fail
    #[arg(long)]
    pub disable_default_registry_endpoint: bool,
    /// How long a registry may stall before the request is repeated, or the next endpoint is tried: 30s, 5m
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = deadline)]
    pub image_pull_progress_deadline: Duration,
    /// NeverVerify lets every pod use a private image that another pod has pulled
    #[arg(long, value_name = "POLICY", default_value = VERIFY_PULLED, value_parser = [VERIFY_PULLED, NEVER_VERIFY])]
    pub image_pull_credentials_verification_policy: String,
    /// Neither fetch images from other nodes nor send any to them
    #[arg(long)]
    pub disable_image_sharing: bool,
    /// A CredentialProviderConfig, or a directory of them: the plugins that give the node passwords for registries
    #[arg(long, value_name = "PATH")]
    pub image_credential_provider_config: Option<PathBuf>,
    /// The directory of those plugins
    #[arg(long, value_name = "DIR")]
    pub image_credential_provider_bin_dir: Option<PathBuf>,
    /// Above this percentage of the disk in use, unused images are removed; 100 turns that off
    #[arg(long, value_name = "PERCENT", default_value_t = 85, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) image_gc_high_threshold: u8,
    /// The percentage down to which they are removed, the longest unused first [default: 5 below the high threshold]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..100))]
    pub(crate) image_gc_low_threshold: Option<u8>,
    /// How long after its arrival an image is not removed for these thresholds
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = apimachinery::duration::parse)]
    pub(crate) minimum_image_ttl_duration: Duration,
}

impl ImageOptions {
    /// Opens the agent's image store.
    pub(crate) async fn open(&self, config: &Config, peers: Option<Arc<dyn Peers>>) -> Result<Images, image::Error> {
        let failed = |message| image::Error::Store { what: "credential providers".to_owned(), message };
        let images = image::Config {
            dir: config.dir.join("images"),
            archives: Some(config.images_dir.clone()),
            parallel_pulls: PARALLEL_PULLS,
            registries_file: self.private_registry.clone().or_else(|| self.default_private_registry.clone()),
            registries_file_required: self.private_registry.is_some(),
            default_endpoint: !self.disable_default_registry_endpoint,
            progress_deadline: self.image_pull_progress_deadline,
            verify_credentials: self.image_pull_credentials_verification_policy != NEVER_VERIFY,
            peers,
            credential_providers: self.credential_providers().map_err(failed)?.map(Arc::new),
        };
        Images::open(images).await
    }

    fn credential_providers(&self) -> Result<Option<CredentialProviders>, String> {
        match (&self.image_credential_provider_config, &self.image_credential_provider_bin_dir) {
            (Some(config), Some(bin_dir)) => CredentialProviders::load(config, bin_dir).map(Some),
            (None, None) => Ok(None),
            _ => Err("give both --image-credential-provider-config and --image-credential-provider-bin-dir".to_owned()),
        }
    }
}

fn deadline(text: &str) -> Result<Duration, String> {
    let deadline = apimachinery::duration::parse(text).ok().filter(|deadline| !deadline.is_zero());
    deadline.ok_or_else(|| "write a positive duration like 30s or 5m".to_owned())
}
