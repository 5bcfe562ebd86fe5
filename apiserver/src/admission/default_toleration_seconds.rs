//! DefaultTolerationSeconds: how long a pod stays on a node that is not ready or unreachable.

use apimachinery::{
    Object,
    view::{View as _, core::v1::Pod},
};

use super::Change;

const TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

pub(super) fn admit(change: &Change<'_>, pod: &mut Object) {
    // On an update too: a second apply replaces the whole list, and tolerations may not be removed.
    if change.is("", "pods") {
        let unreachable = change.config.unreachable_toleration_seconds;
        add(pod, [change.config.admission.not_ready_toleration_seconds.unwrap_or(unreachable), unreachable]);
    }
}

/// `seconds` is in the order of [`TAINTS`].
fn add(pod: &mut Object, seconds: [i64; 2]) {
    let mut pod = Pod::edit(pod);
    for (taint, seconds) in TAINTS.into_iter().zip(seconds) {
        if !tolerates(pod.view(), taint) {
            pod.spec().tolerations().push_with(|toleration| {
                toleration.key().set(taint);
                toleration.operator().set("Exists");
                toleration.effect().set("NoExecute");
                toleration.toleration_seconds().set(seconds);
            });
        }
    }
}

/// True when the pod has its own word about the taint, or tolerates everything.
fn tolerates(pod: Pod<'_>, taint: &str) -> bool {
    pod.spec().tolerations().iter().any(|it| [taint, ""].contains(&it.key()) && matches!(it.effect(), "NoExecute" | ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_keeps_its_own_tolerations() {
        let mut pod = Object::of("v1", "Pod").unwrap();
        let mut own = pod.body.struct_at("spec").new_item("tolerations").unwrap();
        own.set("key", TAINTS[0]);
        own.set("operator", "Exists");
        Pod::edit(&mut pod).spec().tolerations().push(own);
        add(&mut pod, [20, 30]);
        let tolerations = pod.body.items_at("spec.tolerations");
        assert_eq!(tolerations.len(), 2);
        assert_eq!((tolerations[1].str_at("key"), tolerations[1].i64_at("tolerationSeconds")), (TAINTS[1], Some(30)));
        add(&mut pod, [20, 30]);
        assert_eq!(pod.body.items_at("spec.tolerations").len(), 2);
    }
}
