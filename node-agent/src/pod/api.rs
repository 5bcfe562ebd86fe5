//! The agent's requests about pods. `kube::Api` would compile a second decoder of pods beside that of [`client::decoders`].

use std::collections::HashSet;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ObjectList, PartialObjectMeta, Request};
use kube::{Client, Error, Resource as _};
use serde_json::Value;

/// The requests about the pod of one name.
pub(crate) struct PodApi {
    client: Client,
    requests: Request,
    name: String,
}

impl PodApi {
    pub(crate) fn new(client: &Client, pod: &Pod) -> Self {
        let requests = Request::new(Pod::url_path(&(), Some(super::namespace(pod))));
        Self { client: client.clone(), requests, name: super::name(pod).to_owned() }
    }

    pub(crate) async fn create(&self, pod: &Pod) -> kube::Result<Pod> {
        let json = serde_json::to_vec(pod).map_err(Error::SerdeError)?;
        self.write(self.requests.create(&PostParams::default(), json).map_err(Error::BuildRequest)?).await
    }

    /// Sends a strategic merge patch.
    pub(crate) async fn patch_status(&self, patch: Value) -> kube::Result<Pod> {
        let patch = Patch::Strategic(patch);
        let request = self.requests.patch_subresource("status", &self.name, &PatchParams::default(), &patch);
        self.write(request.map_err(Error::BuildRequest)?).await
    }

    /// Removes the object at once, if it has this UID.
    pub(crate) async fn delete(&self, uid: &str) -> kube::Result<()> {
        let only_this = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
        let parameters = DeleteParams::default().grace_period(0).preconditions(only_this);
        let request = self.requests.delete(&self.name, &parameters).map_err(Error::BuildRequest)?;
        self.client.request_text(request).await.map(drop)
    }

    async fn write(&self, request: http::Request<Vec<u8>>) -> kube::Result<Pod> {
        let json = self.client.request_text(request).await?;
        client::decoders::pod_from_json(json.as_bytes()).map_err(Error::SerdeError)
    }
}

/// The UIDs of the pods that are bound to a node.
pub(crate) async fn bound_uids(client: &Client, node: &str) -> kube::Result<HashSet<String>> {
    let bound = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let request = Request::new(Pod::url_path(&(), None)).list(&bound).map_err(Error::BuildRequest)?;
    let pods: ObjectList<PartialObjectMeta> = client.request(request).await?;
    Ok(pods.items.into_iter().filter_map(|pod| pod.metadata.uid).collect())
}
