//! Kubernetes' library of named string formats.

use apimachinery::names;
use apimachinery::structural::is_of_format;

use super::url::Url;
use crate::cost::{self, TRAVERSAL, only, scaled};
use crate::{Context, Error, Library, Opaque, Type, Value};

const NAME: &str = "kubernetes.NamedFormat";
const FORMAT: Type = Type::Opaque(NAME);

#[derive(Debug)]
struct Format {
    name: &'static str,
    /// The length of the regular expression that Kubernetes charges for.
    pattern_size: u64,
    problems: fn(&str) -> Vec<String>,
}

impl PartialEq for Format {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Opaque for Format {
    fn type_name(&self) -> &'static str {
        NAME
    }
}

/// Defines `FORMATS`, and a function `format.NAME()` for each.
macro_rules! formats {
    ($($name:literal, $pattern_size:literal, $problems:expr;)*) => {
        static FORMATS: &[Format] = &[$(Format { name: $name, pattern_size: $pattern_size, problems: $problems }),*];

        fn declare_constants(library: &mut Library) {
            $(library.global(concat!("format.", $name), &[], FORMAT, |_, _| {
                named($name).ok_or_else(Error::no_such_overload)
            });)*
        }
    };
}

formats! {
    "dns1123Label", 30, names::dns1123_label;
    "dns1123Subdomain", 60, names::dns1123_subdomain;
    "dns1035Label", 30, names::dns1035_label;
    "qualifiedName", 60, names::qualified_name;
    "dns1123LabelPrefix", 30, |text| names::dns1123_label(&completed(text));
    "dns1123SubdomainPrefix", 60, |text| names::dns1123_subdomain(&completed(text));
    "dns1035LabelPrefix", 30, |text| names::dns1035_label(&completed(text));
    "labelValue", 40, names::label_value;
    "uri", 1103, |text| Url::check(text).err().into_iter().collect();
    "uuid", 70, |text| unless("uuid", text, "does not match the UUID format");
    "byte", 84, |text| unless("byte", text, "invalid base64");
    "date", 71, |text| unless("date", text, "invalid date");
    "datetime", 71, |text| unless("datetime", text, "invalid datetime");
}

pub(super) fn declare(library: &mut Library) {
    declare_constants(library);
    library.global("format.named", &[Type::String], Type::optional(FORMAT), |cx, a| {
        named(a[0].as_str()?).map_or(Ok(Value::Optional(None)), |format| cx.some(format))
    });
    library
        .member("validate", &[FORMAT, Type::String], Type::optional(Type::list(Type::String)), validate)
        .cost(|_, a| cost::of_search(a[1].size(), a[0].as_opaque::<Format>().map_or(0, |format| format.pattern_size)))
        .estimate(|o| only(scaled(o[1].size, TRAVERSAL).saturating_mul(32)));
}

fn named(name: &str) -> Option<Value<'static>> {
    FORMATS.iter().find(|format| format.name == name).map(|format| Value::Opaque(format))
}

/// A name for a prefix that ends with a dash. Kubernetes replaces the dash and the byte before it.
fn completed(prefix: &str) -> String {
    match prefix.len() > 1 && prefix.ends_with('-') {
        true => format!("{}a", &prefix[..prefix.ceil_char_boundary(prefix.len() - 2)]),
        false => prefix.to_owned(),
    }
}

fn unless(format: &str, text: &str, problem: &str) -> Vec<String> {
    if is_of_format(format, text) { Vec::new() } else { vec![problem.to_owned()] }
}

fn validate<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let problems = (arguments[0].as_opaque::<Format>()?.problems)(arguments[1].as_str()?);
    if problems.is_empty() {
        return Ok(Value::Optional(None));
    }
    cx.some(super::collect(cx, problems.iter().map(|problem| cx.string(problem)))?)
}
