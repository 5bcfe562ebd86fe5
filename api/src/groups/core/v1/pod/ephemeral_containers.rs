//! `pods/ephemeralcontainers`: debug containers. They can be added to a running pod, but not changed or removed.

use apimachinery::{
    object::Object,
    validation::{Errors, Path},
    view::{View as _, core::v1::Pod},
};

/// Nothing but these containers is taken from the draft.
pub(super) fn prepare(new: &mut Object, old: &Object) {
    let mut pod = Pod::edit(&mut *new);
    let mut spec = pod.spec();
    let containers = spec.ephemeral_containers().take_node();
    if let Some(old) = Pod::of(old).spec().present() {
        spec.copy_from(*old);
    }
    match containers {
        Some(containers) => spec.ephemeral_containers().set(containers),
        None => spec.ephemeral_containers().unset(),
    }
    super::keep_all_but_spec(new, old);
}

/// Those that are there stay as they are; a new one may look at a container that there is.
pub(super) fn check(new: &Object, old: &Object, errors: &mut Errors) {
    let spec = Pod::of(new).spec();
    let path = Path::SPEC;
    let list = path.field("ephemeralContainers");
    if old.annotation(super::MIRROR).is_some() {
        errors.forbidden(&Path::Root, "static pods do not support ephemeral containers");
    }
    for before in Pod::of(old).spec().ephemeral_containers() {
        let name = before.name();
        let now = spec.ephemeral_containers().iter().find(|now| now.name() == name);
        match now {
            None => errors.forbidden(&list, format!("existing ephemeral containers {name:?} may not be removed\n")),
            Some(now) if now != before => {
                errors.forbidden(&list, format!("existing ephemeral containers {name:?} may not be changed\n"));
            }
            Some(_) => {}
        }
    }
    let known =
        |name: &str| spec.containers().iter().chain(spec.init_containers()).any(|container| container.name() == name);
    for (path, container) in list.items(spec.ephemeral_containers()) {
        let target = container.target_container_name();
        if !target.is_empty() && !known(target) {
            errors.not_found(&path.field("targetContainerName"), target);
        }
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::object::Object;

    use crate::groups::core::v1::pod::KIND;
    use crate::groups::kinds::testing::defaulted;

    const MAIN: &str = "containers: [{name: c, image: i}]";

    fn pod(rest: &str) -> Object {
        let mut pod = defaulted(&KIND, &format!("spec: {{{MAIN}, {rest}}}"));
        pod.set("metadata.name", "p");
        pod.set("metadata.namespace", "n");
        pod
    }

    fn change(old: &str, new: &str) -> Vec<String> {
        let (old, mut new) = (pod(old), pod(new));
        KIND.prepare_for_part_update("ephemeralcontainers", &mut new, &old);
        let errors = KIND.validate_part_update("ephemeralcontainers", &new, &old);
        errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn ephemeral_containers_come_and_stay() {
        let one = "ephemeralContainers: [{name: d, image: i}]";
        let two = "ephemeralContainers: [{name: d, image: i}, {name: e, image: i, targetContainerName: c}]";
        let none = Vec::<String>::new();
        assert_eq!(change("", one), none);
        assert_eq!(change(one, two), none);
        assert_eq!(
            change(two, one),
            ["spec.ephemeralContainers: Forbidden: existing ephemeral containers \"e\" may not be removed\n"]
        );
        assert_eq!(
            change(one, "ephemeralContainers: [{name: d, image: j}]"),
            ["spec.ephemeralContainers: Forbidden: existing ephemeral containers \"d\" may not be changed\n"]
        );
        assert_eq!(
            change("", "ephemeralContainers: [{name: c, image: i}]"),
            ["spec.ephemeralContainers[0].name: Duplicate value: \"c\""]
        );
        assert_eq!(
            change("", "ephemeralContainers: [{name: d, image: i, targetContainerName: x}]"),
            ["spec.ephemeralContainers[0].targetContainerName: Not found: \"x\""]
        );
        assert_eq!(
            change("", "ephemeralContainers: [{name: d, image: i, ports: [{containerPort: 1}]}]"),
            ["spec.ephemeralContainers[0].ports: Forbidden: cannot be set for an Ephemeral Container"]
        );
    }

    #[test]
    fn nothing_else_changes() {
        let (old, mut new) = (pod("nodeName: a"), pod("nodeName: b, ephemeralContainers: [{name: d, image: i}]"));
        KIND.prepare_for_part_update("ephemeralcontainers", &mut new, &old);
        assert_eq!(new.str_at("spec.nodeName"), "a");
        assert_eq!(new.body.items_at("spec.ephemeralContainers").len(), 1);
        assert_eq!(new.generation(), old.generation() + 1);
    }
}
