//! What a master tells the operator about itself: a labelled Lease in `kube-system`, for as long as the matter lasts.

use std::time::Duration;

use anyhow::Result;
use apimachinery::view::{
    View as _,
    coordination::v1::{Lease, LeaseList},
};
use http::{Method, Request, header};
use serde_json::{Value, json};
use tokio::time::timeout;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const MESSAGE: &str = "kontiki.io/message";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A master keeps crashing, and serves only the API.
pub const API_ONLY: Notice = Notice {
    label: "kontiki.io/api-only",
    component: "kontiki-api-only",
    user: "system:kontiki:api-only",
    advice: "delete the object that was changed just before the first crash, or give the master more memory; \
        restart the master to end the wait",
};

/// A master keeps data with writes in doubt.
pub const WRITES_IN_DOUBT: Notice = Notice {
    label: "kontiki.io/writes-in-doubt",
    component: "kontiki-writes-in-doubt",
    user: "system:kontiki:writes-in-doubt",
    advice: "repeat the listed changes that matter, then remove that directory; see \
        docs/how-to/masters.md#after-a-disk-was-rolled-back-or-cloned",
};

/// A master has found damaged files lately.
pub const DAMAGED_FILES: Notice = Notice {
    label: "kontiki.io/damaged-files",
    component: "kontiki-damaged-files",
    user: "system:kontiki:damaged-files",
    advice: "keep the master running until the repair is done, and replace its disk if this recurs; see \
        docs/how-to/masters.md#damaged-files",
};

/// A receiver of alerts keeps failing. Any master may post and withdraw this, under the name of the receiver's flag.
pub const ALERTS_FAILING: Notice = Notice {
    label: "kontiki.io/alerts-failing",
    component: "kontiki-alerts",
    user: "system:kontiki:alerts",
    advice: "repair the receiver, let every master reach it, or correct the flag",
};

/// One kind of notice.
pub struct Notice {
    label: &'static str,
    /// The field manager, and the start of the Leases' names.
    pub component: &'static str,
    /// The user who posts it.
    pub user: &'static str,
    /// What an administrator can do.
    pub advice: &'static str,
}

impl Notice {
    /// The names of the masters that have posted it, each with its message. One may have left the cluster since.
    pub async fn list(&self, client: &kube::Client) -> Result<Vec<(String, String)>> {
        let list = send(client, Method::GET, &format!("{LEASES}?labelSelector={}", self.label), Vec::new()).await?;
        let read = |lease: Lease<'_>| {
            let message = lease.metadata().annotations().get(MESSAGE)?;
            Some((lease.spec().holder_identity()?.to_owned(), message.to_owned()))
        };
        Ok(LeaseList::of(&list).items().iter().filter_map(read).collect())
    }

    /// Creates the Lease, or changes its message.
    pub async fn post(&self, client: &kube::Client, master: &str, message: &str) -> Result<()> {
        let name = self.lease(master);
        let metadata = json!({"name": name, "labels": {self.label: "true"}, "annotations": {MESSAGE: message}});
        let spec = json!({"holderIdentity": master});
        let lease =
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec});
        let path = format!("{LEASES}/{name}?fieldManager={}&force=true", self.component);
        send(client, Method::PATCH, &path, lease.to_string().into_bytes()).await.map(drop)
    }

    /// Deletes the Lease, which may be that of an earlier run. Returns whether there was one.
    pub async fn withdraw(&self, client: &kube::Client, master: &str) -> Result<bool> {
        let is_posted = self.list(client).await?.iter().any(|(name, _)| name == master);
        if is_posted {
            send(client, Method::DELETE, &format!("{LEASES}/{}", self.lease(master)), Vec::new()).await?;
        }
        Ok(is_posted)
    }

    fn lease(&self, master: &str) -> String {
        format!("{}-{master}", self.component)
    }
}

async fn send(client: &kube::Client, method: Method, path: &str, body: Vec<u8>) -> Result<Value> {
    let kind = if method == Method::PATCH { "application/apply-patch+yaml" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, kind).body(body)?;
    Ok(timeout(REQUEST_TIMEOUT, client.request(request)).await??)
}
