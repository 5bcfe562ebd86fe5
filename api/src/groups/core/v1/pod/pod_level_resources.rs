//! Defaults of `spec.resources`. They are derived after admission, since LimitRanges and webhooks change the containers.

use apimachinery::{
    object::Object,
    view::{
        View as _,
        core::v1::{Container, Pod, PodSpec},
    },
};

use crate::groups::core::v1::pod_spec::{asked_together, limited_together};

/// A client that does not know the field drops it from an update.
pub(super) fn keep(new: &mut Object, old: &Object) {
    if let Some(resources) = Pod::of(old).spec().resources().as_node() {
        Pod::edit(new).spec().resources().set_default(resources.clone());
    }
}

/// Derives the missing requests and limits of a pod that has any.
pub(super) fn complete(pod: &mut Object) {
    let given = Pod::of(&*pod).spec().resources();
    if given.requests().is_empty() && given.limits().is_empty() {
        return;
    }
    let mut pod = Pod::edit(pod);
    let mut spec = pod.spec();

    for name in limited_resources(spec.view()) {
        if !name.starts_with("hugepages-") && !matches!(name.as_str(), "cpu" | "memory") {
            continue;
        }
        let request = spec.view().resources().requests().get(&name).and_then(|request| request.as_quantity());

        // Huge pages need a limit in any case. CPU and memory are unlimited while one container is.
        let is_derived = (name.starts_with("hugepages-") && request.is_none())
            || containers(spec.view()).all(|container| container.resources().limits().contains_key(&name));
        if let Some(limit) = limited_together(spec.view(), &name).max(request).filter(|_| is_derived) {
            spec.resources().limits().entry(&name).set_default(limit.to_string());
        }
    }

    for name in ["cpu", "memory"] {
        if let Some(request) = asked_together(spec.view(), name) {
            spec.resources().requests().entry(name).set_default(request.to_string());
        }
    }
    super::requests_from_limits(&mut spec.resources());
}

fn containers(spec: PodSpec<'_>) -> impl Iterator<Item = Container<'_>> {
    spec.init_containers().iter().chain(spec.containers())
}

/// The names of the resources that any container has a limit on.
fn limited_resources(spec: PodSpec<'_>) -> std::collections::BTreeSet<String> {
    containers(spec).flat_map(|container| container.resources().limits().keys()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::core::v1::pod::KIND;
    use crate::groups::kinds::testing::{created, defaulted, written};

    fn pod(pod_level: &str, first: &str, second: &str) -> String {
        let containers =
            format!("[{{name: a, image: i, resources: {first}}}, {{name: b, image: i, resources: {second}}}]");
        format!("spec: {{resources: {pod_level}, containers: {containers}}}")
    }

    fn assert_resources(pod: &Object, want: &str) {
        let want = written(&KIND, &format!("spec: {{resources: {want}}}"));
        assert_eq!(Pod::of(pod).spec().resources().shown(), Pod::of(&want).spec().resources().shown());
    }

    #[test]
    fn what_is_missing_comes_from_the_containers() {
        let one = "{limits: {cpu: 1}}";
        let huge = "{limits: {hugepages-2Mi: 2Mi, ephemeral-storage: 1Gi}}";
        for (pod_level, first, second, want) in [
            ("{}", one, one, "{}"),
            ("{requests: {cpu: 2}}", one, "{}", "{requests: {cpu: 2}}"),
            ("{requests: {cpu: 3}}", one, one, "{requests: {cpu: 3}, limits: {cpu: 3}}"),
            ("{limits: {cpu: 4}}", one, one, "{requests: {cpu: 2}, limits: {cpu: 4}}"),
            ("{requests: {memory: 1Gi}}", one, one, "{requests: {cpu: 2, memory: 1Gi}, limits: {cpu: 2}}"),
            (
                "{requests: {cpu: 1}}",
                huge,
                "{}",
                "{requests: {cpu: 1, hugepages-2Mi: 2Mi}, limits: {hugepages-2Mi: 2Mi}}",
            ),
        ] {
            assert_resources(&created(&KIND, &pod(pod_level, first, second)), want);
        }
    }

    #[test]
    fn an_update_that_omits_them_keeps_them() {
        let old = created(&KIND, &pod("{requests: {cpu: 1}}", "{}", "{}"));
        for part in ["", "resize"] {
            let mut new = defaulted(&KIND, &pod("null", "{}", "{}"));
            match part {
                "" => KIND.prepare_for_update(&mut new, &old),
                _ => KIND.prepare_for_part_update(part, &mut new, &old),
            }
            assert_resources(&new, "{requests: {cpu: 1}}");
        }
    }

    #[test]
    fn a_resize_derives_only_if_it_changes_them() {
        let one = "{limits: {cpu: 1}}";
        let old = defaulted(&KIND, &pod("{requests: {cpu: 2}}", one, one));
        for (given, want) in [
            ("{requests: {cpu: 2}}", "{requests: {cpu: 2}}"),
            ("{requests: {cpu: 3}}", "{requests: {cpu: 3}, limits: {cpu: 3}}"),
        ] {
            let mut new = defaulted(&KIND, &pod(given, one, one));
            KIND.prepare_for_part_update("resize", &mut new, &old);
            assert_resources(&new, want);
        }
    }
}
