//! `IPAddress`: records the allocation of the address that is its name.

use std::net::{IpAddr, Ipv4Addr};

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path, quoted},
    view::{View as _, networking::v1::IPAddress},
};

use crate::meta::shown_in_full;
use crate::strategy::{Kind, Scope};
use crate::table::{Cell, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "ipaddresses",
    short_names: &["ip"],
    scope: Scope::Cluster,
    columns: &[name_column(), column("ParentRef", "The object that has the address.")],
    cells,
    name_rule: canonical_address,
    check,
    check_update: |new, old, errors| {
        let path = Path::SPEC;
        let parent = IPAddress::of(new).spec().parent_ref();
        if parent != IPAddress::of(old).spec().parent_ref() {
            errors.invalid(&path.field("parentRef"), shown_in_full(parent.as_node()), "field is immutable");
        }
    },
    ..Kind::BASE.for_type(&types::NETWORKING_V1_IP_ADDRESS)
};

/// What is wrong with an address that may be written in one way only.
pub(crate) fn canonical_address(text: &str) -> Vec<String> {
    match text.parse::<IpAddr>() {
        Ok(address) if address == address.to_canonical() && address.to_string() != text => {
            vec![format!("must be in canonical form ({})", quoted(&address.to_string()))]
        }
        Err(_) if without_zeros(text).is_some() => vec!["must not have leading 0s".to_owned()],
        _ => names::ip(text),
    }
}

/// The IPv4 address that a text means whose numbers have zeros in front.
pub(super) fn without_zeros(text: &str) -> Option<Ipv4Addr> {
    let numbers = text.split('.').map(|number| number.parse::<u8>().ok().map(|number| number.to_string()));
    numbers.collect::<Option<Vec<String>>>()?.join(".").parse().ok()
}

fn cells(address: &Object) -> Vec<Cell> {
    let parent = IPAddress::of(address).spec().parent_ref().present().map_or_else(
        || "<none>".to_owned(),
        |parent| {
            let group = parent.group();
            let resource = parent.resource();
            let resource = if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") };
            let parts = [&resource, parent.namespace(), parent.name()];
            parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
        },
    );
    vec![parent.into()]
}

fn check(address: &Object, errors: &mut Errors) {
    let path = Path::SPEC.field("parentRef");
    let Some(parent) = IPAddress::of(address).spec().parent_ref().present() else { return errors.required(&path, "") };
    let group = parent.group();
    let namespace = parent.namespace();
    errors.check_unless_empty(&path.field("group"), group, names::dns1123_subdomain);
    names::check_required_segment(parent.resource(), &path.field("resource"), errors);
    names::check_required_segment(parent.name(), &path.field("name"), errors);
    errors.check(&path.field("namespace"), namespace, names::path_segment);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row, update_errors};

    const PARENT: &str = "spec: {parentRef: {resource: services, namespace: default, name: kubernetes}}";

    #[test]
    fn an_address_has_one_name_and_one_owner() {
        let with = |name: &str| format!("metadata: {{name: '{name}'}}\n{PARENT}");
        check_all(&[
            (&KIND, &with("10.96.0.1"), &[]),
            (
                &KIND,
                &with("2001:0db8::1"),
                &["metadata.name: Invalid value: \"2001:0db8::1\": must be in canonical form (\"2001:db8::1\")"],
            ),
            (&KIND, &with("10.96.00.1"), &["metadata.name: Invalid value: \"10.96.00.1\": must not have leading 0s"]),
            (
                &KIND,
                &with("ten"),
                &[
                    "metadata.name: Invalid value: \"ten\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
                ],
            ),
            (&KIND, "metadata: {name: 10.96.0.1}", &["spec.parentRef: Required value"]),
            (
                &KIND,
                "metadata: {name: 10.96.0.1}\nspec: {parentRef: {name: a/b}}",
                &[
                    "spec.parentRef.resource: Required value",
                    "spec.parentRef.name: Invalid value: \"a/b\": may not contain '/'",
                ],
            ),
        ]);
        let other = "spec: {parentRef: {resource: services, name: b}}";
        assert!(update_errors(&KIND, PARENT, other)[0].ends_with(": field is immutable"));
        assert_eq!(row(&KIND, PARENT), "web | services/default/kubernetes");
    }
}
