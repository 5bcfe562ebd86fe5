//! `scale`: reads and writes the replica count of any scalable kind.

use api::{
    kind::ScaleFields,
    status::{Grouped, Status},
};
use apimachinery::{
    Map, Node, Object,
    validation::{Errors, Path},
    view::{self, View as _, autoscaling::v1::Scale},
};
use axum::{body::Body, response::Response};
use http::StatusCode;

use super::expected;
use crate::{
    error::Result,
    handlers::verbs::{self, patch},
    request::{
        body::{self, Expected},
        options::{WriteOptions, parse_revision},
    },
    response::{encode, headers::respond},
    rest::{
        context::{Live, RequestContext},
        field_manager,
        write::{Draft, Drafter, Presence, Projection, Subject, write_as},
    },
};

pub(super) async fn serve(context: &RequestContext, body: Body) -> Result<Response> {
    let (Some(subresource), Some(fields)) = (context.subresource, &context.resource.kind.scale) else {
        return Err(Status::no_such_resource().into());
    };
    let scaler = Scaler { context, expected: expected(subresource)?, fields };
    match context.verb() {
        "get" => {
            parse_revision(context.query().text("resourceVersion"))?;
            let live = context.target().latest().await?;
            Ok(scaler.respond(&live.object, live.revision))
        }
        "update" => {
            let options = WriteOptions::parse(context.query(), "UpdateOptions")?;
            let wanted = verbs::decode_as(context, body, &scaler.expected, options.field_validation).await?;
            scaler.save(&options, &|_| Ok(wanted.clone())).await
        }
        _ if context.info().applies() => scaler.server_side_apply(body).await,
        _ => {
            let options = WriteOptions::parse(context.query(), "PatchOptions")?;
            let apply = patch::form(context)?;
            let bytes = body::read(body).await?;
            let patched = |scale: &Object| {
                let decoded = apply(scale, &bytes).map_err(|error| Status::bad_request(error.to_string()))?;
                Ok(decoded.object)
            };
            scaler.save(&options, &patched).await
        }
    }
}

/// One request for the Scale of an object.
struct Scaler<'a> {
    context: &'a RequestContext,
    expected: Expected<'a>,
    fields: &'a ScaleFields,
}

impl Scaler<'_> {
    async fn save(
        &self,
        options: &WriteOptions,
        wanted: &(dyn Fn(&Object) -> Result<Object> + Sync),
    ) -> Result<Response> {
        let draft = |live: Option<&Live>| {
            let live = live.ok_or_else(|| self.context.not_found())?;
            let mut wanted = wanted(&self.scale(&live.object, live.revision))?;
            verbs::check_namespace(self.context, &mut wanted)?;
            verbs::check_name(self.context, &wanted)?;
            self.check_metadata(&wanted, live)?;

            let mut object = live.object.clone();
            set_replicas(&mut object, self.fields, self.replicas(&wanted)?.unwrap_or_default());
            let revision = parse_revision(wanted.resource_version())?.filter(|revision| *revision > 0);
            Ok(Draft { object, owned: false, revision })
        };
        self.write(options, &draft).await
    }

    /// Applies the count as a configuration of the object itself, so that whoever applies either owns the same field.
    async fn server_side_apply(&self, body: Body) -> Result<Response> {
        let context = self.context;
        let options = WriteOptions::parse(context.query(), "PatchOptions")?;
        let (mut wanted, _) = patch::configuration(context, body, &self.expected, &options).await?;
        Scale::edit(&mut wanted).metadata().name().set(context.name());
        let revision = parse_revision(wanted.resource_version())?.filter(|revision| *revision > 0);

        let kind = context.resource.kind;
        let mut applied = Object::new(&kind.api_version(), kind.kind, kind.ty);
        if let Some(replicas) = self.replicas(&wanted)? {
            set_replicas(&mut applied, self.fields, replicas);
        }

        let draft = |live: Option<&Live>| {
            self.check_metadata(&wanted, live.ok_or_else(|| context.not_found())?)?;
            let object = field_manager::apply(context, live, &applied, &options)?;
            Ok(Draft { object, owned: true, revision })
        };
        self.write(&options, &draft).await
    }

    /// None of a Scale's metadata is stored, but its UID is a precondition.
    fn check_metadata(&self, wanted: &Object, live: &Live) -> Result<()> {
        verbs::update::check_identity(self.context, wanted, Some(live))?;
        self.check(wanted, &self.context.resource.kind.validate_metadata(wanted))
    }

    /// The count that a Scale asks for. An apply tells an absent count from 0, which a view does not.
    fn replicas(&self, wanted: &Object) -> Result<Option<i64>> {
        let replicas = wanted.body.i64_at("spec.replicas");
        let mut errors = Errors::default();
        if let Some(negative @ ..0) = replicas {
            errors.invalid(&Path::SPEC.field("replicas"), negative, "must be greater than or equal to 0");
        }
        self.check(wanted, &errors).map(|()| replicas)
    }

    fn check(&self, wanted: &Object, errors: &Errors) -> Result<()> {
        if errors.is_empty() {
            return Ok(());
        }
        Err(Status::invalid(Grouped::new(self.expected.group, self.expected.kind), wanted.name(), errors).into())
    }

    async fn write(&self, options: &WriteOptions, draft: Drafter<'_>) -> Result<Response> {
        let written =
            write_as(self.context.target(), Presence::Present, options, draft, Subject::Projected(self)).await?;
        let revision = written.object.resource_version().parse().unwrap_or_default();
        Ok(self.respond(&written.object, revision))
    }

    fn respond(&self, object: &Object, revision: i64) -> Response {
        let encoding = self.context.encoding;
        respond(StatusCode::OK, encoding, encode::body(&self.scale(object, revision), encoding).into())
    }

    /// The Scale of an object.
    fn scale(&self, object: &Object, revision: i64) -> Object {
        let api_version = format!("{}/{}", self.expected.group, self.expected.version);
        let mut scale = Object::new(&api_version, self.expected.kind, self.expected.ty);
        scale.set_resource_version(revision);
        let mut editor = Scale::edit(&mut scale);
        let mut metadata = editor.metadata();
        metadata.name().set(object.name());
        metadata.namespace().set(object.namespace());
        metadata.uid().set(object.uid());
        metadata.creation_timestamp().copy_from(view::metadata(object).creation_timestamp());
        metadata.make_struct().drop_zeros();
        if let Some(replicas) = object.body.i64_at(self.fields.replicas) {
            editor.spec().replicas().set(replicas);
        }
        // The status of a custom resource without a schema is one of its unknown fields.
        let at = |path: &str| path.split_once('.').and_then(|(first, rest)| object.body.member(first)?.at(rest));
        editor.status().replicas().set(at(self.fields.status_replicas).and_then(Node::as_i64).unwrap_or_default());
        match at(self.fields.selector) {
            // A custom resource has it as text.
            Some(Node::Str(selector)) => editor.status().selector().set(&**selector),
            Some(selector) => {
                let selector = apimachinery::selector::LabelSelector::from_object(selector).unwrap_or_default();
                editor.status().selector().set(selector.to_string());
            }
            None => {}
        }
        scale
    }
}

/// Policies and webhooks see the Scale, not the scaled object.
impl Projection for Scaler<'_> {
    fn project(&self, object: &Object) -> Object {
        let mut scale = self.scale(object, object.resource_version().parse().unwrap_or_default());
        scale.body.drop_zeros();
        scale
    }

    fn merge(&self, scale: &Object, object: &mut Object) -> Result<()> {
        let count = self.replicas(scale)?.unwrap_or_default();
        if object.body.i64_at(self.fields.replicas).unwrap_or_default() != count {
            set_replicas(object, self.fields, count);
        }
        Ok(())
    }
}

/// Sets the wanted count, below maps that may not be there yet.
fn set_replicas(object: &mut Object, fields: &ScaleFields, replicas: i64) {
    let (mut path, name) = fields.replicas.rsplit_once('.').unwrap_or(("", fields.replicas));
    if object.body.ty().field(path.split('.').next().unwrap_or_default()).is_none() {
        // A schema that has no such field keeps no such value.
        return;
    }
    let mut place: Option<&mut Node> = None;
    while let Some(step) = path.split('.').next().filter(|step| !step.is_empty()) {
        path = path.get(step.len() + 1..).unwrap_or_default();
        let below = match place {
            None => object.body.entry(step),
            Some(Node::Struct(value)) => value.entry(step),
            Some(Node::Map(map)) => {
                if map.get(step).is_none() {
                    map.insert(step, Map::default());
                }
                match map.get_mut(step) {
                    Some(below) => below,
                    None => return,
                }
            }
            Some(_) => return,
        };
        place = Some(below);
    }
    match place {
        Some(Node::Struct(value)) => value.set(name, replicas),
        Some(Node::Map(map)) => drop(map.insert(name, replicas)),
        _ => {}
    }
}
