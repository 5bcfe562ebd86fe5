//! Dynamic admission of requests whose body is not the stored object: bindings, evictions, tokens and connections.
//!
//! As in Kubernetes 1.37, token and access reviews are exempt: a broken hook must not break authentication.

use api::{
    Node, Object,
    schema::FieldKind,
    status::Status,
    view::{View as _, core::v1::PodProxyOptions, meta::v1::ObjectMeta},
};
use apimachinery::percent;

use super::call::Call;
use crate::{
    admission::{
        Operation,
        dynamic::request::{Freshness, Options, Request},
    },
    error::Result,
    request::info::{is_true, query_pairs},
};

/// Admits the body of a POST to a subresource.
pub(crate) async fn create(call: &Call, body: &mut Object) -> Result<()> {
    let change = call.change(&call.info.name, Operation::Create, None);
    let Some(hooks) = call.hooks(&change).await? else { return Ok(()) };
    if !change.namespace.is_empty() && body.namespace().is_empty() {
        ObjectMeta::edit(body.metadata_mut()).namespace().set(change.namespace);
    }
    let freshness = &Freshness::new(true, None);
    let request = Request { change, hooks, options: Options::Write(call.query()), freshness };
    Box::pin(request.admit(Some(body))).await
}

/// Admits `exec`, `attach`, `portforward` and `proxy`. If a hook changes their options, the call's query is rewritten.
pub(crate) async fn connect(call: &mut Call) -> Result<()> {
    let Some(subresource) = call.subresource.filter(|subresource| subresource.is_connection()) else { return Ok(()) };
    let change = call.change(&call.info.name, Operation::Connect, None);
    let Some(hooks) = call.hooks(&change).await? else { return Ok(()) };
    let given = options(call, subresource.kind)?;
    let (mut admitted, freshness) = (given.clone(), &Freshness::new(true, None));
    Request { change, hooks, options: Options::Connect, freshness }.admit(Some(&mut admitted)).await?;
    if admitted == given {
        return Ok(());
    }
    let uri = if subresource.name == "proxy" {
        let path = call.parts.uri.path();
        let base = &path[..path.len() - proxy_path(call).len()];
        let segments: Vec<String> =
            PodProxyOptions::like(&admitted).path().trim_start_matches('/').split('/').map(percent::encode).collect();
        let query = call.parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        format!("{base}/{}{query}", segments.join("/"))
    } else {
        format!("{}?{}", call.parts.uri.path(), query(&admitted))
    };
    call.parts.uri = uri.parse().map_err(Status::internal)?;
    Ok(())
}

/// What follows `proxy` in the path, as it was sent; empty without a slash.
pub(crate) fn proxy_path(call: &Call) -> &str {
    after_proxy(call.parts.uri.path(), call.resource.kind.is_namespaced())
}

fn after_proxy(path: &str, namespaced: bool) -> &str {
    // /api/v1/namespaces/NS/pods/NAME/proxy and /api/v1/nodes/NAME/proxy
    let (mut rest, segments) = (path, if namespaced { 7 } else { 5 });
    for _ in 0..segments {
        rest = rest.trim_start_matches('/');
        rest = &rest[rest.find('/').unwrap_or(rest.len())..];
    }
    rest
}

/// The options of a connection as an object of `kind`, such as PodExecOptions.
fn options(call: &Call, kind: &str) -> Result<Object> {
    let mut options = Object::of("v1", kind).ok_or_else(|| Status::internal(format!("no type for {kind}")))?;
    if call.info.subresource == "proxy" {
        let slash = if proxy_path(call).ends_with('/') && !call.info.rest.is_empty() { "/" } else { "" };
        if !proxy_path(call).is_empty() {
            PodProxyOptions::edit(&mut options).path().set(format!("/{}{slash}", call.info.rest.join("/")));
        }
        return Ok(options);
    }
    for (key, value) in query_pairs(call.query()) {
        let Some((_, field)) = options.body.ty().field(&key) else { continue };
        match field.kind {
            FieldKind::List(FieldKind::String) => options.body.list_at(field.name).push(value.into()),
            FieldKind::List(_) => {
                for port in value.split(',').filter(|port| !port.is_empty()) {
                    let invalid = |_| Status::bad_request(format!("ports: {port:?} is not a port number"));
                    options.body.list_at(field.name).push(i64::from(port.parse::<u16>().map_err(invalid)?).into());
                }
            }
            FieldKind::Bool if is_true(&value) => options.set(field.name, true),
            FieldKind::Bool => {}
            // The first value counts, as it does for the handler.
            _ => drop(options.body.set_default(field.name, value)),
        }
    }
    options.body.drop_zeros();
    Ok(options)
}

/// The query string that stands for the options.
fn query(options: &Object) -> String {
    let mut pairs = Vec::new();
    for (field, node) in options.body.iter() {
        let values = if let Node::List(items) = node { items.as_slice() } else { std::slice::from_ref(node) };
        for value in values {
            let text = match value {
                Node::Bool(value) => value.to_string(),
                Node::Int(value) => value.to_string(),
                other => percent::encode(other.as_str().unwrap_or_default()),
            };
            pairs.push(format!("{}={text}", field.name));
        }
    }
    pairs.join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_of_the_path_is_passed_as_it_was_sent() {
        for (path, namespaced, expected) in [
            ("/api/v1/namespaces/a/pods/b/proxy", true, ""),
            ("/api/v1/namespaces/a/pods/b/proxy/", true, "/"),
            ("/api/v1/namespaces/a/pods/b/proxy/x%2Fy//z", true, "/x%2Fy//z"),
            ("/api/v1/nodes/n/proxy/pods", false, "/pods"),
        ] {
            assert_eq!(after_proxy(path, namespaced), expected, "{path}");
        }
    }

    #[test]
    fn changed_options_become_a_query() {
        let mut options = Object::of("v1", "PodExecOptions").unwrap();
        options.set("stdout", true);
        options.set("command", vec!["echo", "a&b"]);
        assert_eq!(query(&options), "stdout=true&command=echo&command=a%26b");
    }
}
