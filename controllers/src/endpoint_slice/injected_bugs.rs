//! Injected bugs, for the simulation to detect.

use std::collections::BTreeSet;
use std::sync::Arc;

use apimachinery::env::{Env, InjectedBug};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};

use crate::pod_digest::backend::Backend;

/// Whether a bug leaves the slices as they are. None does where none is injected.
pub(super) fn leaves_alone(env: &Env, slices: &[EndpointSlice], pods: &[Arc<Backend>]) -> bool {
    let told = || slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    if env.has(InjectedBug::KeepPodsThatWent) {
        return pods.len() < told().count();
    }
    let of_endpoint = |endpoint: &Endpoint| {
        let uid = endpoint.target_ref.as_ref().and_then(|pod| pod.uid.clone());
        (uid, endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true))
    };
    let of_pod = |pod: &Arc<Backend>| (pod.target().uid, pod.is_ready && !pod.is_terminating);
    let same = || {
        let (told, pods): (BTreeSet<_>, BTreeSet<_>) =
            (told().map(of_endpoint).collect(), pods.iter().map(of_pod).collect());
        !slices.is_empty() && told == pods
    };
    env.has(InjectedBug::MissNewAddresses) && same()
}
