//! `Ingress` v1beta1: a view of `networking.k8s.io/v1` with another schema. A backend is a flat service name and port,
//! and the default backend is `backend`.

use apimachinery::{
    schema::types,
    value::Struct,
    view::{
        View as _,
        extensions::v1beta1::{
            HTTPIngressPath, HTTPIngressPathMut, Ingress, IngressBackend, IngressBackendMut, IngressRule,
            IngressRuleMut,
        },
        networking::v1 as networking,
    },
};

use crate::groups::networking::v1::ingress as present;
use crate::strategy::{Conversion, Kind};

/// The kind.
pub static KIND: Kind = Kind {
    ty: &types::EXTENSIONS_V1BETA1_INGRESS,
    conversion: Some(Conversion { to_stored, from_stored }),
    defaults,
    // Everything is checked as it is stored, so the paths in errors are those of the present version.
    check: |ingress, errors| (present::KIND.check)(&KIND.to_stored(ingress.clone()), errors),
    ..Kind::removed(&present::KIND, "extensions", "v1beta1", "v1.14", "v1.22")
};

/// A path meant what whoever served it took it for.
fn defaults(ingress: &mut Struct) {
    for mut rule in Ingress::edit(ingress).spec().rules().iter_mut() {
        for mut path in rule.http().paths().iter_mut() {
            path.path_type().set_default("ImplementationSpecific");
        }
    }
}

fn to_stored(served: Struct) -> Struct {
    let from = Ingress::of(&served);
    let mut stored = common_part(from, networking::Ingress::TYPE);
    let mut to = networking::Ingress::edit(&mut stored);
    backend_to_stored(from.spec().backend(), &mut to.spec().default_backend());
    for rule in from.spec().rules() {
        to.spec().rules().push_with(|made| {
            copy_rule(rule, &mut IngressRule::edit(&mut **made));
            for path in rule.http().paths() {
                made.http().paths().push_with(|made| {
                    copy_path(path, &mut HTTPIngressPath::edit(&mut **made));
                    backend_to_stored(path.backend(), &mut made.backend());
                });
            }
        });
    }
    stored
}

fn from_stored(stored: Struct) -> Struct {
    let from = networking::Ingress::of(&stored);
    let mut served = common_part(Ingress::like(from), Ingress::TYPE);
    let mut to = Ingress::edit(&mut served);
    backend_from_stored(from.spec().default_backend(), &mut to.spec().backend());
    for rule in from.spec().rules() {
        to.spec().rules().push_with(|made| {
            copy_rule(IngressRule::like(rule), made);
            for path in rule.http().paths() {
                made.http().paths().push_with(|made| {
                    copy_path(HTTPIngressPath::like(path), made);
                    backend_from_stored(path.backend(), &mut made.backend());
                });
            }
        });
    }
    served
}

/// An Ingress of type `ty` with the fields whose types are the same in both versions.
fn common_part(from: Ingress<'_>, ty: apimachinery::schema::Type) -> Struct {
    let mut out = Struct::new(ty);
    let mut to = Ingress::edit(&mut out);
    to.metadata().copy_from(*from.metadata());
    to.status().copy_from(*from.status());
    to.spec().tls().copy_from(*from.spec().tls());
    if let Some(class) = from.spec().ingress_class_name() {
        to.spec().ingress_class_name().set(class);
    }
    out
}

/// Copies a rule of either version without its paths.
fn copy_rule(from: IngressRule<'_>, to: &mut IngressRuleMut<'_>) {
    if !from.host().is_empty() {
        to.host().set(from.host());
    }
    if from.http().is_set() {
        to.http().make_struct();
    }
}

/// Copies a path of either version without its backend.
fn copy_path(from: HTTPIngressPath<'_>, to: &mut HTTPIngressPathMut<'_>) {
    if !from.path().is_empty() {
        to.path().set(from.path());
    }
    if let Some(path_type) = from.path_type() {
        to.path_type().set(path_type);
    }
}

fn backend_to_stored(from: IngressBackend<'_>, to: &mut networking::IngressBackendMut<'_>) {
    if from.is_set() {
        to.make_struct();
    }
    to.resource().copy_from(*from.resource());
    if !from.service_name().is_empty() {
        to.service().name().set(from.service_name());
    }
    if let Some(number) = from.service_port().as_i64() {
        to.service().port().number().set(number);
    } else if let Some(name) = from.service_port().as_str() {
        to.service().port().name().set(name);
    }
}

fn backend_from_stored(from: networking::IngressBackend<'_>, to: &mut IngressBackendMut<'_>) {
    if from.is_set() {
        to.make_struct();
    }
    to.resource().copy_from(*from.resource());
    let service = from.service();
    if !service.name().is_empty() {
        to.service_name().set(service.name());
    }
    match (service.port().number(), service.port().name()) {
        (0, "") => {}
        (0, name) => to.service_port().set(name),
        (number, _) => to.service_port().set(number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{created, errors, row};

    const MANIFEST: &str = "
spec:
  backend: {serviceName: rest, servicePort: http}
  tls: [{hosts: [a.example], secretName: t}]
  rules:
  - host: a.example
    http: {paths: [{path: /, backend: {serviceName: web, servicePort: 80}}, {backend: {resource: {kind: Bucket, name: b}}}]}
  - host: b.example
";

    #[test]
    fn an_old_manifest_becomes_an_ingress_and_comes_back_the_same() {
        let served = created(&KIND, MANIFEST);
        let stored = KIND.to_stored(served.clone());
        assert_eq!(&*stored.api_version, "networking.k8s.io/v1");
        assert_eq!(stored.str_at("spec.defaultBackend.service.port.name"), "http");
        let first = stored.at("spec.rules.0.http.paths.0").unwrap();
        assert_eq!(
            (first.str_at("backend.service.name"), first.i64_at("backend.service.port.number")),
            ("web", Some(80))
        );
        assert_eq!(first.str_at("pathType"), "ImplementationSpecific");
        assert_eq!(stored.str_at("spec.rules.0.http.paths.1.backend.resource.kind"), "Bucket");
        assert_eq!(KIND.from_stored(stored).body, served.body);
        assert_eq!(
            row(&KIND, MANIFEST),
            row(&present::KIND, "spec: {tls: [{}], rules: [{host: a.example}, {host: b.example}]}")
        );
    }

    #[test]
    fn mistakes_are_told_as_the_present_version_tells_them() {
        assert_eq!(
            errors(&KIND, "spec: {backend: {serviceName: web}}"),
            ["spec.defaultBackend: Required value: port name or number is required"]
        );
    }
}
