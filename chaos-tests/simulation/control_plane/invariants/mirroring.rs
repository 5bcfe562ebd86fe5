//! A mirrored EndpointSlice holds only addresses that its Endpoints have had, and in the end those that they have.

use std::collections::BTreeSet;

use super::Evidence;
use crate::control_plane::object_history::Object;

const ENDPOINTS: &str = "endpoints/default/outside";
const SLICES: &str = "discovery.k8s.io/endpointslices/default/outside-";

pub(super) fn check(evidence: &Evidence) -> Result<(), String> {
    let history = &evidence.history;
    let mut known = BTreeSet::new();
    for event in &history.events {
        let Some(object) = &event.after else { continue };
        if event.key == ENDPOINTS {
            known.extend(written(object));
        } else if event.key.starts_with(SLICES)
            && let Some(address) = mirrored(object).find(|address| !known.contains(address))
        {
            return Err(format!("{} has {address} at {}, which nobody wrote", event.key, event.revision));
        }
    }
    let has_service = !history.last("services/default/outside").is_empty();
    let wanted: Vec<&str> = history.last(ENDPOINTS).into_iter().filter(|_| has_service).flat_map(written).collect();
    let mut found: Vec<&str> = history.last(SLICES).into_iter().flat_map(mirrored).collect();
    found.sort_unstable();
    if found == wanted { Ok(()) } else { Err(format!("in the end slices have {found:?}, Endpoints {wanted:?}")) }
}

fn written(endpoints: &Object) -> impl Iterator<Item = &str> {
    let addresses = endpoints.json["subsets"][0]["addresses"].as_array().into_iter().flatten();
    addresses.filter_map(|address| address["ip"].as_str())
}

fn mirrored(slice: &Object) -> impl Iterator<Item = &str> {
    let endpoints = slice.json["endpoints"].as_array().into_iter().flatten();
    endpoints.filter_map(|endpoint| endpoint["addresses"][0].as_str())
}
