//! Estimates what a request will cost before it runs, for flow control.

use crate::{
    handlers::verbs::history,
    registry::storage::read::Selection,
    request::flow_control::{Cost, Load},
    request::{
        info::RequestInfo,
        negotiation::{self, MediaType},
        options::ListOptions,
    },
    response::encode,
    rest::{context::RequestContext, heartbeat},
};

/// A write takes milliseconds from this size of its body or its object on.
const HEAVY_WRITE: usize = 64 * 1024;
/// So does a list that has to look into so many bytes.
const HEAVY_LIST: usize = 512 * 1024;
/// What an object counts as in a list that only copies it.
const COPIED_OBJECT: usize = 64;
/// The objects whose size stands for that of a collection's objects.
const SAMPLE: usize = 8;
const CHEAP: Cost = Cost { bytes: 0, response_bytes: 0, load: Load::Unknown };

/// Of a path that is no resource.
pub(crate) fn of_path(info: &RequestInfo, is_health: bool) -> Cost {
    match is_health {
        true => Cost { load: Load::Trivial, ..CHEAP },
        false if info.path().starts_with("/openapi/") => Cost { load: Load::Heavy, ..CHEAP },
        false => CHEAP,
    }
}

/// Of a request for a resource with this body.
pub(crate) fn of(context: &RequestContext, body: &[u8]) -> Cost {
    match context.verb() {
        "list" | "deletecollection" => {
            ListOptions::parse(context.query(), false).map_or(CHEAP, |options| of_list(context, &options))
        }
        "get" if history::is_requested(context) => {
            Cost { response_bytes: history::BYTES_MAX, load: Load::Heavy, ..CHEAP }
        }
        _ if context.info().is_mutating() => {
            let bytes = body.len().max(stored_bytes(context));
            let heavy = bytes > HEAVY_WRITE || may_have_aliases(context, body) || checks_schema(context);
            let load = match heavy {
                true => Load::Heavy,
                // The small writes of this master's own controllers.
                false if context.fence().is_some() => Load::Trivial,
                false => ordinary_load(context.info()),
            };
            // The response is the object, and cannot be refused once the write has taken effect.
            Cost { bytes, response_bytes: bytes, load }
        }
        _ => Cost { load: ordinary_load(context.info()), ..CHEAP },
    }
}

/// Sets apart the requests by which a node or a leader keeps its Lease: a late one makes the node NotReady, or ends the leadership.
fn ordinary_load(info: &RequestInfo) -> Load {
    let is_lease = info.resource() == heartbeat::PLURAL && info.group() == heartbeat::GROUP;
    if is_lease && matches!(info.verb(), "get" | "update" | "patch") { Load::Lease } else { Load::Unknown }
}

/// Of one page of a list, or of a watch's initial events.
pub(crate) fn of_list(context: &RequestContext, options: &ListOptions) -> Cost {
    let (count, average) = collection(context);
    let count = pods_of_node(context, options).map_or(count, |pods| pods.min(count));
    let selects = !options.label_selector.is_empty() || !options.field_selector.is_empty();
    let returned = if options.limit == 0 { count } else { count.min(options.limit) };
    let scanned = if selects { count } else { returned };
    let copies = context.verb() == "list"
        && !selects
        && !context.resource.encrypted
        && encode::is_copied(&context.resource, context.encoding);
    let work = scanned * if copies { COPIED_OBJECT } else { average };
    let load = if work > HEAVY_LIST { Load::Heavy } else { Load::Unknown };
    Cost { bytes: scanned * average, response_bytes: returned * average, load }
}

/// How many pods a list of one node's pods reads. One at an earlier revision may have to read them all.
fn pods_of_node(context: &RequestContext, options: &ListOptions) -> Option<usize> {
    let is_current = options.continue_token.is_empty() && matches!(options.resource_version.as_str(), "" | "0");
    if !is_current || options.field_selector.is_empty() {
        return None;
    }
    let selection = Selection::parse(&context.resource, options).ok()?;
    Some(
        context
            .server
            .authorizer
            .node
            .pods_on(&context.resource, selection.node()?, context.namespace(), i64::MAX)?
            .len(),
    )
}

/// How many objects a list goes through, and their average size.
pub(crate) fn collection(context: &RequestContext) -> (usize, usize) {
    let kind = context.resource.kind;
    let is_one = !context.name().is_empty() && (!kind.is_namespaced() || !context.namespace().is_empty());
    if is_one || !kind.stored {
        return (0, 0);
    }
    let sample =
        context.server.storage.view().prefix(context.resource.prefix(context.namespace()).as_bytes(), b"", SAMPLE, 0);
    sample.map_or((0, 0), |sample| {
        let bytes: usize = sample.kvs.iter().map(|row| row.value.len()).sum();
        (sample.kvs.len() + sample.remaining, bytes / sample.kvs.len().max(1))
    })
}

/// A small patch of a large object costs as much as writing all of it.
fn stored_bytes(context: &RequestContext) -> usize {
    if context.name().is_empty() || context.verb() == "update" && context.subresource.is_none() {
        return 0;
    }
    let key = context.target().key();
    context.server.storage.view().get(key.as_bytes()).map_or(0, |row| row.value.len())
}

/// Checking even a small CRD can take long: its rules are evaluated on its defaults.
fn checks_schema(context: &RequestContext) -> bool {
    context.resource.kind.group == "apiextensions.k8s.io" && context.subresource.is_none() && context.fence().is_none()
}

fn may_have_aliases(context: &RequestContext, body: &[u8]) -> bool {
    body.contains(&b'&')
        && body.contains(&b'*')
        && (context.info().applies() || negotiation::body_media(context.headers()) == Some(MediaType::Yaml))
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    #[test]
    fn only_requests_that_keep_a_lease_are_set_apart() {
        for (method, group, rest, expected) in [
            (Method::PATCH, "coordination.k8s.io", "leases/l?heartbeat=true", Load::Lease),
            (Method::PUT, "coordination.k8s.io", "leases/l", Load::Lease),
            (Method::GET, "coordination.k8s.io", "leases/l", Load::Lease),
            (Method::GET, "coordination.k8s.io", "leases?watch=1", Load::Unknown),
            (Method::DELETE, "coordination.k8s.io", "leases/l", Load::Unknown),
            (Method::PUT, "coordination.k8s.io", "leasecandidates/l", Load::Unknown),
            (Method::PUT, "example.com", "leases/l", Load::Unknown),
        ] {
            let uri = format!("/apis/{group}/v1/namespaces/a/{rest}").parse().unwrap();
            assert_eq!(ordinary_load(&RequestInfo::new(&method, &uri)), expected, "{method} {uri}");
        }
    }
}
