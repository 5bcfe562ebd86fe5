//! Token and access reviews. They are evaluated on creation and never stored.

use api::status::{Grouped, Status};
use apimachinery::{
    Map, Node, Object,
    collect::CollectMap as _,
    view::{
        View as _,
        authentication::v1::{SelfSubjectReview, TokenReview, UserInfoMut},
        authorization::v1::{
            FieldSelectorAttributes, LabelSelectorAttributes, SelfSubjectRulesReview, SubjectAccessReview,
            SubjectAccessReviewSpec,
        },
        meta::v1::{FieldSelectorRequirement, LabelSelectorRequirement},
    },
};
use axum::{body::Body, response::Response};
use http::StatusCode;

use crate::{
    access::authorization::Attributes,
    error::Result,
    handlers::verbs,
    request::{options::WriteOptions, user::UserInfo},
    rest::{context::RequestContext, field_manager},
};

/// Reads a question, answers it and forgets it.
pub(crate) async fn create(context: &RequestContext, body: Body) -> Result<Response> {
    let options = WriteOptions::parse(context.query(), "CreateOptions")?;
    let kind = context.resource.kind;
    let mut review = verbs::decode(context, body, &options).await?;
    verbs::check_namespace(context, &mut review)?;
    field_manager::update(context, None, &mut review, &options);
    let errors = kind.validate(&review);
    if !errors.is_empty() {
        // Kubernetes names neither the kind nor the object here.
        return Err(Status::invalid(Grouped::new(kind.group, ""), "", &errors).into());
    }

    // No part of a result that the client has sent may pass for the server's.
    review.body.remove("status");
    match (kind.group, kind.plural) {
        ("authentication.k8s.io", "selfsubjectreviews") => {
            let mut review = SelfSubjectReview::edit(&mut review);
            review.metadata().creation_timestamp().set(apimachinery::time::format(context.env().now()));
            set_user(&mut review.status().user_info(), context.user());
        }
        ("authentication.k8s.io", "tokenreviews") => Box::pin(token(context, &mut review)).await?,
        ("authorization.k8s.io", "selfsubjectrulesreviews") => rules(context, &mut review)?,
        ("authorization.k8s.io", "selfsubjectaccessreviews") => access(context, &mut review, context.user()).await,
        ("authorization.k8s.io", "subjectaccessreviews" | "localsubjectaccessreviews") => {
            let subject = subject(SubjectAccessReview::like(&review).spec());
            access(context, &mut review, &subject).await;
        }
        _ => return Err(Status::method_not_supported(Grouped::new(kind.group, kind.plural), "create").into()),
    }
    Ok(context.answer(StatusCode::CREATED, review))
}

async fn access(context: &RequestContext, review: &mut Object, user: &UserInfo) {
    let spec = SubjectAccessReview::like(&*review).spec();
    let fields = field_selector(spec.resource_attributes().field_selector());
    let labels = label_selector(spec.resource_attributes().label_selector());
    let attributes = attributes(spec, &fields, &labels);
    let verdict = context.server.authorizer.decide(user, &attributes).await;
    let mut review = SubjectAccessReview::edit(review);
    review.status().allowed().set(verdict.allowed);
    if verdict.is_denied() {
        review.status().denied().set(true);
    }
    let reason = verdict.reason(user);
    if !reason.is_empty() {
        review.status().reason().set(reason);
    }
    if let Some(error) = verdict.error() {
        review.status().evaluation_error().set(error);
    }
}

fn attributes<'a>(
    spec: SubjectAccessReviewSpec<'a>,
    field_selector: &'a str,
    label_selector: &'a str,
) -> Attributes<'a> {
    if let Some(asked) = spec.non_resource_attributes().present() {
        return Attributes { verb: asked.verb(), path: asked.path(), ..Attributes::default() };
    }
    let asked = spec.resource_attributes();
    Attributes {
        verb: asked.verb(),
        is_resource: true,
        group: asked.group(),
        version: asked.version(),
        namespace: asked.namespace(),
        resource: asked.resource(),
        subresource: asked.subresource(),
        name: asked.name(),
        field_selector,
        label_selector,
        ..Attributes::default()
    }
}

/// A selector of the question as a query would have it. A requirement that no query can express is left out.
fn field_selector(selector: FieldSelectorAttributes<'_>) -> String {
    let escaped = |value: &str| value.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    let term = |requirement: FieldSelectorRequirement<'_>| {
        let key = requirement.key();
        match (requirement.operator(), requirement.values().to_vec().as_slice()) {
            ("In", &[value]) => Some(format!("{key}={}", escaped(value))),
            ("NotIn", &[value]) => Some(format!("{key}!={}", escaped(value))),
            _ => None,
        }
    };
    let terms: Vec<String> = selector.requirements().iter().filter_map(term).collect();
    if terms.is_empty() { selector.raw_selector().to_owned() } else { terms.join(",") }
}

/// The same for labels.
fn label_selector(selector: LabelSelectorAttributes<'_>) -> String {
    let term = |requirement: LabelSelectorRequirement<'_>| {
        let key = requirement.key();
        let values = requirement.values().to_vec().join(",");
        match requirement.operator() {
            "In" => Some(format!("{key} in ({values})")),
            "NotIn" => Some(format!("{key} notin ({values})")),
            "Exists" => Some(key.to_owned()),
            "DoesNotExist" => Some(format!("!{key}")),
            _ => None,
        }
    };
    let terms: Vec<String> = selector.requirements().iter().filter_map(term).collect();
    if terms.is_empty() { selector.raw_selector().to_owned() } else { terms.join(",") }
}

fn subject(spec: SubjectAccessReviewSpec<'_>) -> UserInfo {
    UserInfo {
        name: spec.user().to_owned(),
        uid: spec.uid().to_owned(),
        groups: spec.groups().to_strings(),
        extra: spec.extra().iter().map(|(key, values)| (key.to_owned(), values.to_strings())).collect_map(),
    }
}

fn set_user(shown: &mut UserInfoMut<'_>, user: &UserInfo) {
    shown.username().set(user.name.as_str());
    if !user.uid.is_empty() {
        shown.uid().set(user.uid.as_str());
    }
    shown.groups().set(user.groups.clone());
    if !user.extra.is_empty() {
        let extra: Map = user.extra.iter().map(|(key, values)| (key.as_str(), Node::from(values.clone()))).collect();
        shown.extra().set(extra);
    }
}

async fn token(context: &RequestContext, review: &mut Object) -> Result<()> {
    let mut review = TokenReview::edit(review);
    let spec = review.view().spec();
    if spec.token().is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication").into());
    }
    let authenticator = &context.server.authenticator;
    let mut audiences = spec.audiences().to_strings();
    if audiences.is_empty() {
        audiences = authenticator.audiences().to_vec();
    }
    let result = authenticator.review(spec.token(), &audiences).await;
    match result {
        Ok(verified) => {
            review.status().authenticated().set(true);
            set_user(&mut review.status().user(), &verified.user);
            audiences.retain(|audience| verified.audiences.contains(audience));
            review.status().audiences().set(audiences);
        }
        Err(error) => review.status().error().set(error.to_string()),
    }
    Ok(())
}

/// Every rule the caller holds in a namespace, and nothing of the question.
fn rules(context: &RequestContext, review: &mut Object) -> Result<()> {
    let mut review = SelfSubjectRulesReview::edit(review);
    let namespace = review.view().spec().namespace().to_owned();
    if namespace.is_empty() {
        return Err(Status::bad_request("no namespace on request").into());
    }
    review.metadata().unset();
    review.spec().unset();
    let mut status = review.status();
    status.resource_rules().set(Node::List(Vec::new()));
    status.non_resource_rules().set(Node::List(Vec::new()));
    context.server.authorizer.roles.read().visit(context.user(), &namespace, |rule| {
        if rule.non_resource_urls.is_empty() {
            status.resource_rules().push_with(|item| {
                item.verbs().set(rule.verbs.clone());
                item.api_groups().set(rule.api_groups.clone());
                item.resources().set(rule.resources.clone());
                if !rule.resource_names.is_empty() {
                    item.resource_names().set(rule.resource_names.clone());
                }
            });
        } else {
            status.non_resource_rules().push_with(|item| {
                item.verbs().set(rule.verbs.clone());
                item.non_resource_urls().set(rule.non_resource_urls.clone());
            });
        }
        false
    });
    let is_incomplete = context.server.authorizer.webhook_for(context.user()).is_some();
    status.incomplete().set(is_incomplete);
    if is_incomplete {
        status.evaluation_error().set("the authorization webhook cannot list what it allows or denies");
    }
    Ok(())
}
