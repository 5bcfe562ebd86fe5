//! Dynamic admission of requests whose body is not the stored object: bindings, evictions, tokens and connections.
//!
//! As in Kubernetes 1.37, token and access reviews are exempt: a broken hook must not break authentication.

use api::status::Status;
use apimachinery::{
    Node, Object, percent,
    schema::FieldKind,
    view::{View as _, core::v1::PodProxyOptions},
};

use super::context::{Admitted, RequestContext};
use crate::{
    admission::{
        Operation,
        dynamic::request::{Freshness, Options, Request},
    },
    error::Result,
    request::query::Query,
};

/// Admits the body of a POST to a subresource.
pub(crate) async fn create(context: &RequestContext, body: &mut Object) -> Result<()> {
    let change = context.target().change(Operation::Create, None);
    let Some(hooks) = context.hooks(&change).await? else { return Ok(()) };
    let freshness = &Freshness::new(true, None);
    let request = Request { change, hooks, options: Options::Write(context.query()), freshness };
    Box::pin(request.admit(Some(body))).await
}

/// Admits `exec`, `attach`, `portforward` and `proxy`. The handler gets the options that the hooks have seen last.
pub(crate) async fn connect(context: &mut RequestContext) -> Result<()> {
    let Some(subresource) = context.subresource.filter(|subresource| subresource.is_connection()) else {
        return Ok(());
    };
    let change = context.target().change(Operation::Connect, None);
    let Some(hooks) = context.hooks(&change).await? else { return Ok(()) };
    let given = options(context, subresource.kind)?;
    let (mut admitted, freshness) = (given.clone(), &Freshness::new(true, None));
    Request { change, hooks, options: Options::Connect, freshness }.admit(Some(&mut admitted)).await?;

    if subresource.name == "proxy" {
        let path = PodProxyOptions::like(&admitted).path();
        if percent::decode(context.proxy_path()).as_deref() != Some(path) {
            let segments: Vec<String> = path.trim_start_matches('/').split('/').map(percent::encode).collect();
            context.admitted = Some(Admitted::ProxyPath(format!("/{}", segments.join("/"))));
        }
    } else if admitted != given {
        context.admitted = Some(Admitted::Query(Query::parse(&query(&admitted))?));
    }
    Ok(())
}

/// Resolves `..` and drops empty segments, as Kubernetes does before a policy sees a proxy's path.
fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }

    let slash = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    format!("/{}{slash}", segments.join("/"))
}

/// The options of a connection as an object of `kind`, such as PodExecOptions.
fn options(context: &RequestContext, kind: &str) -> Result<Object> {
    let mut options = Object::of("v1", kind).ok_or_else(|| Status::internal(format!("no type for {kind}")))?;
    if context.info().subresource() == "proxy" {
        let path =
            percent::decode(context.proxy_path()).ok_or_else(|| Status::bad_request("the path cannot be read"))?;
        if !path.is_empty() {
            PodProxyOptions::edit(&mut options).path().set(clean(&path));
        }
        return Ok(options);
    }

    let query = context.query();
    for (key, value) in query.pairs() {
        let Some((_, field)) = options.body.ty().field(key) else { continue };
        match field.kind {
            FieldKind::List(FieldKind::String) => options.body.list_at(field.name).push(value.into()),
            FieldKind::List(_) => {
                for port in value.split(',').filter(|port| !port.is_empty()) {
                    let invalid = |_| Status::bad_request(format!("ports: {port:?} is not a port number"));
                    options.body.list_at(field.name).push(i64::from(port.parse::<u16>().map_err(invalid)?).into());
                }
            }
            FieldKind::Bool => options.set(field.name, query.is_true(field.name)),
            _ => options.set(field.name, query.text(field.name)),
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
    fn a_policy_sees_where_a_proxys_path_leads() {
        for (path, expected) in [("/", "/"), ("/a/b/", "/a/b/"), ("//admin", "/admin"), ("/a/./../../admin", "/admin")]
        {
            assert_eq!(clean(path), expected, "{path}");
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
