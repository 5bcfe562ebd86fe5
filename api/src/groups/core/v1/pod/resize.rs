//! `pods/resize`: in-place changes of CPU and memory requests and limits.

use apimachinery::{
    object::Object,
    validation::{Errors, Path},
    view::{
        List, ListMut, View as _,
        core::v1::{Container, ContainerResizePolicy, Pod, PodSpec, ResourceRequirements},
    },
};

use super::pod_level_resources;

const ONLY: &str = "only cpu and memory resources are mutable";

/// Nothing but the resources of the pod and its containers is taken from the draft.
pub(super) fn prepare(new: &mut Object, old: &Object) {
    let mut pod = Pod::edit(&mut *new);
    let mut spec = pod.spec();
    let draft = spec.take_node();
    let draft = PodSpec::of(draft.as_ref());
    let before = Pod::of(old).spec().present().unwrap_or(draft);
    spec.copy_from(*before);
    spec.resources().copy_from(*draft.resources());
    take_sizes(&mut spec.containers(), before.containers(), draft.containers());
    take_sizes(&mut spec.init_containers(), before.init_containers(), draft.init_containers());
    super::keep_all_but_spec(new, old);

    // Unchanged ones stay incomplete, or a pod of an earlier release could get another QoS class.
    pod_level_resources::keep(new, old);
    if Pod::of(&*new).spec().resources() != Pod::of(old).spec().resources() {
        pod_level_resources::complete(new);
    }
}

fn take_sizes<'a>(
    containers: &'a mut ListMut<'a, Container<'a>>,
    before: List<'_, Container<'_>>,
    draft: List<'_, Container<'_>>,
) {
    // Where containers came, went or moved, validation says so.
    if !draft.iter().map(Container::name).eq(before.iter().map(Container::name)) {
        return containers.copy_from(*draft);
    }
    for (mut container, wanted) in containers.iter_mut().zip(draft) {
        container.resources().copy_from(*wanted.resources());
        container.resize_policy().copy_from(*wanted.resize_policy());
    }
}

/// What may be resized, and how.
pub(super) fn check(new: &Object, old: &Object, errors: &mut Errors) {
    let old_spec = Pod::of(old).spec();
    let path = Path::SPEC;
    if old.annotation(super::MIRROR).is_some() {
        return errors.forbidden(&Path::Root, "static pods cannot be resized");
    }
    if old_spec.os().name() == "windows" {
        return errors.forbidden(&Path::Root, "windows pods cannot be resized");
    }
    let Some(spec) = Pod::of(new).spec().present() else { return };
    let Some(before) = old_spec.present() else { return };
    check_resources(spec.resources(), before.resources(), Level::Pod, &path.field("resources"), errors);
    for (list, now, then) in [
        ("containers", spec.containers(), before.containers()),
        ("initContainers", spec.init_containers(), before.init_containers()),
    ] {
        let list_path = path.field(list);
        if now.len() != then.len() {
            return errors.forbidden(&list_path, format!("{list} may not be added or removed on resize"));
        }
        for (index, (now, then)) in now.iter().zip(then).enumerate() {
            let path = list_path.index(index);
            if now.name() != then.name() {
                let detail = format!("{list} may not be renamed or reordered on resize");
                errors.forbidden(&path.field("name"), detail);
                continue;
            }
            let runs_once = list == "initContainers" && then.restart_policy() != Some("Always");
            let restarts = |policy: ContainerResizePolicy<'_>| policy.restart_policy() == "RestartContainer";
            if runs_once && now != then && now.resize_policy().iter().any(restarts) {
                let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                errors.forbidden(&path, detail);
            }
            if now.resize_policy() != then.resize_policy() {
                errors.forbidden(&path.field("resizePolicy"), ONLY);
            }
            check_resources(now.resources(), then.resources(), Level::Container, &path.field("resources"), errors);
        }
    }
    let class = super::quality_of_service_class(new);
    if class != super::quality_of_service_class(old) {
        errors.invalid(&path, class, "Pod QOS Class may not change as a result of resizing");
    }
}

/// Whose `resources` are checked.
#[derive(Clone, Copy)]
enum Level {
    Pod,
    Container,
}

fn check_resources(
    now: ResourceRequirements<'_>,
    then: ResourceRequirements<'_>,
    level: Level,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let (only, resource) = match level {
        Level::Pod => (format!("{ONLY} at pod-level"), "pod-level resource"),
        Level::Container => (ONLY.to_owned(), "resource"),
    };
    for (list, now, then) in [("limits", now.limits(), then.limits()), ("requests", now.requests(), then.requests())] {
        let mut names = now.keys().chain(then.keys());
        if names.any(|name| !matches!(name, "cpu" | "memory") && now.get(name) != then.get(name)) {
            errors.forbidden(path, &only);
        }
        if ["cpu", "memory"].iter().any(|name| then.get(name).is_some() && now.get(name).is_none()) {
            errors.forbidden(&path.field(list), format!("{resource} {list} cannot be removed"));
        }
    }
    if now.claims() != then.claims() {
        errors.forbidden(path, only);
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::object::Object;

    use crate::groups::core::v1::pod::KIND;
    use crate::groups::kinds::testing::{defaulted, errors};

    fn pod(resources: &str) -> Object {
        let mut pod =
            defaulted(&KIND, &format!("spec: {{containers: [{{name: c, image: i, resources: {resources}}}]}}"));
        pod.set("metadata.name", "p");
        pod.set("metadata.namespace", "n");
        pod
    }

    #[test]
    fn cpu_and_memory_change_and_nothing_else() {
        let small = "{requests: {cpu: 1, memory: 1Gi}}";
        for (old, new, want) in [
            (small, "{requests: {cpu: 2, memory: 1Gi}}", vec![]),
            (small, "{requests: {cpu: 2, memory: 1Gi}, limits: {cpu: 3}}", vec![]),
            (
                small,
                "{requests: {cpu: 1}}",
                vec!["spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed"],
            ),
            (
                small,
                "{requests: {cpu: 1, memory: 1Gi, ephemeral-storage: 1Gi}}",
                vec!["spec.containers[0].resources: Forbidden: only cpu and memory resources are mutable"],
            ),
            (
                small,
                "{requests: {cpu: 1, memory: 1Gi}, limits: {cpu: 1, memory: 1Gi}}",
                vec!["spec: Invalid value: \"Guaranteed\": Pod QOS Class may not change as a result of resizing"],
            ),
        ] {
            let (old, mut new) = (pod(old), pod(new));
            new.set("spec.containers.0.image", "other");
            KIND.prepare_for_part_update("resize", &mut new, &old);
            assert_eq!(new.str_at("spec.containers.0.image"), "i");
            let errors = KIND.validate_part_update("resize", &new, &old);
            assert_eq!(errors.iter().map(ToString::to_string).collect::<Vec<_>>(), want);
        }
    }

    fn resized(old: &str, new: &str) -> Vec<String> {
        let [old, mut new] = [old, new].map(|spec| defaulted(&KIND, &format!("spec: {{{spec}}}")));
        KIND.prepare_for_part_update("resize", &mut new, &old);
        KIND.validate_part_update("resize", &new, &old).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn pod_level_resources_change_but_do_not_go() {
        let spec = |resources: &str| format!("containers: [{{name: c, image: i}}], resources: {resources}");
        let old = spec("{requests: {cpu: 1}, limits: {cpu: 2}}");
        assert_eq!(resized(&old, &spec("{requests: {cpu: 2}, limits: {cpu: 3, memory: 1Gi}}")), [""; 0]);
        assert_eq!(
            resized(&old, &spec("{requests: {cpu: 1}}")),
            ["spec.resources.limits: Forbidden: pod-level resource limits cannot be removed"]
        );
        let huge = resized(&old, &spec("{requests: {cpu: 1}, limits: {cpu: 2, hugepages-2Mi: 2Mi}}"));
        assert_eq!(huge[0], "spec.resources: Forbidden: only cpu and memory resources are mutable at pod-level");
    }

    #[test]
    fn an_init_container_is_resized_unless_that_would_restart_it() {
        let spec = |cpu: u32, policy: &str| {
            let policy = format!("resizePolicy: [{{resourceName: cpu, restartPolicy: {policy}}}]");
            let init = format!("{{name: i, image: i, {policy}, resources: {{requests: {{cpu: {cpu}}}}}}}");
            format!("containers: [{{name: c, image: i}}], initContainers: [{init}]")
        };
        assert_eq!(resized(&spec(1, "NotRequired"), &spec(2, "NotRequired")), [""; 0]);
        let stored = resized(&spec(1, "RestartContainer"), &spec(2, "RestartContainer"));
        assert!(stored.len() == 1 && stored[0].ends_with("RestartContainer cannot be resized"), "{stored:?}");
        let new = errors(&KIND, &format!("spec: {{{}}}", spec(1, "RestartContainer")));
        assert!(new.len() == 1 && new[0].ends_with("for non-sidecar initContainers"), "{new:?}");
    }

    #[test]
    fn containers_keep_their_names_and_order() {
        let [ab, ba] = ["{name: a, image: i}, {name: b, image: i}", "{name: b, image: i}, {name: a, image: i}"]
            .map(|containers| format!("containers: [{containers}]"));
        let want =
            |at| format!("spec.containers[{at}].name: Forbidden: containers may not be renamed or reordered on resize");
        assert_eq!(resized(&ab, &ba), [0, 1].map(want));
    }

    #[test]
    fn a_subresource_is_no_way_to_change_metadata() {
        for part in ["resize", "ephemeralcontainers"] {
            let (old, mut new) = (pod("{}"), pod("{}"));
            new.set("metadata.labels.app", "other");
            new.set_annotation("a", "b");
            new.set("metadata.finalizers", vec!["example.com/hold"]);
            KIND.prepare_for_part_update(part, &mut new, &old);
            assert_eq!(new.metadata(), old.metadata(), "{part}");
        }
    }
}
