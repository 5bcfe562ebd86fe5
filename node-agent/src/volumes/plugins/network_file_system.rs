//! The volume types `nfs`, `glusterfs` and `cephfs`.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Endpoints, GlusterfsPersistentVolumeSource, Pod, SecretReference};
use kontiki_api::shared_storage::Engine;
use kube::Api;

use super::network_mount::{self, Source};
use super::{id_by_name, read_secret};
use crate::base::config::Config;
use crate::volumes::plugin::{Call, Needs, Plugin, Published, Staged, Statistics, VolumeSpec};
use crate::volumes::{VolumeError, unmet};

pub(super) struct NetworkFileSystem {
    engine: Engine,
    config: Arc<Config>,
}

impl NetworkFileSystem {
    pub(super) fn new(engine: Engine, config: &Arc<Config>) -> Self {
        Self { engine, config: config.clone() }
    }

    async fn source(&self, spec: &VolumeSpec, pod: &Pod) -> Result<Source, VolumeError> {
        network_mount::client_of(self.engine)?;
        if spec.is_block() {
            Err(unmet("a network file system is not a block device: use the volumeMode Filesystem"))
        } else if let Some(source) = &spec.source.nfs {
            Ok(Source::Nfs(source.clone()))
        } else if let Some(source) = &spec.source.glusterfs {
            Ok(Source::GlusterFs(source.clone(), self.servers(source, pod).await?))
        } else if let Some(source) = &spec.source.cephfs {
            Ok(Source::CephFs(source.clone(), ceph_key(&self.config, source.secret_ref.as_ref(), pod).await?))
        } else {
            Err(unmet("the volume is not a network file system"))
        }
    }

    /// The addresses in the volume's Endpoints.
    async fn servers(&self, source: &GlusterfsPersistentVolumeSource, pod: &Pod) -> Result<Vec<IpAddr>, VolumeError> {
        let namespace = source.endpoints_namespace.as_deref().unwrap_or(crate::pod::namespace(pod));
        let api: Api<Endpoints> = Api::namespaced(self.config.client.clone(), namespace);
        let what = format!("the Endpoints {namespace}/{}, which must list the GlusterFS servers", source.endpoints);
        let endpoints = api.get(&source.endpoints).await.map_err(|cause| VolumeError::Api { what, cause })?;
        let addresses = endpoints.subsets.into_iter().flatten().flat_map(|subset| subset.addresses.unwrap_or_default());
        Ok(addresses.filter_map(|address| address.ip.parse().ok()).collect())
    }
}

pub(super) async fn ceph_key(
    config: &Config,
    secret: Option<&SecretReference>,
    pod: &Pod,
) -> Result<Option<String>, VolumeError> {
    let Some(secret) = secret else { return Ok(None) };
    let values = read_secret(&config.client, secret, pod).await?;
    let only = values.values().next().filter(|_| values.len() == 1);
    values.get("key").or(only).cloned().map(Some).ok_or_else(|| unmet("the cephfs Secret must have the entry \"key\""))
}

impl Plugin for NetworkFileSystem {
    fn name(&self) -> &'static str {
        match self.engine {
            Engine::Nfs => "kubernetes.io/nfs",
            Engine::GlusterFs => "kubernetes.io/glusterfs",
            Engine::CephFs => "kubernetes.io/cephfs",
        }
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        let is_ours = match self.engine {
            Engine::Nfs => spec.source.nfs.is_some(),
            Engine::GlusterFs => spec.source.glusterfs.is_some(),
            Engine::CephFs => spec.source.cephfs.is_some(),
        };
        is_ours.then(|| id_by_name(spec))
    }

    fn has_mount_level(&self) -> bool {
        false
    }

    fn prepare<'a>(&'a self, _spec: &'a VolumeSpec) -> Call<'a, Needs> {
        Box::pin(std::future::ready(Ok(Needs { may_break: true, ..Needs::default() })))
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, pod: &'a Pod) -> Call<'a> {
        Box::pin(network_mount::stage(
            &self.config,
            self.source(volume.spec, pod),
            volume.spec.mount_options(),
            volume.staging,
        ))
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
