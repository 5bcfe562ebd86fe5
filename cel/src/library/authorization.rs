//! Kubernetes' authorizer library: `authorizer.group('').resource('pods').check('get').allowed()`.

use apimachinery::names;

use crate::authorizer::{Check, Decision};
use crate::cost::{NEW_LIST, TRAVERSAL, only, scaled};
use crate::{Arena, Context, Error, Library, Opaque, Type, Value};

const AUTHORIZER_NAME: &str = "kubernetes.authorization.Authorizer";
const PATH_NAME: &str = "kubernetes.authorization.PathCheck";
const GROUP_NAME: &str = "kubernetes.authorization.GroupCheck";
const RESOURCE_NAME: &str = "kubernetes.authorization.ResourceCheck";
const DECISION_NAME: &str = "kubernetes.authorization.Decision";
/// The type of the variable `authorizer`.
pub const AUTHORIZER: Type = Type::Opaque(AUTHORIZER_NAME);
/// The type of the variable `authorizer.requestResource`.
pub const RESOURCE_CHECK: Type = Type::Opaque(RESOURCE_NAME);
const PATH_CHECK: Type = Type::Opaque(PATH_NAME);
const GROUP_CHECK: Type = Type::Opaque(GROUP_NAME);
const DECISION: Type = Type::Opaque(DECISION_NAME);
/// An expression can afford two checks.
const CHECK_COST: u64 = 350_000;

/// A check that is being built.
#[derive(Debug, PartialEq)]
struct Builder {
    type_name: &'static str,
    check: Check,
}

impl Opaque for Builder {
    fn type_name(&self) -> &'static str {
        self.type_name
    }

    fn heap_bytes(&self) -> usize {
        let Check { group, resource, subresource, namespace, name, field_selector, label_selector, .. } = &self.check;
        let parts = [group, resource, subresource, namespace, name, field_selector, label_selector];
        parts.into_iter().chain(&self.check.path).map(String::len).sum()
    }
}

impl Opaque for Decision {
    fn type_name(&self) -> &'static str {
        DECISION_NAME
    }
}

/// The value of `authorizer`. Its checks go to [`Activation::authorizer`](crate::Activation::authorizer).
pub fn authorizer_value(arena: &Arena) -> Result<Value<'_>, Error> {
    arena.opaque(Builder { type_name: AUTHORIZER_NAME, check: Check::default() })
}

/// The value of `authorizer.requestResource`, given the resource of the request.
pub fn resource_check_value(arena: &Arena, check: Check) -> Result<Value<'_>, Error> {
    arena.opaque(Builder { type_name: RESOURCE_NAME, check })
}

pub(super) fn declare(library: &mut Library) {
    const S: Type = Type::String;
    library.member("serviceAccount", &[AUTHORIZER, S, S], AUTHORIZER, service_account);
    library.member("path", &[AUTHORIZER, S], PATH_CHECK, |cx, a| {
        require(cx, a[1], "path must not be empty")?;
        with(cx, a, PATH_NAME, |check| check.path.get_or_insert_default())
    });
    library.member("group", &[AUTHORIZER, S], GROUP_CHECK, |cx, a| with(cx, a, GROUP_NAME, |check| &mut check.group));
    library.member("resource", &[GROUP_CHECK, S], RESOURCE_CHECK, |cx, a| {
        require(cx, a[1], "resource must not be empty")?;
        with(cx, a, RESOURCE_NAME, |check| &mut check.resource)
    });
    let params = [RESOURCE_CHECK, S];
    library.member("subresource", &params, RESOURCE_CHECK, |cx, a| with(cx, a, RESOURCE_NAME, |c| &mut c.subresource));
    library.member("namespace", &params, RESOURCE_CHECK, |cx, a| with(cx, a, RESOURCE_NAME, |c| &mut c.namespace));
    library.member("name", &params, RESOURCE_CHECK, |cx, a| with(cx, a, RESOURCE_NAME, |c| &mut c.name));
    library
        .member("fieldSelector", &params, RESOURCE_CHECK, |cx, a| with(cx, a, RESOURCE_NAME, |c| &mut c.field_selector))
        .cost(|_, a| selector_cost(a[1].size()))
        .estimate(|o| only(selector_cost(o[1].size)));
    library
        .member("labelSelector", &params, RESOURCE_CHECK, |cx, a| with(cx, a, RESOURCE_NAME, |c| &mut c.label_selector))
        .cost(|_, a| selector_cost(a[1].size()))
        .estimate(|o| only(selector_cost(o[1].size)));
    for receiver in [PATH_CHECK, RESOURCE_CHECK] {
        library.member("check", &[receiver, S], DECISION, check).cost(|_, _| CHECK_COST).estimate(|_| only(CHECK_COST));
    }
    library.member("allowed", &[DECISION], Type::Bool, |_, a| Ok(Value::Bool(decision(a)?.allowed)));
    library.member("reason", &[DECISION], S, |_, a| Ok(Value::String(&decision(a)?.reason)));
    library.member("errored", &[DECISION], Type::Bool, |_, a| Ok(Value::Bool(decision(a)?.error.is_some())));
    library.member("error", &[DECISION], S, |_, a| Ok(Value::String(decision(a)?.error.as_deref().unwrap_or(""))));
}

/// Parsing, and a list and a struct for every two bytes.
fn selector_cost(size: u64) -> u64 {
    scaled(scaled(size, 0.5), 50.0).saturating_add(scaled(size, TRAVERSAL) + NEW_LIST)
}

fn decision<'a>(arguments: &[Value<'a>]) -> Result<&'a Decision, Error> {
    arguments[0].as_opaque()
}

fn require(cx: &Context<'_, '_>, text: Value<'_>, if_blank: &'static str) -> Result<(), Error> {
    cx.work(text.as_str()?.len() / 8)?;
    if text.as_str()?.trim().is_empty() { Err(Error::new(if_blank)) } else { Ok(()) }
}

/// The receiver's check with one field set to the argument.
fn with<'a>(
    cx: &Context<'a, '_>,
    arguments: &[Value<'a>],
    type_name: &'static str,
    field: fn(&mut Check) -> &mut String,
) -> Result<Value<'a>, Error> {
    let mut check = arguments[0].as_opaque::<Builder>()?.check.clone();
    arguments[1].as_str()?.clone_into(field(&mut check));
    cx.opaque(Builder { type_name, check })
}

fn service_account<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (namespace, name) = (arguments[1].as_str()?, arguments[2].as_str()?);
    if name.len() > names::SUBDOMAIN_MAX || !names::dns1123_subdomain(name).is_empty() {
        return Err(Error::new("Invalid service account name"));
    }
    if namespace.len() > names::LABEL_MAX || !names::dns1123_label(namespace).is_empty() {
        return Err(Error::new("Invalid service account namespace"));
    }
    let check = Check { service_account: Some((namespace.to_owned(), name.to_owned())), ..Check::default() };
    cx.opaque(Builder { type_name: AUTHORIZER_NAME, check })
}

fn check<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let authorizer = cx.authorizer().ok_or_else(|| Error::new("no authorizer is available to this expression"))?;
    let verb = arguments[1].as_str()?.to_owned();
    cx.opaque(authorizer.check(&Check { verb, ..arguments[0].as_opaque::<Builder>()?.check.clone() }))
}
