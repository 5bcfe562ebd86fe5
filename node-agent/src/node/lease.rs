//! The node's heartbeat: renews its Lease in `kube-node-lease` every few seconds. If the renewals stop, the control
//! plane marks the node unreachable, and the shims of fenced pods kill them. The leader acknowledges most renewals from memory.

use std::time::Duration;

use apimachinery::heartbeat::{NAMESPACE, QUERY};
use apimachinery::view::{View as _, coordination::v1 as view};
use apimachinery::{clock, fence};
use http::{Request, header};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use node_agent_runtime::runtime::Deadline;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::base::api_errors::ErrorLog;
use crate::node::fence::Fences;
use crate::node::status::{self, Inputs};

/// After a failed renewal the next try comes soon: the duration covers three of the usual intervals only.
const RETRY: Duration = Duration::from_millis(500);
/// After the node's name in `holderIdentity`, this makes the node lifecycle controller wait longer for the next renewal, which
/// removes it. A longer `leaseDurationSeconds` would also delay the replacement of fenced pods.
const RESTARTING: &str = ":restarting";
/// How long a stopping agent waits for the masters to take that announcement.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Renews the Lease until `stop`, and then announces a restart if it is one.
pub(crate) async fn run(node: &Inputs, fences: &Fences, stop: &CancellationToken, is_restart: impl Fn() -> bool) {
    let leases: Api<Lease> = Api::namespaced(node.config.client.clone(), NAMESPACE);
    let give_up = async {
        stop.cancelled().await;
        if is_restart() {
            tokio::time::sleep(ANNOUNCEMENT_TIMEOUT).await;
        }
    };
    let work = async {
        keep_renewing(node, fences, &leases, stop).await;
        if is_restart() {
            let mut lease = renewal(node, fences);
            view::Lease::edit(&mut lease)
                .spec()
                .holder_identity()
                .set(format!("{}{RESTARTING}", node.config.node_name));
            if let Err(error) =
                leases.patch(&node.config.node_name, &PatchParams::default(), &Patch::Merge(lease)).await
            {
                tracing::warn!(%error, "cannot announce the restart, so a slow one makes the node NotReady");
            }
        }
    };
    tokio::select! {
        () = give_up => {}
        () = work => {}
    }
}

/// Registers the node again if that was deleted. `stop` interrupts no request, which might overtake the announcement.
async fn keep_renewing(node: &Inputs, fences: &Fences, leases: &Api<Lease>, stop: &CancellationToken) {
    let config = &node.config;
    let mut errors = ErrorLog::with_refusals("renew the node's lease");
    while !stop.is_cancelled() {
        // From before the request: the control plane counts from when it arrives, however late the response is.
        let deadline = Deadline::after(fences.timeout());
        // A renewal that hangs must not use up the time of the next ones.
        let renewed = tokio::time::timeout(config.lease_renewal, renew(node, fences, leases)).await;
        let renewed = renewed.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into())));
        node.contact.observe(&renewed);
        match renewed {
            Ok(()) => {
                fences.renewed(deadline);
                errors.succeeded();
                // A renewal shows at once whether contact is really lost.
                stop.run_until_cancelled(node.contact.unless_lost(tokio::time::sleep(config.lease_renewal))).await;
            }
            Err(error) => {
                errors.failed(&error);
                stop.run_until_cancelled(tokio::time::sleep(RETRY)).await;
            }
        }
    }
}

async fn renew(node: &Inputs, fences: &Fences, leases: &Api<Lease>) -> Result<(), kube::Error> {
    let name = &node.config.node_name;
    let mut lease = renewal(node, fences);
    let request = Request::patch(format!("{}/{name}?{QUERY}", leases.resource_url()))
        .header(header::CONTENT_TYPE, "application/merge-patch+json")
        .body(lease.to_string().into_bytes())
        .map_err(kube::Error::HttpError)?;
    match node.config.client.request::<Lease>(request).await {
        Ok(_) => Ok(()),
        // The Lease is deleted with its Node, which may have to be registered again, under another uid.
        Err(kube::Error::Api(status)) if status.code == 404 => {
            let uid = status::try_register(node).await?;
            let mut editor = view::Lease::edit(&mut lease);
            let mut metadata = editor.metadata();
            metadata.name().set(name.as_str());
            // A null means something only in a patch.
            metadata.annotations().remove(fence::LEASE_ANNOTATION);
            metadata
                .owner_references()
                .push_json(json!({ "apiVersion": "v1", "kind": "Node", "name": name, "uid": uid }));
            let lease = serde_json::from_value(lease).map_err(kube::Error::SerdeError)?;
            leases.create(&PostParams::default(), &lease).await.map(drop)
        }
        Err(error) => Err(error),
    }
}

/// The annotation repeats `renewTime`, so it lapses when an agent of an older release renews the Lease.
fn renewal(node: &Inputs, fences: &Fences) -> Value {
    let config = &node.config;
    let now = clock::now().strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string();
    let enforced = if fences.is_trustworthy(&node.runtime) { now.as_str() } else { "" };
    json!({
        "metadata": { "annotations": { fence::HEARTBEAT_ANNOTATION: enforced, fence::LEASE_ANNOTATION: null } },
        "spec": {
            "holderIdentity": config.node_name,
            "leaseDurationSeconds": config.lease_duration.as_secs(),
            "renewTime": now,
        },
    })
}
