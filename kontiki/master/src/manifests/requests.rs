//! Reads, applies and deletes objects of any kind.

use std::{collections::BTreeMap, time::Duration};

use api::view::{self, List, View as _, meta::v1::APIResourceList};
use client::percent_encode;
use http::{Method, Request, header};
use serde_json::{Value, json};

use super::claims::Claim;

/// The field manager.
pub(super) const MANAGER: &str = "kontiki-manifests";
/// Longer than a webhook may take.
const TIMEOUT: Duration = Duration::from_secs(35);
const JSON: &str = "application/json";
const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

/// Why a request failed.
#[derive(Clone)]
pub(super) struct Failure {
    /// 0 without a response.
    code: u16,
    pub(super) message: String,
}

/// One state of a stored object.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) uid: String,
    revision: String,
}

impl Version {
    fn of(object: &Value) -> Self {
        let metadata = view::metadata(object);
        Self { uid: metadata.uid().to_owned(), revision: metadata.resource_version().to_owned() }
    }
}

/// The requests of one round, which discovers each API version once.
pub(super) struct Requests {
    client: kube::Client,
    discovered: BTreeMap<String, Result<Value, Failure>>,
}

impl Requests {
    pub(super) fn new(client: kube::Client) -> Self {
        Self { client, discovered: BTreeMap::new() }
    }

    /// Applies the object, unless this master's replica still has the version that the last apply left.
    pub(super) async fn apply(
        &mut self,
        claim: &Claim,
        json: &[u8],
        last: Option<Version>,
    ) -> Result<Version, Failure> {
        let path = self.path(claim).await?;
        if let Some(last) = last {
            let stored = send(&self.client, Method::GET, &format!("{path}?resourceVersion=0"), METADATA, vec![]).await;
            if stored.is_ok_and(|stored| Version::of(&stored) == last) {
                return Ok(last);
            }
        }
        let path = format!("{path}?fieldManager={MANAGER}&force=true");
        Ok(Version::of(&send(&self.client, Method::PATCH, &path, METADATA, json.to_vec()).await?))
    }

    /// Deletes the object that was applied, and no other of its name. Returns whether it was still there.
    pub(super) async fn delete(&mut self, claim: &Claim) -> Result<bool, Failure> {
        let options = json!({
            "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
            "preconditions": { "uid": claim.uid },
        });
        let result = match self.path(claim).await {
            Ok(path) => send(&self.client, Method::DELETE, &path, JSON, options.to_string().into_bytes()).await,
            Err(failure) => Err(failure),
        };
        match result {
            Ok(_) => Ok(true),
            Err(Failure { code: 404 | 409, .. }) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    async fn path(&mut self, claim: &Claim) -> Result<String, Failure> {
        let (key, version) = (&claim.key, percent_encode(&claim.version));
        let prefix = match key.group.as_str() {
            "" => format!("/api/{version}"),
            group => format!("/apis/{}/{version}", percent_encode(group)),
        };
        if !self.discovered.contains_key(&prefix) {
            let list = send(&self.client, Method::GET, &prefix, JSON, vec![]).await;
            self.discovered.insert(prefix.clone(), list);
        }
        let resources = match &self.discovered[&prefix] {
            Ok(list) => APIResourceList::of(list).resources(),
            Err(Failure { code: 404, .. }) => List::default(),
            Err(failure) => return Err(failure.clone()),
        };
        let found =
            resources.iter().find(|it| it.kind() == key.kind && !it.name().is_empty() && !it.name().contains('/'));
        let Some(resource) = found else {
            let message = format!("{prefix} has no such kind: check apiVersion and kind, or add its CRD");
            return Err(Failure { code: 404, message });
        };
        let scope = if resource.namespaced() {
            format!("/namespaces/{}", percent_encode(&key.namespace))
        } else {
            String::new()
        };
        Ok(format!("{prefix}{scope}/{}/{}", percent_encode(resource.name()), percent_encode(&key.name)))
    }
}

async fn send(
    client: &kube::Client,
    method: Method,
    path: &str,
    accept: &str,
    body: Vec<u8>,
) -> Result<Value, Failure> {
    let unanswered = |message: String| Failure { code: 0, message };
    let content = if method == Method::PATCH { "application/apply-patch+yaml" } else { JSON };
    let request = Request::builder().method(method).uri(path).header(header::ACCEPT, accept);
    let request = request.header(header::CONTENT_TYPE, content).body(body).map_err(|it| unanswered(it.to_string()))?;
    match tokio::time::timeout(TIMEOUT, client.request::<Value>(request)).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(kube::Error::Api(status))) => Err(Failure { code: status.code, message: status.message.clone() }),
        Ok(Err(error)) => Err(unanswered(error.to_string())),
        Err(_) => Err(unanswered(format!("no response within {} s", TIMEOUT.as_secs()))),
    }
}
