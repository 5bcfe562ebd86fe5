//! `LimitRange`: defaults and bounds for the resources of a namespace's pods, containers and claims.

use apimachinery::{
    names,
    object::Object,
    quantity::Quantity,
    schema::types,
    validation::{Errors, Path, Value},
    value::{Map, Struct},
    view::{
        Any, Entries, Place, View as _,
        core::v1::{LimitRange, LimitRangeItem},
    },
};

use super::resource_name::{check_any, is_overcommit_allowed, read};
use crate::groups::core::v1::pod_spec::check_container_resource_name;
use crate::strategy::Kind;
use crate::table::NAME_AND_CREATION;

const POD: &str = "Pod";
const CONTAINER: &str = "Container";
const CLAIM: &str = "PersistentVolumeClaim";

/// The kind.
pub static KIND: Kind = Kind {
    plural: "limitranges",
    short_names: &["limits"],
    columns: NAME_AND_CREATION,
    names_nameless: true,
    create_on_update: true,
    defaults,
    check,
    ..Kind::BASE.for_type(&types::CORE_V1_LIMIT_RANGE)
};

/// For containers the maximum is what they get, and what they get is what they ask for; else the minimum.
fn defaults(limits: &mut Struct) {
    for mut item in LimitRange::edit(limits).spec().limits().iter_mut().filter(|item| item.view().type_() == CONTAINER)
    {
        fill(item.view().max().as_map().cloned(), &mut item.default());
        fill(item.view().default().as_map().cloned(), &mut item.default_request());
        fill(item.view().min().as_map().cloned(), &mut item.default_request());
    }
}

fn fill(from: Option<Map>, to: &mut Place<'_>) {
    for (name, quantity) in from.iter().flat_map(Map::iter) {
        to.member(name).set_default(quantity.clone());
    }
}

fn check(limits: &Object, errors: &mut Errors) {
    let path = Path::SPEC.field("limits");
    let mut seen: Vec<&str> = Vec::new();
    for (path, item) in path.items(LimitRange::of(limits).spec().limits()) {
        let kind = item.type_();
        check_type(kind, &path.field("type"), errors);
        if seen.contains(&kind) {
            errors.duplicate(&path.field("type"), kind);
        }
        seen.push(kind);
        check_item(item, kind, &path, errors);
    }
}

fn check_type(kind: &str, path: &Path<'_>, errors: &mut Errors) {
    let problems = names::qualified_name(kind);
    if problems.is_empty() && !kind.contains('/') && ![POD, CONTAINER, CLAIM].contains(&kind) {
        errors.invalid(path, kind, "must be a standard limit type or fully qualified");
    }
    errors.invalid_each(path, kind, problems);
}

fn check_item(item: LimitRangeItem<'_>, kind: &str, path: &Path<'_>, errors: &mut Errors) {
    let mut resources: Vec<&str> = Vec::new();
    for (field, amounts) in [
        ("max", item.max()),
        ("min", item.min()),
        ("default", item.default()),
        ("defaultRequest", item.default_request()),
        ("maxLimitRequestRatio", item.max_limit_request_ratio()),
    ] {
        let path = path.field(field);
        if kind == POD && field.starts_with("default") {
            if !amounts.is_empty() {
                errors.forbidden(&path, "may not be specified when `type` is 'Pod'");
            }
            continue;
        }
        for (name, amount) in amounts.iter() {
            let path = path.key(name);
            match kind {
                POD | CONTAINER => check_container_resource_name(name, &path, errors),
                _ => check_any(name, &path, errors),
            }
            read(amount, &path, errors);
            if !resources.contains(&name) {
                resources.push(name);
            }
        }
    }
    if kind == CLAIM && !item.min().keys().chain(item.max().keys()).any(|name| name == "storage") {
        let detail = "either minimum or maximum storage value is required, but neither was provided";
        errors.required(&path.field("limits"), detail);
    }
    for resource in resources {
        Limits::of(item, kind, resource).check(resource, path, errors);
    }
}

/// What an item says of one resource.
struct Limits {
    min: Option<Quantity>,
    max: Option<Quantity>,
    default: Option<Quantity>,
    request: Option<Quantity>,
    ratio: Option<Quantity>,
}

impl Limits {
    fn of<'a>(item: LimitRangeItem<'a>, kind: &str, resource: &str) -> Self {
        let amount = |amounts: Entries<'a, Any<'a>>| amounts.get(resource)?.as_quantity();
        let for_parts = |amounts| if kind == POD { None } else { amount(amounts) };
        Self {
            min: amount(item.min()),
            max: amount(item.max()),
            default: for_parts(item.default()),
            request: for_parts(item.default_request()),
            ratio: amount(item.max_limit_request_ratio()),
        }
    }

    fn check(&self, resource: &str, path: &Path<'_>, errors: &mut Errors) {
        let Self { min, max, default, request, .. } = *self;
        // The names in upstream's order; the value that is shown is not always the one that is at fault.
        let pairs = [
            ("min", "min", min, "max", max, min),
            ("defaultRequest", "min", min, "default request", request, request),
            ("defaultRequest", "default request", request, "max", max, request),
            ("defaultRequest", "default request", request, "default limit", default, request),
            ("default", "min", min, "default", default, min),
            ("default", "default", default, "max", max, max),
        ];
        for (field, low_name, low, high_name, high, shown) in pairs {
            if let (Some(low), Some(high), Some(shown)) = (low, high, shown)
                && low > high
            {
                let detail = format!("{low_name} value {low} is greater than {high_name} value {high}");
                errors.invalid(&path.field(field).key(resource), shown.to_string(), detail);
            }
        }
        self.check_ratio(&path.field("maxLimitRequestRatio").key(resource), errors);
        if let (Some(default), Some(request)) = (default, request)
            && !is_overcommit_allowed(resource)
            && default != request
        {
            let detail = format!("default value {default} must equal to defaultRequest value {request} in {resource}");
            errors.invalid(&path.field("defaultRequest").key(resource), request.to_string(), detail);
        }
    }

    fn check_ratio(&self, path: &Path<'_>, errors: &mut Errors) {
        let Some(ratio) = self.ratio else { return };
        let shown = || Value::Str(ratio.to_string());
        if ratio < Quantity::from_units(1) {
            errors.invalid(path, shown(), format!("ratio {ratio} is less than 1"));
        }
        if let (Some(min), Some(max)) = (self.min, self.max) {
            #[expect(clippy::cast_precision_loss, reason = "the ratio is told with six digits")]
            let limit = max.milli_value() as f64 / min.milli_value() as f64;
            #[expect(clippy::cast_precision_loss, reason = "as above")]
            let wanted = ratio.milli_value() as f64 / 1000.0;
            if wanted > limit {
                errors.invalid(path, shown(), format!("ratio {ratio} is greater than max/min = {limit:.6}"));
            }
        }
    }
}
