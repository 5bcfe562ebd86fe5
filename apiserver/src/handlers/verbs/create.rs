//! POST: creates an object, with a given or generated name.

use api::status::{Reason, Status};
use apimachinery::view::{self, View as _, meta::v1::ObjectMeta};
use axum::{body::Body, response::Response};
use http::StatusCode;

use super::{check_namespace, decode};
use crate::{
    error::Result,
    registry::random,
    request::options::WriteOptions,
    rest::{
        context::{Live, RequestContext},
        write::{Draft, Presence, Subject, write_as},
    },
};

/// How many generated names are tried.
const NAMES: usize = 8;

pub(super) async fn create(context: &RequestContext, body: Body) -> Result<Response> {
    let options = WriteOptions::parse(context.query(), "CreateOptions")?;
    let mut object = decode(context, body, &options).await?;
    check_namespace(context, &mut object)?;
    context.resource.kind.default(&mut object);
    let mut name = object.name().to_owned();
    let base = view::metadata(&object).generate_name();
    if name.is_empty() && base.is_empty() && context.resource.kind.names_nameless {
        name = random::uuid(context.env());
    }
    let generated = name.is_empty() && !base.is_empty();
    let mut tries = 0;
    loop {
        let name = if generated { random::name(context.env(), base) } else { name.clone() };
        let draft = |_: Option<&Live>| {
            let mut object = object.clone();
            if generated {
                ObjectMeta::edit(object.metadata_mut()).name().set(name.as_str());
            }
            Ok(Draft { object, owned: false, revision: None })
        };
        tries += 1;
        let subject = if generated { Subject::Unnamed } else { Subject::Object };
        match write_as(context.new_object(&name)?, Presence::Absent, &options, &draft, subject).await {
            Err(error) if generated && error.0.reason == Some(Reason::AlreadyExists) => {
                if tries == NAMES {
                    return Err(Status::no_unique_name(context.resource.kind.resource(), &name).into());
                }
            }
            written => return Ok(context.answer_written(StatusCode::CREATED, written?)),
        }
    }
}
