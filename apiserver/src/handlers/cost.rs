//! Estimates what a request will cost before it runs, for flow control.

use http::HeaderMap;

use crate::{
    flow_control::{Cost, Load},
    handlers::verbs::{history, patch},
    registry::storage::read::Selection,
    request::{
        info::RequestInfo,
        negotiation::{self, MediaType},
        options::ListOptions,
    },
    response::encode,
    rest::{call::Call, heartbeat},
};

/// A write takes milliseconds from this size of its body or its object on.
const HEAVY_WRITE: usize = 64 * 1024;
/// So does a list that has to look into so many bytes.
const HEAVY_LIST: usize = 512 * 1024;
/// What an object counts as in a list that only copies it.
const COPIED_OBJECT: usize = 64;
/// The objects whose size stands for that of a collection's objects.
const SAMPLE: usize = 8;
/// A Lease and a request for it count as small up to this size.
const SMALL_LEASE: usize = 4096;
const CHEAP: Cost = Cost { bytes: 0, response_bytes: 0, load: Load::Unknown };

/// Of a path that is no resource.
pub(crate) fn of_path(info: &RequestInfo, is_health: bool) -> Cost {
    match is_health {
        true => Cost { load: Load::Trivial, ..CHEAP },
        false if info.path.starts_with("/openapi/") => Cost { load: Load::Heavy, ..CHEAP },
        false => CHEAP,
    }
}

/// Of a request for a resource with this body.
pub(crate) fn of(call: &Call, body: &[u8]) -> Cost {
    match call.info.verb {
        "list" | "deletecollection" => {
            ListOptions::parse(call.query(), false).map_or(CHEAP, |options| of_list(call, &options))
        }
        "get" if history::is_requested(call) => Cost { response_bytes: history::BYTES_MAX, load: Load::Heavy, ..CHEAP },
        _ if keeps_lease(&call.info, &call.parts.headers, body) && is_small_lease(call, body) => {
            Cost { load: Load::Trivial, ..CHEAP }
        }
        _ if call.info.is_mutating() => {
            let bytes = body.len().max(stored_bytes(call));
            let heavy = bytes > HEAVY_WRITE || may_have_aliases(call, body) || checks_schema(call);
            let load = match heavy {
                true => Load::Heavy,
                // The small writes of this master's own controllers.
                false if call.fence().is_some() => Load::Trivial,
                false => Load::Unknown,
            };
            // The response is the object, and cannot be refused once the write has taken effect.
            Cost { bytes, response_bytes: bytes, load }
        }
        _ => CHEAP,
    }
}

/// Of one page of a list, or of a watch's initial events.
pub(crate) fn of_list(call: &Call, options: &ListOptions) -> Cost {
    let (count, average) = collection(call);
    let count = pods_of_node(call, options).map_or(count, |pods| pods.min(count));
    let selects = !options.label_selector.is_empty() || !options.field_selector.is_empty();
    let returned = if options.limit == 0 { count } else { count.min(options.limit) };
    let scanned = if selects { count } else { returned };
    let copies = call.info.verb == "list"
        && !selects
        && !call.resource.encrypted
        && encode::is_copied(&call.resource, call.encoding);
    let work = scanned * if copies { COPIED_OBJECT } else { average };
    let load = if work > HEAVY_LIST { Load::Heavy } else { Load::Unknown };
    Cost { bytes: scanned * average, response_bytes: returned * average, load }
}

/// How many pods a list of one node's pods reads. One at an earlier revision may have to read them all.
fn pods_of_node(call: &Call, options: &ListOptions) -> Option<usize> {
    let is_current = options.continue_token.is_empty() && matches!(options.resource_version.as_str(), "" | "0");
    if !is_current || options.field_selector.is_empty() {
        return None;
    }
    let selection = Selection::parse(&call.resource, options).ok()?;
    Some(call.server.authorizer.node.pods_on(&call.resource, selection.node()?, call.namespace(), i64::MAX)?.len())
}

/// How many objects a list goes through, and their average size.
pub(crate) fn collection(call: &Call) -> (usize, usize) {
    let kind = call.resource.kind;
    let is_one = !call.info.name.is_empty() && (!kind.is_namespaced() || !call.namespace().is_empty());
    if is_one || !kind.stored {
        return (0, 0);
    }
    let sample = call.server.storage.view().prefix(call.resource.prefix(call.namespace()).as_bytes(), b"", SAMPLE, 0);
    sample.map_or((0, 0), |sample| {
        let bytes: usize = sample.kvs.iter().map(|row| row.value.len()).sum();
        (sample.kvs.len() + sample.remaining, bytes / sample.kvs.len().max(1))
    })
}

/// A small patch of a large object costs as much as writing all of it.
fn stored_bytes(call: &Call) -> usize {
    if call.info.name.is_empty() || call.info.verb == "update" && call.subresource.is_none() {
        return 0;
    }
    size_of_named(call)
}

fn size_of_named(call: &Call) -> usize {
    let key = call.resource.key(call.namespace(), &call.info.name);
    call.server.storage.view().get(key.as_bytes()).map_or(0, |row| row.value.len())
}

/// Whether this is one of the requests by which a node or a leader keeps its Lease. They must not wait behind expensive work.
fn keeps_lease(info: &RequestInfo, headers: &HeaderMap, body: &[u8]) -> bool {
    info.resource == heartbeat::PLURAL
        && info.group == heartbeat::GROUP
        && matches!(info.verb, "get" | "update" | "patch")
        && body.len() <= SMALL_LEASE
        // Its copies can make a large object of a small body.
        && negotiation::body_type(headers) != patch::JSON
}

fn is_small_lease(call: &Call, body: &[u8]) -> bool {
    size_of_named(call) <= SMALL_LEASE && !may_have_aliases(call, body)
}

/// Checking even a small CRD can take long: its rules are evaluated on its defaults.
fn checks_schema(call: &Call) -> bool {
    call.resource.kind.group == "apiextensions.k8s.io" && call.subresource.is_none() && call.fence().is_none()
}

fn may_have_aliases(call: &Call, body: &[u8]) -> bool {
    body.contains(&b'&')
        && body.contains(&b'*')
        && (call.info.applies || negotiation::body_media(&call.parts.headers) == Some(MediaType::Yaml))
}

#[cfg(test)]
mod tests {
    use http::{Method, header::CONTENT_TYPE};

    use super::*;

    #[test]
    fn only_small_requests_for_one_lease_keep_it() {
        let (leases, merge) = ("/apis/coordination.k8s.io/v1/namespaces/a/leases", "application/merge-patch+json");
        let lease = &*format!("{leases}/l");
        for (method, path, media, bytes, expected) in [
            (Method::PATCH, &*format!("{lease}?heartbeat=true"), merge, 100, true),
            (Method::PUT, lease, "application/json", SMALL_LEASE, true),
            (Method::GET, lease, "", 0, true),
            (Method::PUT, lease, "application/json", SMALL_LEASE + 1, false),
            (Method::PATCH, lease, patch::JSON, 100, false),
            (Method::GET, leases, "", 0, false),
            (Method::DELETE, lease, "", 0, false),
            (Method::PATCH, "/apis/example.com/v1/namespaces/a/leases/l", merge, 100, false),
            (Method::PATCH, "/api/v1/namespaces/a/configmaps/l", merge, 100, false),
        ] {
            let info = RequestInfo::new(&method, &path.parse().unwrap());
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, media.parse().unwrap())]);
            assert_eq!(keeps_lease(&info, &headers, &vec![b' '; bytes]), expected, "{method} {path} {media} {bytes}");
        }
    }
}
