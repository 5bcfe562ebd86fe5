//! The node's side of shared claims: it mounts the volume's own directory, and never creates it.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::local_storage::is_handle;
use kontiki_api::shared_storage::{DRIVER, Engine, Share};

use super::network_file_system::ceph_key;
use super::network_mount::{self, Source};
use crate::base::config::Config;
use crate::volumes::plugin::{Call, Cutoff, Needs, Plugin, Published, Staged, Statistics, VolumeSpec};
use crate::volumes::{VolumeError, unmet};

pub(super) struct Shared {
    config: Arc<Config>,
}

impl Shared {
    pub(super) fn new(config: &Arc<Config>) -> Self {
        Self { config: config.clone() }
    }

    fn share(&self, spec: &VolumeSpec) -> Result<Share, VolumeError> {
        if spec.inline_in.is_some() || spec.is_block() || !self.volume_id(spec).is_some_and(|handle| is_handle(&handle))
        {
            return Err(unmet(format!("{DRIVER} has only the volumes of its classes: use a claim")));
        }
        let attributes = spec.source.csi.as_ref().and_then(|csi| csi.volume_attributes.clone());
        Share::parse(&attributes.unwrap_or_default(), spec.mount_options()).map_err(unmet)
    }

    async fn source(&self, spec: &VolumeSpec, pod: &Pod) -> Result<Source, VolumeError> {
        let (share, secret) =
            (self.share(spec)?, spec.source.csi.as_ref().and_then(|csi| csi.node_stage_secret_ref.as_ref()));
        let path = share.path_of(&self.volume_id(spec).unwrap_or_default());
        Ok(Source::of_share(&share, path, ceph_key(&self.config, secret, pod).await?))
    }
}

impl Plugin for Shared {
    fn name(&self) -> &'static str {
        DRIVER
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        spec.source.csi.as_ref().filter(|csi| csi.driver == DRIVER).map(|csi| csi.volume_handle.clone())
    }

    fn prepare<'a>(&'a self, spec: &'a VolumeSpec) -> Call<'a, Needs> {
        let attachment = spec.exclusive_name();
        let needs = Needs { applies_fs_group: attachment.is_some(), attachment, may_break: true, republishes: false };
        Box::pin(std::future::ready(self.share(spec).map(|_| needs)))
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, pod: &'a Pod) -> Call<'a> {
        Box::pin(network_mount::stage(
            &self.config,
            self.source(volume.spec, pod),
            volume.spec.mount_options(),
            volume.staging,
        ))
    }

    fn cutoff(&self, volume: Staged<'_>) -> Option<Cutoff> {
        let share = self.share(volume.spec).ok().filter(|share| share.release_after_fence)?;
        // Linux' NFS client cannot be made to drop its cached writes.
        Some(if share.engine == Engine::Nfs { Cutoff::Unneeded } else { Cutoff::Abort(volume.staging.to_owned()) })
    }

    fn publish<'a>(&'a self, volume: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        Box::pin(network_mount::publish(volume))
    }

    fn is_broken<'a>(&'a self, volume: Published<'a>) -> Call<'a, bool> {
        Box::pin(network_mount::is_broken(volume))
    }

    fn unstage<'a>(&'a self, volume: Staged<'a>) -> Call<'a> {
        Box::pin(network_mount::unstage(volume.staging))
    }

    fn statistics<'a>(&'a self, volume: Published<'a>) -> Call<'a, Option<Statistics>> {
        Box::pin(network_mount::statistics(volume.staging))
    }
}
