//! The field manager: names the manager of a write, and updates `metadata.managedFields`.

use api::{
    managed_fields::{self, ApplyError, Writer},
    status::Status,
};
use apimachinery::Object;
use http::{HeaderValue, header};

use crate::{
    error::{Error, Result},
    request::options::WriteOptions,
    rest::context::{Live, RequestContext},
};

const NAME: usize = 128;

/// Records what the manager changed. A write that changes nothing leaves every entry as it is.
pub(crate) fn update(context: &RequestContext, live: Option<&Live>, object: &mut Object, options: &WriteOptions) {
    with_writer(context, options, |writer| {
        managed_fields::update(writer, live.map(|live| &live.object), object);
    });
}

/// The live object with a configuration applied to it, defaults included.
pub(crate) fn apply(
    context: &RequestContext,
    live: Option<&Live>,
    config: &Object,
    options: &WriteOptions,
) -> Result<Object> {
    let applied = with_writer(context, options, |writer| {
        managed_fields::apply(writer, options.force == Some(true), live.map(|live| &live.object), config)
    });
    let mut object = applied.map_err(refused)?.object;
    context.resource.kind.default(&mut object);
    Ok(object)
}

fn with_writer<T>(context: &RequestContext, options: &WriteOptions, act: impl FnOnce(&Writer<'_>) -> T) -> T {
    let kind = context.resource.kind;
    let manager = manager(context, options);
    let api_version = kind.api_version();
    let now = apimachinery::time::format(context.env().now());
    let subresource = context.info().subresource();
    act(&Writer {
        manager: &manager,
        api_version: &api_version,
        subresource,
        now: &now,
        ignored: kind.reset_fields(subresource),
    })
}

/// The named manager, or the program that calls.
fn manager(context: &RequestContext, options: &WriteOptions) -> String {
    if !options.field_manager.is_empty() {
        return options.field_manager.clone();
    }
    let agent = context.headers().get(header::USER_AGENT).map_or_default(HeaderValue::as_bytes);
    let agent = String::from_utf8_lossy(agent);
    let program = agent.split('/').next().unwrap_or_default();
    let mut name: String = program.chars().filter(|letter| !letter.is_control()).collect();
    name.truncate(name.floor_char_boundary(NAME));
    if name.is_empty() { "unknown".to_owned() } else { name }
}

fn refused(error: ApplyError) -> Error {
    match error {
        ApplyError::Conflicts(conflicts) => Status::apply_conflicts(&conflicts).into(),
        ApplyError::ManagedFields | ApplyError::Duplicate(_) => Status::bad_request(error.to_string()).into(),
    }
}
