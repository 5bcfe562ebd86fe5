//! Kubernetes' library for semantic versions.

use crate::cost;
use crate::{Context, Error, Library, Opaque, Type, Value};

mod parse;

use parse::{Identifier, Version};

const NAME: &str = "kubernetes.Semver";
const SEMVER: Type = Type::Opaque(NAME);

impl Opaque for Version {
    fn type_name(&self) -> &'static str {
        NAME
    }

    fn heap_bytes(&self) -> usize {
        let text = |part: &Identifier| if let Identifier::Word(word) = part { word.len() } else { 0 };
        size_of_val(&self.pre_release[..]) + self.pre_release.iter().map(text).sum::<usize>()
    }
}

pub(crate) fn semver_value<'a>(cx: &Context<'a, '_>, text: &str) -> Result<Value<'a>, Error> {
    cx.opaque(Version::parse(text).map_err(Error::new)?)
}

pub(super) fn declare(library: &mut Library) {
    for params in [&[Type::String][..], &[Type::String, Type::Bool]] {
        cost::parses(library.global("semver", params, SEMVER, |cx, a| cx.opaque(parse(cx, a)?.map_err(Error::new)?)));
        cost::parses(library.global("isSemver", params, Type::Bool, |cx, a| Ok(Value::Bool(parse(cx, a)?.is_ok()))));
    }
    library.member("major", &[SEMVER], Type::Int, |_, a| number(a[0], 0));
    library.member("minor", &[SEMVER], Type::Int, |_, a| number(a[0], 1));
    library.member("patch", &[SEMVER], Type::Int, |_, a| number(a[0], 2));
    super::declare_order::<Version>(library, &SEMVER);
}

/// The version, or why the string is none.
fn parse(cx: &Context<'_, '_>, arguments: &[Value<'_>]) -> Result<Result<Version, String>, Error> {
    let text = arguments[0].as_str()?;
    cx.arena().check_room(text.len() / 2 * size_of::<Identifier>())?;
    let normalize = arguments.get(1).map_or(Ok(false), |normalize| normalize.as_bool())?;
    Ok(if normalize { Version::parse_normalized(text) } else { Version::parse(text) })
}

fn number(version: Value<'_>, index: usize) -> Result<Value<'_>, Error> {
    Ok(Value::Int(version.as_opaque::<Version>()?.numbers[index].cast_signed()))
}
