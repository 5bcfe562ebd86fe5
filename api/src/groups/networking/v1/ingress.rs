//! `Ingress`: routes external HTTP requests to Services by host and path.

use apimachinery::{
    facts::class::INGRESS_CLASS_ANNOTATION as CLASS_ANNOTATION,
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path, Value},
    view::{
        List, View as _,
        networking::v1::{Ingress, IngressLoadBalancerIngress, IngressRule},
    },
};

use crate::strategy::{Generation, Kind, Subresource};
use crate::table::{Cell, age_column, column, name_column};
use crate::warnings::Warnings;

mod rules;

/// Hosts that are shown before the rest is counted.
const SHOWN_MAX: usize = 3;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "ingresses",
    short_names: &["ing"],
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        column("Class", "The ingress class."),
        column("Hosts", "Host names that are served."),
        column("Address", "The load balancer's addresses."),
        column("Ports", "The ports that are served."),
        age_column(),
    ],
    cells,
    generation: Generation::Spec,
    check,
    check_create,
    check_status_update,
    warnings,
    ..Kind::BASE.for_type(&types::NETWORKING_V1_INGRESS)
};

fn warnings(ingress: &Object, warnings: &mut Warnings) {
    if ingress.annotation(CLASS_ANNOTATION).is_some() && Ingress::like(ingress).spec().ingress_class_name().is_none() {
        warnings.say(format!(
            "annotation \"{CLASS_ANNOTATION}\" is deprecated, please use 'spec.ingressClassName' instead"
        ));
    }
}

fn cells(ingress: &Object) -> Vec<Cell> {
    let spec = Ingress::like(ingress).spec();
    let class = spec.ingress_class_name().unwrap_or("<none>");
    let ports = if spec.tls().is_empty() { "80" } else { "80, 443" };
    vec![
        class.into(),
        hosts(spec.rules()).into(),
        addresses(Ingress::like(ingress).status().load_balancer().ingress()).into(),
        ports.into(),
    ]
}

fn hosts(rules: List<'_, IngressRule<'_>>) -> String {
    let named = rules.iter().map(|rule| rule.host()).filter(|host| !host.is_empty());
    let shown: Vec<&str> = named.take(SHOWN_MAX).collect();
    match (shown.len(), rules.len()) {
        (0, _) => "*".to_owned(),
        (SHOWN_MAX, all) if all > SHOWN_MAX => format!("{} + {} more...", shown.join(","), all - SHOWN_MAX),
        _ => shown.join(","),
    }
}

fn addresses(ingress: List<'_, IngressLoadBalancerIngress<'_>>) -> String {
    let address = |ingress: IngressLoadBalancerIngress<'_>| match ingress.ip() {
        "" => ingress.hostname().to_owned(),
        ip => ip.to_owned(),
    };
    let mut all: Vec<String> = ingress.iter().map(address).filter(|address| !address.is_empty()).collect();
    all.sort();
    all.dedup();
    all.join(",")
}

fn check(ingress: &Object, errors: &mut Errors) {
    let spec = Ingress::like(ingress).spec();
    let path = Path::SPEC;
    let (all, backend) = (spec.rules(), spec.default_backend().present());
    if all.is_empty() && backend.is_none() {
        errors.invalid(&path, Value::text("null"), "either `defaultBackend` or `rules` must be specified");
    }
    if let Some(backend) = backend {
        rules::check_backend(backend, &path.field("defaultBackend"), errors);
    }
    rules::check_rules(all, &path.field("rules"), errors);
    rules::check_tls(spec.tls(), &path.field("tls"), errors);
    errors.check_if_set(&path.field("ingressClassName"), spec.ingress_class_name(), names::dns1123_subdomain);
}

fn check_create(ingress: &Object, errors: &mut Errors) {
    let class = Ingress::like(ingress).spec().ingress_class_name();
    if let (Some(annotation), Some(class)) = (ingress.annotation(CLASS_ANNOTATION), class)
        && annotation != class
    {
        let path = Path::Root.field("annotations");
        let detail = "must match `ingressClassName` when both are specified";
        errors.invalid(&path.field(CLASS_ANNOTATION), annotation, detail);
    }
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let stored = Ingress::like(old).status().load_balancer().ingress();
    let path = Path::STATUS.field("loadBalancer");
    let path = path.field("ingress");
    for (path, point) in path.items(Ingress::like(new).status().load_balancer().ingress()) {
        let (ip, host) = (point.ip(), point.hostname());
        if !stored.iter().any(|stored| stored.ip() == ip) {
            errors.check_unless_empty(&path.field("ip"), ip, names::ip);
        }
        if !host.is_empty() && !stored.iter().any(|stored| stored.hostname() == host) {
            errors.check(&path.field("hostname"), host, names::dns1123_subdomain);
            rules::check_no_address(host, &path.field("hostname"), errors);
        }
    }
}

#[cfg(test)]
mod tests;
