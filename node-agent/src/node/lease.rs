//! The node's heartbeat: renews its Lease in `kube-node-lease` every few seconds. If the renewals stop, the control
//! plane marks the node unreachable, and the shims of fenced pods kill them. The leader acknowledges most renewals from memory.
//!
//! Each renewal also names the nodes that this one observes, and those of them that it misses.

use std::time::Duration;

use apimachinery::clock;
use apimachinery::view::{View as _, coordination::v1 as view};
use http::{Request, header};
use k8s_openapi::api::coordination::v1::Lease;
use kontiki_api::{
    fence,
    heartbeat::{NAMESPACE, QUERY},
    node_loss::{HEARD_ANNOTATION, MISSED_AFTER, MISSED_ANNOTATION},
};
use kube::Api;
use kube::api::PostParams;
use node_agent_network::network::observations::Observations;
use node_agent_runtime::runtime::Deadline;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::base::api_errors::ErrorLog;
use crate::node::{Context, status};

/// After a failed renewal the next try comes soon: the duration covers three of the usual intervals only.
const RETRY: Duration = Duration::from_millis(500);

/// Since when this agent's renewals have succeeded without a gap that would let its Lease lapse.
#[derive(Default)]
struct Presence {
    since: Option<Instant>,
    last_renewal: Option<Instant>,
}

impl Presence {
    fn has_lapsed(&self) -> bool {
        self.last_renewal.is_none_or(|last| last.elapsed() >= MISSED_AFTER)
    }

    fn renewed(&mut self) {
        if self.has_lapsed() {
            self.since = Some(Instant::now());
        }
        self.last_renewal = Some(Instant::now());
    }

    /// An agent that was cut off has missed everybody, so it reports a node as missed only after being present for as long.
    fn report(&self, mut observations: Observations) -> Observations {
        if self.has_lapsed() || self.since.is_none_or(|since| since.elapsed() < MISSED_AFTER) {
            observations.heard.append(&mut observations.missed);
        }
        observations
    }
}

/// Renews the Lease until it is dropped, and registers the node again if that was deleted.
pub(crate) async fn run(node: &Context) {
    let config = &node.config;
    let leases: Api<Lease> = Api::namespaced(config.client.clone(), NAMESPACE);
    let mut errors = ErrorLog::with_refusals("renew the node's lease");
    let mut observations = node.network.observations();
    let mut presence = Presence::default();
    loop {
        let observed = observations.borrow().clone();
        let lease = renewal(node, presence.report(observed.clone()));

        // From before the request: the control plane counts from when it arrives, however late the response is.
        let deadline = Deadline::after(node.fences.timeout());
        // A renewal that hangs must not use up the time of the next ones.
        let renewed = tokio::time::timeout(config.lease_renewal, renew(node, &leases, lease)).await;
        let renewed = renewed.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into())));
        node.contact.observe(&renewed);
        match renewed {
            Ok(()) => {
                node.fences.renewed(deadline);
                errors.succeeded();
                presence.renewed();
                tokio::select! {
                    () = tokio::time::sleep(config.lease_renewal) => {}
                    // A renewal shows at once whether contact is really lost.
                    () = node.contact.lost() => {}
                    // The leader's verdict waits for this news.
                    Ok(_) = observations.wait_for(|now| now.missed != observed.missed) => {}
                }
            }
            Err(error) => {
                errors.failed(&error);
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

async fn renew(node: &Context, leases: &Api<Lease>, mut lease: Value) -> Result<(), kube::Error> {
    let name = &node.config.node_name;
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
            metadata
                .owner_references()
                .push_json(json!({ "apiVersion": "v1", "kind": "Node", "name": name, "uid": uid }));
            let lease = serde_json::from_value(lease).map_err(kube::Error::SerdeError)?;
            leases.create(&PostParams::default(), &lease).await.map(drop)
        }
        Err(error) => Err(error),
    }
}

/// The annotation repeats `renewTime`, so it lapses when anybody else renews the Lease.
fn renewal(node: &Context, observed: Observations) -> Value {
    let config = &node.config;
    let now = clock::now().strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string();
    let enforced = if node.fences.is_trustworthy(&node.runtime) { now.as_str() } else { "" };
    json!({
        "metadata": {
            "annotations": {
                fence::HEARTBEAT_ANNOTATION: enforced,
                HEARD_ANNOTATION: Vec::from_iter(observed.heard).join(","),
                MISSED_ANNOTATION: Vec::from_iter(observed.missed).join(","),
            },
        },
        "spec": {
            "holderIdentity": config.node_name,
            "leaseDurationSeconds": config.lease_duration.as_secs(),
            "renewTime": now,
        },
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_agent_that_was_cut_off_reports_nobody_as_missed_for_a_grace_period() {
        let mut observed = Observations::default();
        observed.missed.insert("n2".to_owned());
        let mut presence = Presence::default();

        let mut reported = Vec::new();
        for seconds in [0, 3, 3, 3, 3, 9, 10, 3, 3, 3, 3] {
            advance(Duration::from_secs(seconds)).await;
            let report = presence.report(observed.clone());
            assert_eq!(report.heard.len() + report.missed.len(), 1);
            reported.push(report.missed.len());
            presence.renewed();
        }
        assert_eq!(reported, [0, 0, 0, 0, 1, 1, 0, 0, 0, 0, 1]);
    }
}
