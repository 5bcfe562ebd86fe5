//! `ServiceCIDR`: a range of Service addresses. The only allowed change is adding a range of the other IP family.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path, Value, quoted},
    view::{List, View as _, networking::v1::ServiceCIDR},
};

use super::cidr;
use crate::meta::{check_immutable, check_unchanged};
use crate::strategy::{Kind, Scope, Subresource};
use crate::table::{Cell, age_column, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "servicecidrs",
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    columns: &[name_column(), column("CIDRs", "The ranges, at most one of each family."), age_column()],
    cells,
    check_create: check,
    check_update,
    ..Kind::BASE.for_type(&types::NETWORKING_V1_SERVICE_CIDR)
};

fn cidrs(range: &Object) -> List<'_, &str> {
    ServiceCIDR::of(range).spec().cidrs()
}

fn cells(range: &Object) -> Vec<Cell> {
    let all = cidrs(range).to_vec();
    vec![all.join(",").into()]
}

fn check(range: &Object, errors: &mut Errors) {
    let path = Path::SPEC.field("cidrs");
    let given = cidrs(range);
    if given.is_empty() {
        errors.required(&path, "at least one CIDR required");
        return;
    }
    if given.len() > 2 {
        let spec = Value::Text(format!("{{\"CIDRs\":{}}}", given.shown()));
        errors.invalid(&path, spec, "may only hold up to 2 values");
        return;
    }
    let mut read = Vec::new();
    for (path, text) in path.items(given) {
        let Some(cidr) = cidr::check(text, &path, errors) else { continue };
        if cidr == cidr.network() && cidr.to_string() != text {
            errors.invalid(&path, text, format!("must be in canonical form ({})", quoted(&cidr.to_string())));
        }
        read.push(cidr);
    }
    if let [one, other] = read.as_slice()
        && one.is_ipv4() == other.is_ipv4()
    {
        let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.invalid(&path, given.shown(), detail);
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::SPEC.field("cidrs");
    let (now, before) = (cidrs(new), cidrs(old));
    match (before.len(), now.len()) {
        (before_len, now_len) if before_len == now_len || (before_len, now_len) == (1, 2) => {
            for (index, (now, before)) in now.iter().zip(before).enumerate() {
                check_unchanged(Some(now), Some(before), &path.index(index), errors);
            }
            if now_len > before_len {
                check(new, errors);
            }
        }
        _ => check_immutable(now.as_node(), before.as_node(), &path, errors),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row, update_errors};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {cidrs: [10.96.0.0/16, 'fd00::/108']}", &[]),
            (&KIND, "spec: {}", &["spec.cidrs: Required value: at least one CIDR required"]),
            (
                &KIND,
                "spec: {cidrs: [a, b, c]}",
                &["spec.cidrs: Invalid value: {\"CIDRs\":[\"a\",\"b\",\"c\"]}: may only hold up to 2 values"],
            ),
            (
                &KIND,
                "spec: {cidrs: [10.96.0.1/16]}",
                &["spec.cidrs[0]: Invalid value: \"10.96.0.1/16\": must not have bits set beyond the prefix length"],
            ),
            (
                &KIND,
                "spec: {cidrs: ['fd00:0::/108']}",
                &["spec.cidrs[0]: Invalid value: \"fd00:0::/108\": must be in canonical form (\"fd00::/108\")"],
            ),
            (
                &KIND,
                "spec: {cidrs: [10.0.0.0/8, 11.0.0.0/8]}",
                &[
                    "spec.cidrs: Invalid value: [\"10.0.0.0/8\",\"11.0.0.0/8\"]: may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64",
                ],
            ),
        ]);
        assert_eq!(row(&KIND, "spec: {cidrs: [10.0.0.0/8, 'fd00::/108']}"), "web | 10.0.0.0/8,fd00::/108 | <unknown>");
    }

    #[test]
    fn a_second_family_can_be_added_and_nothing_else_changes() {
        let of = |cidrs: &str| format!("spec: {{cidrs: [{cidrs}]}}");
        for (before, now, want) in [
            ("10.0.0.0/8", "10.0.0.0/8", None),
            ("10.0.0.0/8", "10.0.0.0/8, 'fd00::/108'", None),
            ("10.0.0.0/8", "11.0.0.0/8", Some("spec.cidrs[0]: Invalid value: \"11.0.0.0/8\": field is immutable")),
            (
                "10.0.0.0/8, 'fd00::/108'",
                "10.0.0.0/8",
                Some("spec.cidrs: Invalid value: [\"10.0.0.0/8\"]: field is immutable"),
            ),
        ] {
            let told = update_errors(&KIND, &of(before), &of(now));
            assert_eq!(told.first().map(String::as_str), want, "{before} -> {now}");
        }
    }
}
