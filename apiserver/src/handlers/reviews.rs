//! Token and access reviews. They are evaluated on creation and never stored.

use api::{
    Map, Node, Object,
    status::{Grouped, Status},
};
use apimachinery::collect::CollectMap as _;
use axum::{body::Body, response::Response};
use http::StatusCode;

use crate::{
    authorization::Attributes,
    error::Result,
    handlers::verbs,
    request::{options::WriteOptions, user::UserInfo},
    rest::{call::Call, field_manager},
};

/// Reads a question, answers it and forgets it.
pub(crate) async fn create(call: &Call, body: Body) -> Result<Response> {
    let options = WriteOptions::parse(call.query(), "CreateOptions")?;
    let kind = call.resource.kind;
    let mut review = verbs::decode(call, body, &options).await?;
    verbs::check_namespace(call, &mut review)?;
    field_manager::update(call, None, &mut review, &options);
    let errors = kind.validate(&review);
    if !errors.is_empty() {
        // Kubernetes names neither the kind nor the object here.
        return Err(Status::invalid(Grouped::new(kind.group, ""), "", &errors).into());
    }
    match (kind.group, kind.plural) {
        ("authentication.k8s.io", "selfsubjectreviews") => {
            review.set("metadata.creationTimestamp", api::time::format(call.surroundings().now()));
            set_user(&mut review, "status.userInfo", &call.user);
        }
        ("authentication.k8s.io", "tokenreviews") => Box::pin(token(call, &mut review)).await?,
        ("authorization.k8s.io", "selfsubjectrulesreviews") => rules(call, &mut review)?,
        ("authorization.k8s.io", "selfsubjectaccessreviews") => access(call, &mut review, &call.user).await,
        ("authorization.k8s.io", "subjectaccessreviews" | "localsubjectaccessreviews") => {
            let subject = subject(&review);
            access(call, &mut review, &subject).await;
        }
        _ => return Err(Status::method_not_supported(Grouped::new(kind.group, kind.plural), "create").into()),
    }
    Ok(call.answer(StatusCode::CREATED, review))
}

async fn access(call: &Call, review: &mut Object, user: &UserInfo) {
    let (fields, labels) = (selector(review, "fieldSelector"), selector(review, "labelSelector"));
    let attributes = attributes(review, &fields, &labels);
    let verdict = call.server.authorizer.decide(user, &attributes).await;
    review.set("status.allowed", verdict.allowed);
    if verdict.is_denied() {
        review.set("status.denied", true);
    }
    let reason = verdict.reason(user);
    if !reason.is_empty() {
        review.set("status.reason", reason);
    }
    if let Some(error) = verdict.error() {
        review.set("status.evaluationError", error);
    }
}

fn attributes<'a>(review: &'a Object, field_selector: &'a str, label_selector: &'a str) -> Attributes<'a> {
    if let Some(asked) = review.at("spec.nonResourceAttributes") {
        return Attributes { verb: asked.str_at("verb"), path: asked.str_at("path"), ..Attributes::default() };
    }
    let field = |name: &str| review.str_at(&format!("spec.resourceAttributes.{name}"));
    Attributes {
        verb: field("verb"),
        is_resource: true,
        group: field("group"),
        version: field("version"),
        namespace: field("namespace"),
        resource: field("resource"),
        subresource: field("subresource"),
        name: field("name"),
        field_selector,
        label_selector,
        ..Attributes::default()
    }
}

/// A selector of the question as a query would have it. A requirement that no query can express is left out.
fn selector(review: &Object, name: &str) -> String {
    let Some(selector) = review.at(&format!("spec.resourceAttributes.{name}")) else { return String::new() };
    let escaped = |value: &str| value.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    let term = |requirement: &Node| {
        let key = requirement.str_at("key");
        let values: Vec<&str> = requirement.items_at("values").iter().filter_map(Node::as_str).collect();
        match (name, requirement.str_at("operator"), values.as_slice()) {
            ("fieldSelector", "In", &[value]) => Some(format!("{key}={}", escaped(value))),
            ("fieldSelector", "NotIn", &[value]) => Some(format!("{key}!={}", escaped(value))),
            ("labelSelector", "In", _) => Some(format!("{key} in ({})", values.join(","))),
            ("labelSelector", "NotIn", _) => Some(format!("{key} notin ({})", values.join(","))),
            ("labelSelector", "Exists", _) => Some(key.to_owned()),
            ("labelSelector", "DoesNotExist", _) => Some(format!("!{key}")),
            _ => None,
        }
    };
    let terms: Vec<String> = selector.items_at("requirements").iter().filter_map(term).collect();
    if terms.is_empty() { selector.str_at("rawSelector").to_owned() } else { terms.join(",") }
}

fn subject(review: &Object) -> UserInfo {
    let texts =
        |node: &Node| -> Vec<String> { node.items().iter().filter_map(Node::as_str).map(str::to_owned).collect() };
    let extra = review.at("spec.extra").and_then(Node::as_map);
    UserInfo {
        name: review.str_at("spec.user").to_owned(),
        uid: review.str_at("spec.uid").to_owned(),
        groups: review.at("spec.groups").map(texts).unwrap_or_default(),
        extra: extra.into_iter().flat_map(Map::iter).map(|(key, value)| (key.to_owned(), texts(value))).collect_map(),
    }
}

fn set_user(review: &mut Object, path: &str, user: &UserInfo) {
    review.set(&format!("{path}.username"), user.name.as_str());
    if !user.uid.is_empty() {
        review.set(&format!("{path}.uid"), user.uid.as_str());
    }
    review.set(&format!("{path}.groups"), user.groups.clone());
    if !user.extra.is_empty() {
        let extra: Map = user.extra.iter().map(|(key, values)| (key.as_str(), Node::from(values.clone()))).collect();
        review.set(&format!("{path}.extra"), extra);
    }
}

async fn token(call: &Call, review: &mut Object) -> Result<()> {
    if review.str_at("spec.token").is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication").into());
    }
    let authenticator = &call.server.authenticator;
    let mut audiences: Vec<String> =
        review.body.items_at("spec.audiences").iter().filter_map(Node::as_str).map(str::to_owned).collect();
    if audiences.is_empty() {
        audiences = authenticator.audiences().to_vec();
    }
    let result = authenticator.review(review.str_at("spec.token"), &audiences).await;
    match result {
        Ok(verified) => {
            review.set("status.authenticated", true);
            set_user(review, "status.user", &verified.user);
            audiences.retain(|audience| verified.audiences.contains(audience));
            review.set("status.audiences", audiences);
        }
        Err(error) => review.set("status.error", error.to_string()),
    }
    Ok(())
}

/// Every rule the caller holds in a namespace, and nothing of the question.
fn rules(call: &Call, review: &mut Object) -> Result<()> {
    let namespace = review.str_at("spec.namespace").to_owned();
    if namespace.is_empty() {
        return Err(Status::bad_request("no namespace on request").into());
    }
    for field in ["metadata", "spec"] {
        review.body.remove(field);
    }
    let (mut resources, mut paths) = (Vec::new(), Vec::new());
    let status = review.body.struct_at("status");
    call.server.authorizer.roles.read().visit(&call.user, &namespace, |rule| {
        let target = if rule.non_resource_urls.is_empty() { "resourceRules" } else { "nonResourceRules" };
        let Some(mut item) = status.new_item(target) else { return true };
        item.set("verbs", rule.verbs.clone());
        if rule.non_resource_urls.is_empty() {
            item.set("apiGroups", rule.api_groups.clone());
            item.set("resources", rule.resources.clone());
            if !rule.resource_names.is_empty() {
                item.set("resourceNames", rule.resource_names.clone());
            }
            resources.push(Node::Struct(item));
        } else {
            item.set("nonResourceURLs", rule.non_resource_urls.clone());
            paths.push(Node::Struct(item));
        }
        false
    });
    status.set("resourceRules", resources);
    status.set("nonResourceRules", paths);
    let is_incomplete = call.server.authorizer.webhook_for(&call.user).is_some();
    status.set("incomplete", is_incomplete);
    if is_incomplete {
        status.set("evaluationError", "the authorization webhook cannot list what it allows or denies");
    }
    Ok(())
}
