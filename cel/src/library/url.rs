//! Kubernetes' URL library.

use super::collect;
use crate::cost;
use crate::{Context, Error, Library, Opaque, Type, Value};

mod parse;

pub(super) use parse::Url;

const NAME: &str = "kubernetes.URL";
const URL: Type = Type::Opaque(NAME);

impl Opaque for Url {
    fn type_name(&self) -> &'static str {
        NAME
    }

    fn heap_bytes(&self) -> usize {
        self.bytes()
    }
}

pub(super) fn declare(library: &mut Library) {
    cost::transforms(library.global("url", &[Type::String], URL, |cx, a| {
        let failed = |why| Error::new(format!("URL parse error during conversion from string: {why}"));
        cx.opaque(Url::parse(a[0].as_str()?).map_err(failed)?)
    }));
    library.global("isURL", &[Type::String], Type::Bool, |cx, a| {
        let text = a[0].as_str()?;
        cx.work(10 + text.len() / 2)?;
        Ok(Value::Bool(Url::check(text).is_ok()))
    });
    library.member("getScheme", &[URL], Type::String, |_, a| Ok(Value::String(&a[0].as_opaque::<Url>()?.scheme)));
    library.member("getHost", &[URL], Type::String, |_, a| Ok(Value::String(&a[0].as_opaque::<Url>()?.host)));
    library.member("getEscapedPath", &[URL], Type::String, |_, a| Ok(Value::String(&a[0].as_opaque::<Url>()?.path)));
    library.member("getHostname", &[URL], Type::String, |cx, a| Ok(Value::String(host_and_port(cx, a[0])?.0)));
    library.member("getPort", &[URL], Type::String, |cx, a| Ok(Value::String(host_and_port(cx, a[0])?.1)));
    library.member("getQuery", &[URL], Type::map(Type::String, Type::list(Type::String)), query);
}

fn host_and_port<'a>(cx: &Context<'a, '_>, url: Value<'a>) -> Result<(&'a str, &'a str), Error> {
    let url = url.as_opaque::<Url>()?;
    cx.work(url.host.len() / 16)?;
    Ok(url.host_and_port())
}

fn query<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let url = arguments[0].as_opaque::<Url>()?;
    // Each parameter may have two bytes, and takes two strings.
    cx.arena().check_room(url.bytes().saturating_mul(32))?;
    cx.work(url.bytes() * 2)?;
    let mut entries = Vec::new();
    for (name, values) in url.query() {
        entries.push((cx.string(&name)?, collect(cx, values.iter().map(|value| cx.string(value)))?));
    }
    cx.map(&entries)
}
