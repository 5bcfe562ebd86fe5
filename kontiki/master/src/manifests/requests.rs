//! Reads, applies and deletes objects of any kind.

use std::{collections::BTreeMap, time::Duration};

use apimachinery::{
    percent,
    view::{
        self, View as _,
        meta::v1::{APIGroup, APIResourceList, Status},
    },
};
use http::{Method, Request, StatusCode, header};
use serde_json::{Value, json};

use super::claims::{Claim, Key};

/// The field manager.
pub(super) const MANAGER: &str = "kontiki-manifests";
/// Longer than a webhook may take.
const TIMEOUT: Duration = Duration::from_secs(35);
const JSON: &str = "application/json";
const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

/// Why a request failed.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) message: String,
}

impl Failure {
    pub(super) fn new(message: impl std::fmt::Display) -> Self {
        Self { message: message.to_string() }
    }
}

/// One state of a stored object.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) uid: String,
    pub(super) revision: String,
}

impl Version {
    pub(super) fn of(object: &Value) -> Self {
        let metadata = view::metadata(object);
        Self { uid: metadata.uid().to_owned(), revision: metadata.resource_version().to_owned() }
    }
}

/// What an apply has left.
pub(super) struct Applied {
    pub(super) version: Version,
    /// Whether this very request created the object.
    pub(super) has_created: bool,
}

/// What the API knows of an object.
pub(super) enum Lookup {
    Present(Stored),
    /// The API serves its kind, and has no such object.
    Absent,
    /// No version of its kind is served, so it may or may not exist.
    Unserved,
}

/// An object as it was read.
pub(super) struct Stored {
    /// At least its metadata.
    pub(super) object: Value,
    /// Empty if its kind has no namespaces.
    pub(super) namespace: String,
    path: String,
}

/// Where the API serves a kind.
struct Endpoint {
    prefix: String,
    plural: String,
    is_namespaced: bool,
}

impl Endpoint {
    /// The objects of a namespace, or of all if it is empty.
    fn collection(&self, namespace: &str) -> String {
        let Self { prefix, plural, .. } = self;
        if self.is_namespaced && !namespace.is_empty() {
            format!("{prefix}/namespaces/{}/{plural}", percent::encode(namespace))
        } else {
            format!("{prefix}/{plural}")
        }
    }

    fn object(&self, key: &Key) -> String {
        format!("{}/{}", self.collection(&key.namespace), percent::encode(&key.name))
    }
}

struct Response {
    code: StatusCode,
    body: Value,
}

impl Response {
    fn success(self) -> Result<Value, Failure> {
        if self.code.is_success() {
            return Ok(self.body);
        }
        match Status::of(&self.body).message() {
            "" => Err(Failure::new(self.code)),
            message => Err(Failure::new(message)),
        }
    }

    /// A path that nobody serves gets a 404 too, which names no object.
    fn is_not_found(&self, name: &str) -> bool {
        self.code == StatusCode::NOT_FOUND && Status::of(&self.body).details().name() == name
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
    ) -> Result<Applied, Failure> {
        let Claim { key, version, .. } = claim;
        let Some(endpoint) = self.endpoint(&key.group, version, &key.kind).await? else {
            let prefix = prefix(&key.group, version);
            return Err(Failure::new(format!("{prefix} has no such kind: check apiVersion and kind, or add its CRD")));
        };
        let path = endpoint.object(key);
        if let Some(last) = last {
            let stored = self.send(Method::GET, &format!("{path}?resourceVersion=0"), METADATA, vec![]).await;
            if stored.and_then(Response::success).is_ok_and(|stored| Version::of(&stored) == last) {
                return Ok(Applied { version: last, has_created: false });
            }
        }

        let path = format!("{path}?fieldManager={MANAGER}&force=true");
        let response = self.send(Method::PATCH, &path, METADATA, json.to_vec()).await?;
        let has_created = response.code == StatusCode::CREATED;
        Ok(Applied { version: Version::of(&response.success()?), has_created })
    }

    /// Reads the object of this name and UID, in any version that is served.
    pub(super) async fn get(&mut self, key: &Key, uid: &str) -> Result<Lookup, Failure> {
        let Some(endpoint) = self.any_endpoint(&key.group, &key.kind).await? else { return Ok(Lookup::Unserved) };
        if endpoint.is_namespaced && key.namespace.is_empty() {
            return Ok(Lookup::Absent);
        }
        let path = endpoint.object(key);
        let response = self.send(Method::GET, &path, METADATA, vec![]).await?;
        if response.is_not_found(&key.name) {
            return Ok(Lookup::Absent);
        }

        let object = response.success()?;
        if view::metadata(&object).uid() != uid {
            return Ok(Lookup::Absent);
        }
        let namespace = view::metadata(&object).namespace().to_owned();
        Ok(Lookup::Present(Stored { object, namespace, path }))
    }

    /// The list of a kind's objects in a namespace, or of all if that is empty. It has no items if the kind is not served.
    pub(super) async fn list(&mut self, group: &str, kind: &str, namespace: &str) -> Result<Value, Failure> {
        let endpoint = self.any_endpoint(group, kind).await?;
        match endpoint.filter(|endpoint| endpoint.is_namespaced || namespace.is_empty()) {
            Some(endpoint) => {
                self.send(Method::GET, &endpoint.collection(namespace), METADATA_LIST, vec![]).await?.success()
            }
            None => Ok(Value::Null),
        }
    }

    /// Deletes the object if it still is as it was read. Returns whether it was.
    pub(super) async fn delete(&self, stored: &Stored) -> Result<bool, Failure> {
        let Version { uid, revision } = Version::of(&stored.object);
        let options = json!({
            "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background",
            "preconditions": { "uid": uid, "resourceVersion": revision },
        });
        let response = self.send(Method::DELETE, &stored.path, JSON, options.to_string().into_bytes()).await?;
        match response.code {
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => Ok(false),
            _ => response.success().map(|_| true),
        }
    }

    /// The version that a file or an owner reference names may not be served any more.
    async fn any_endpoint(&mut self, group: &str, kind: &str) -> Result<Option<Endpoint>, Failure> {
        if group.is_empty() {
            return self.endpoint(group, "v1", kind).await;
        }
        let described = self.discover(&format!("/apis/{}", percent::encode(group))).await?;
        let versions: Vec<String> =
            APIGroup::of(described).versions().iter().map(|it| it.version().to_owned()).collect();
        for version in versions {
            if let Some(endpoint) = self.endpoint(group, &version, kind).await? {
                return Ok(Some(endpoint));
            }
        }
        Ok(None)
    }

    async fn endpoint(&mut self, group: &str, version: &str, kind: &str) -> Result<Option<Endpoint>, Failure> {
        let prefix = prefix(group, version);
        let resources = APIResourceList::of(self.discover(&prefix).await?).resources();
        let found = resources.iter().find(|it| it.kind() == kind && !it.name().is_empty() && !it.name().contains('/'));
        Ok(found.map(|it| Endpoint { prefix, plural: percent::encode(it.name()), is_namespaced: it.namespaced() }))
    }

    /// A discovery document, which is null if the path is not served.
    async fn discover(&mut self, path: &str) -> Result<&Value, Failure> {
        if !self.discovered.contains_key(path) {
            let document = match self.send(Method::GET, path, JSON, vec![]).await {
                Ok(response) if response.code == StatusCode::NOT_FOUND => Ok(Value::Null),
                other => other.and_then(Response::success),
            };
            self.discovered.insert(path.to_owned(), document);
        }
        self.discovered[path].as_ref().map_err(Failure::clone)
    }

    /// Fails only without a usable response.
    async fn send(&self, method: Method, path: &str, accept: &str, body: Vec<u8>) -> Result<Response, Failure> {
        let content = if method == Method::PATCH { "application/apply-patch+yaml" } else { JSON };
        let request = Request::builder().method(method).uri(path).header(header::ACCEPT, accept);
        let request = request.header(header::CONTENT_TYPE, content);
        let request = request.body(kube::client::Body::from(body)).map_err(Failure::new)?;
        let exchange = async {
            let response = self.client.send(request).await?;
            let code = response.status();
            response.into_body().collect_bytes().await.map(|bytes| (code, bytes))
        };
        let too_late = |_| Failure::new(format!("no response within {} s", TIMEOUT.as_secs()));
        let (code, bytes) = tokio::time::timeout(TIMEOUT, exchange).await.map_err(too_late)?.map_err(Failure::new)?;

        match apimachinery::codec::json::to_value(&bytes) {
            Ok(body) => Ok(Response { code, body }),
            Err(error) if code.is_success() => Err(Failure::new(error)),
            // Some errors are plain text.
            Err(_) => Ok(Response { code, body: Value::Null }),
        }
    }
}

fn prefix(group: &str, version: &str) -> String {
    match group {
        "" => format!("/api/{}", percent::encode(version)),
        group => format!("/apis/{}/{}", percent::encode(group), percent::encode(version)),
    }
}
