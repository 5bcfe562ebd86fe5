//! Node admission, as in the kubelet: a pod fails immediately if it does not fit, does not match the node, or asks for
//! forbidden privileges.
//!
//! A pod that asks for something which this node does not implement is not rejected here but held Pending
//! ([`fields`]): its controller would replace a failed pod without end.

mod claims;
pub(crate) mod fields;
mod sysctls;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
use apimachinery::pod_resources::Qos;
use client::matching;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::node::v1::RuntimeClass;
use node_agent_runtime::runtime::Runtime;
use parking_lot::Mutex;

use super::{Rejection, resources, security, spec_of, uid};
use crate::base::runtime_handlers::{self, Handler};
use claims::Claim;

/// The pods that this node has admitted, and its rules for more.
pub(crate) struct Admission {
    sysctls: sysctls::Allowlist,
    /// By pod UID.
    claims: Mutex<BTreeMap<String, Claim>>,
    /// The resizes that wait for room, oldest first. Locked after `claims`.
    deferred: Mutex<Vec<Deferred>>,
}

struct Deferred {
    uid: String,
    /// Who gets room first: by priority, then Guaranteed pods.
    rank: (i32, bool),
    claim: Claim,
}

impl Admission {
    /// The error names the flag to correct.
    pub(crate) fn new(allowed_unsafe_sysctls: &[String]) -> Result<Self, String> {
        let sysctls = sysctls::Allowlist::new(allowed_unsafe_sysctls)?;
        Ok(Self { sysctls, claims: Mutex::default(), deferred: Mutex::default() })
    }

    /// Counts a pod that was admitted before the agent started.
    pub(crate) fn keep(&self, pod: &Pod) {
        self.claims.lock().insert(uid(pod).to_owned(), Claim::of(pod));
    }

    /// Frees the resources and host ports of a pod.
    pub(crate) fn release(&self, uid: &str) {
        self.claims.lock().remove(uid);
        self.withdraw_resize(uid);
    }

    /// Ends the wait of a deferred resize.
    pub(crate) fn withdraw_resize(&self, uid: &str) {
        self.deferred.lock().retain(|waiting| waiting.uid != uid);
    }

    /// Changes an admitted pod's share to what it requests now. The reason of a refusal is `Infeasible` or `Deferred`.
    pub(crate) fn resize(&self, pod: &Pod, node: &Node) -> Result<(), Rejection> {
        let mut claims = self.claims.lock();
        let Some(old) = claims.get(uid(pod)) else { return Ok(()) };
        let mut deferred = self.deferred.lock();
        let rank = (super::priority(pod), resources::qos(pod) == Qos::Guaranteed);
        let position = deferred.iter().position(|waiting| waiting.uid == uid(pod)).unwrap_or(deferred.len());
        let new = Claim::of(pod);

        // The resizes that come before this one, and fit, count as granted: their pods ask again within a second.
        let is_before = |(index, it): &(usize, &Deferred)| it.rank > rank || (it.rank == rank && *index < position);
        let mut before: Vec<&Deferred> = deferred.iter().enumerate().filter(is_before).map(|(_, it)| it).collect();
        before.sort_by_key(|waiting| Reverse(waiting.rank));
        let mut shares: BTreeMap<&str, &Claim> = claims.iter().map(|(uid, claim)| (uid.as_str(), claim)).collect_map();
        for waiting in before {
            let Some(held) = shares.remove(waiting.uid.as_str()) else { continue };
            let fits = waiting.claim.fits_resized(held, &shares.values().copied().collect::<Vec<_>>(), node).is_ok();
            shares.insert(&waiting.uid, if fits { &waiting.claim } else { held });
        }
        shares.remove(uid(pod));
        // What they will give up is not free yet.
        let held: Vec<&Claim> = claims.iter().filter(|(key, _)| *key != uid(pod)).map(|(_, claim)| claim).collect();
        let promised: Vec<&Claim> = shares.into_values().collect();
        let decision = new.fits_resized(old, &held, node).and_then(|()| new.fits_resized(old, &promised, node));

        deferred.retain(|waiting| waiting.uid != uid(pod));
        match &decision {
            Ok(()) => drop(claims.insert(uid(pod).to_owned(), new)),
            Err(refusal) if refusal.reason == "Deferred" => {
                deferred.insert(position, Deferred { uid: uid(pod).to_owned(), rank, claim: new });
            }
            Err(_) => {}
        }
        decision
    }

    /// Why a pod may not get a sandbox on this node, whenever it was admitted.
    pub(crate) fn forbidden(&self, runtime: &Runtime, pod: &Pod) -> Option<Rejection> {
        self.sysctls.rejection(pod).or_else(|| other_system(pod)).or_else(|| security::rejection(runtime, pod))
    }

    /// Takes the pod's share of the node, if it fits and matches.
    pub(crate) fn claim(&self, pod: &Pod, node: &Node) -> Result<(), Rejection> {
        let mut claims = self.claims.lock();
        let new = Claim::of(pod);
        let others: Vec<&Claim> = claims.iter().filter(|(key, _)| *key != uid(pod)).map(|(_, claim)| claim).collect();
        new.fits(&others, node)?;
        matches(pod, node)?;
        claims.insert(uid(pod).to_owned(), new);
        Ok(())
    }
}

/// What runs the pod's containers, or why it has to wait. `flags` are the values of `--oci-runtime`.
pub(crate) async fn handler<F>(
    pod: &Pod,
    flags: &[String],
    read: impl FnOnce(String) -> F,
) -> Result<Handler, Rejection>
where
    F: Future<Output = Result<RuntimeClass, kube::Error>>,
{
    let name = spec_of(pod).runtime_class_name.as_deref().filter(|name| !name.is_empty());
    let Some(name) = name else { return Ok(Handler::BuiltIn) };
    let refusal = |message: String| Rejection::new(fields::REASON, message);
    let class = read(name.to_owned()).await;
    let class = class.map_err(|error| refusal(format!("cannot read RuntimeClass {name:?}: {error}")))?;
    runtime_handlers::find(flags, &class.handler).ok_or_else(|| {
        let known: Vec<String> = runtime_handlers::all(flags).into_iter().map(|(handler, _)| handler).collect();
        refusal(format!(
            "no runtime for {:?} is configured: install it on the node or name it with the agent's --oci-runtime, or give \
             RuntimeClass {name:?} one of the handlers {}",
            class.handler,
            known.join(", ")
        ))
    })
}

fn other_system(pod: &Pod) -> Option<Rejection> {
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/os"));
    if label.is_some_and(|system| system != "linux") {
        let message = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
        return Some(Rejection::new("PodOSSelectorNodeLabelDoesNotMatch", message));
    }
    spec_of(pod).os.as_ref().filter(|system| system.name != "linux")?;
    Some(Rejection::new("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"))
}

fn matches(pod: &Pod, node: &Node) -> Result<(), Rejection> {
    let Some(spec) = &pod.spec else { return Ok(()) };
    let none = BTreeMap::new();
    let name = node.metadata.name.as_deref().unwrap_or_default();
    if !matching::selects_node(spec, name, node.metadata.labels.as_ref().unwrap_or(&none)) {
        return Err(predicate("NodeAffinity", "node(s) didn't match Pod's node affinity/selector"));
    }
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    if taints.any(|taint| taint.effect == "NoExecute" && !matching::is_tolerated(spec, taint)) {
        return Err(predicate("TaintToleration", "node(s) had taints that the pod didn't tolerate"));
    }
    Ok(())
}

fn predicate(name: &str, why: &str) -> Rejection {
    Rejection::new(name, format!("Predicate {name} failed: {why}"))
}

#[cfg(test)]
mod tests;
