//! Validation of resource requests, limits and claims.

use apimachinery::{
    names,
    pod_resources::at_most,
    quantity::Quantity,
    validation::{ErrorType, Errors, Path},
    view::{
        Any, Entries, List, View as _,
        core::v1::{Container, PodResourceClaim, PodSpec, ResourceClaim, ResourceRequirements},
    },
};

use crate::groups::core::v1::resource_name::{is_extended, is_native, is_overcommit_allowed};
use crate::meta::shown_in_full;

/// Checks the `resources` of a container; `claims` are the names of the pod's.
pub(super) fn check(resources: ResourceRequirements<'_>, claims: &[&str], path: &Path<'_>, errors: &mut Errors) {
    if !resources.is_set() {
        return;
    }
    let limits = resources.limits();
    let requests = resources.requests();
    check_quantities(limits, &path.field("limits"), errors);
    check_quantities(requests, &path.field("requests"), errors);
    let requests_path = path.field("requests");
    for (resource, request) in requests.iter() {
        let exact = !is_overcommit_allowed(resource);
        if exact && limits.get(resource).is_none() {
            errors.required(&path.field("limits"), "Limit must be set for non overcommitable resources");
        }
        let Some(limit) = limits.get(resource).and_then(Any::as_quantity) else { continue };
        let Some(request) = request.as_quantity() else { continue };
        if exact && request != limit {
            let detail = format!("must be equal to {resource} limit of {limit}");
            errors.invalid(&requests_path, request.to_string(), detail);
        } else if request > limit {
            let detail = format!("must be less than or equal to {resource} limit of {limit}");
            errors.invalid(&requests_path, request.to_string(), detail);
        }
    }
    check_huge_pages(|wanted| limits.keys().chain(requests.keys()).any(wanted), path, errors);
    check_claims(resources.claims(), claims, &path.field("claims"), errors);
}

/// Checks what a pod costs beside its containers.
pub(crate) fn check_overhead(overhead: Entries<'_, Any<'_>>, path: &Path<'_>, errors: &mut Errors) {
    check_quantities(overhead, &path.field("limits"), errors);
    check_huge_pages(|wanted| overhead.keys().any(wanted), path, errors);
}

/// `has` tells whether any of the resources has a matching name.
fn check_huge_pages(has: impl Fn(fn(&str) -> bool) -> bool, path: &Path<'_>, errors: &mut Errors) {
    if has(|name| name.starts_with("hugepages-")) && !has(|name| matches!(name, "cpu" | "memory")) {
        errors.forbidden(path, "HugePages require cpu or memory");
    }
}

/// What a container uses of the pod's claims: each once, and only what is there.
fn check_claims(used: List<'_, ResourceClaim<'_>>, claims: &[&str], path: &Path<'_>, errors: &mut Errors) {
    for (index, claim) in used.iter().enumerate() {
        let path = path.index(index);
        let (name, request) = (claim.name(), claim.request());
        if name.is_empty() {
            errors.required(&path, "");
            continue;
        }
        errors.check_unless_empty(&path.field("request"), request, names::dns1123_label);
        // Who uses all of a claim uses each request in it.
        let overlaps = |other: &ResourceClaim<'_>| {
            let theirs = other.request();
            other.name() == name && (theirs.is_empty() || request.is_empty() || theirs == request)
        };
        if let Some(other) = used.iter().take(index).find(overlaps) {
            let same = !request.is_empty() && other.request() == request;
            errors.duplicate(&path, if same { format!("{name}/{request}") } else { name.to_owned() });
        }
        if !claims.contains(&name) {
            let known = match claims {
                [] => " which is empty".to_owned(),
                _ => format!(": {}", claims.join(", ")),
            };
            let detail = format!("must be one of the names in pod.spec.resourceClaims{known}");
            errors.push(ErrorType::NotFound, &path, Some(name.into()), detail);
        }
    }
}

/// Checks the claims of a pod for devices, and returns their names, by which its containers use them.
pub(super) fn check_pod_claims<'a>(
    claims: List<'a, PodResourceClaim<'a>>,
    path: &Path<'_>,
    errors: &mut Errors,
) -> Vec<&'a str> {
    let mut known: Vec<&str> = Vec::new();
    for (path, claim) in path.items(claims) {
        let name = claim.name();
        if name.is_empty() {
            errors.required(&path.field("name"), "");
        } else if known.contains(&name) {
            errors.duplicate(&path.field("name"), name);
        } else {
            errors.check(&path.field("name"), name, names::dns1123_label);
            known.push(name);
        }
        let sources = [
            ("resourceClaimName", claim.resource_claim_name()),
            ("resourceClaimTemplateName", claim.resource_claim_template_name()),
        ];
        let given = sources.into_iter().filter_map(|(source, name)| Some((source, name?)));
        let detail = match given.clone().count() {
            0 => "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
            1 => "",
            _ => "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified",
        };
        if !detail.is_empty() {
            errors.invalid(&path, shown_in_full(claim.as_node()), detail);
        }
        for (source, name) in given {
            errors.check(&path.field(source), name, names::dns1123_subdomain);
        }
    }
    known
}

/// Checks what a pod may use as a whole: it asks for no less than its containers together, and none of them may have more.
pub(super) fn check_pod(spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(resources) = spec.resources().present() else { return };
    if spec.os().name() == "windows" {
        return errors.forbidden(path, "may not be set for a windows pod");
    }
    if !resources.claims().is_empty() {
        errors.forbidden(&path.field("claims"), "claims may not be set for Resources at pod-level");
    }
    for (list, amounts) in [("limits", resources.limits()), ("requests", resources.requests())] {
        for name in amounts.keys() {
            if !matches!(name, "cpu" | "memory") && !name.starts_with("hugepages-") {
                errors.not_supported(&path.field(list).key(name), name, &["cpu", "hugepages-", "memory"]);
            }
        }
    }
    check(resources, &[], path, errors);
    for (name, amount) in resources.requests().iter() {
        let (Some(own), Some(together)) = (amount.as_quantity(), asked_together(spec, name)) else { continue };
        if together > own {
            let detail = format!("must be greater than or equal to aggregate container requests of {together}");
            errors.invalid(&path.field("requests").key(name), own.to_string(), detail);
        }
    }
    for (name, amount) in resources.limits().iter().filter(|(name, _)| name.starts_with("hugepages-")) {
        if let Some(together) = limited_together(spec, name).filter(|together| Some(*together) > amount.as_quantity()) {
            let detail = format!("must be greater than or equal to aggregate container limits of {together}");
            errors.invalid(&path.field("limits").key(name), amount.text(), detail);
        }
    }
    for (index, container) in spec.containers().iter().enumerate() {
        let limits = container.resources().limits();
        for (name, limit) in limits.iter() {
            let most = resources.limits().get(name).and_then(Any::as_quantity);
            let (Some(most), Some(limit)) = (most, limit.as_quantity()) else { continue };
            if limit > most {
                let path = path.field("containers");
                let detail = format!("must be less than or equal to pod limits of {most}");
                errors.invalid(&path.index(index).key(name).field("limits"), limit.to_string(), detail);
            }
        }
    }
}

/// What the containers of a pod ask for of a resource when that is most; nothing if none does.
pub(crate) fn asked_together(spec: PodSpec<'_>, name: &str) -> Option<Quantity> {
    together(spec, |container| container.resources().requests().get(name)?.as_quantity())
}

/// The sum of the limits on a resource, over the containers that run at one time; nothing if none has a limit.
pub(crate) fn limited_together(spec: PodSpec<'_>, name: &str) -> Option<Quantity> {
    together(spec, |container| container.resources().limits().get(name)?.as_quantity())
}

fn together(spec: PodSpec<'_>, asked: impl Fn(Container<'_>) -> Option<Quantity> + Copy) -> Option<Quantity> {
    let init = spec.init_containers().iter();
    let init = init.map(|container| (container.restart_policy() == Some("Always"), asked(container)));
    let add = |all: &mut Option<Quantity>, more: &Option<Quantity>| {
        if let Some(more) = *more {
            *all = Some(all.map_or(more, |all| all + more));
        }
    };
    at_most(init, spec.containers().iter().map(asked), add, |all, other| *all = (*all).max(*other))
}

/// Checks amounts of resources.
fn check_quantities(quantities: Entries<'_, Any<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for (resource, quantity) in quantities.iter() {
        check_name(resource, &path.key(resource), errors);
        check_quantity(resource, quantity.text(), &path.key(resource), errors);
    }
}

/// Checks the name of a resource of a container.
pub(crate) fn check_name(name: &str, path: &Path<'_>, errors: &mut Errors) {
    errors.check(path, name, names::qualified_name);
    if !name.contains('/') && !matches!(name, "cpu" | "memory" | "ephemeral-storage") && !name.starts_with("hugepages-")
    {
        errors.invalid(path, name, "must be a standard resource for containers");
    }
    if !is_native(name) && !is_extended(name) {
        errors.invalid(path, name, "doesn't follow extended resource name standard");
    }
}

fn check_quantity(name: &str, text: &str, path: &Path<'_>, errors: &mut Errors) {
    let quantity = match text.parse::<Quantity>() {
        Ok(quantity) => quantity,
        Err(error) => return errors.invalid(path, text, error.to_string()),
    };
    if quantity.sign() < 0 {
        errors.invalid(path, text, "must be greater than or equal to 0");
    }
    if !quantity.is_integer() && (is_extended(name) || name.starts_with("hugepages-")) {
        errors.invalid(path, text, "must be an integer");
    }
    if let Some(size) = name.strip_prefix("hugepages-") {
        let size = size.parse().unwrap_or(Quantity::ZERO).value();
        if size <= 0 || quantity.value() % size != 0 {
            errors.invalid(path, text, format!("{quantity} is not positive integer multiple of {name}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::groups::core::v1::pod::KIND;
    use crate::groups::kinds::testing::{created, errors};

    #[test]
    fn a_pod_has_resources_as_a_whole() {
        let pod = |whole: &str| {
            format!(
                "spec: {{resources: {whole}, containers: [{{name: c, image: x, resources: {{requests: {{cpu: 1}}, limits: {{cpu: 2}}}}}}, {{name: d, image: x, resources: {{requests: {{cpu: 500m}}}}}}]}}"
            )
        };
        let whole = created(&KIND, &pod("{limits: {cpu: 4, memory: 1Gi}}"));
        let requests = ["cpu", "memory"].map(|name| whole.str_at(&format!("spec.resources.requests.{name}")));
        assert_eq!(requests, ["1500m", "1Gi"], "what the containers ask for, or else the limit");
        assert_eq!(created(&KIND, &pod("{}")).str_at("status.qosClass"), "Burstable", "the containers count");
        for (whole, want) in [
            (
                "{requests: {cpu: 1}}",
                "requests[cpu]: Invalid value: \"1\": must be greater than or equal to aggregate container requests of 1500m",
            ),
            (
                "{limits: {cpu: 1500m}}",
                "containers[0][cpu].limits: Invalid value: \"2\": must be less than or equal to pod limits of 1500m",
            ),
            (
                "{requests: {ephemeral-storage: 1}}",
                "requests[ephemeral-storage]: Unsupported value: \"ephemeral-storage\": supported values: \"cpu\", \"hugepages-\", \"memory\"",
            ),
        ] {
            assert_eq!(errors(&KIND, &pod(whole)), [format!("spec.resources.{want}")], "{whole}");
        }
    }
}
