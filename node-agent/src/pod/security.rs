//! Converts pod and container security contexts to runtime settings.

use std::path::{Component, Path, PathBuf};

use apimachinery::facts::security::{APP_ARMOR_PREFIX, Profile};
use k8s_openapi::api::core::v1::{Container, Pod, SELinuxOptions, SeccompProfile, SecurityContext};
use node_agent_runtime::runtime::{AppArmor, ContainerStatus, Runtime, Seccomp, Security, apparmor};

use super::{ConfigError, Rejection, all_containers, spec_of};

/// The label of a container's record that holds the name of its stop signal.
pub(crate) const STOP_SIGNAL_LABEL: &str = "kontiki.io/stop-signal";

/// The name of the signal that stops this container, for its status.
pub(crate) fn stop_signal(container: &ContainerStatus) -> Option<&str> {
    container.labels.get(STOP_SIGNAL_LABEL).map(String::as_str)
}

/// Why this node cannot isolate the pod as it asks.
pub(crate) fn rejection(runtime: &Runtime, pod: &Pod) -> Option<Rejection> {
    if has_user_namespace(pod) && !runtime.supports_user_namespaces() {
        let message = "hostUsers: false needs user namespaces: raise the node's sysctl user.max_user_namespaces";
        return Some(Rejection::new("UserNamespacesNotSupported", message));
    }
    let mut containers = all_containers(pod);
    containers.find_map(|container| container_rejection(pod, container))
}

/// Why this node cannot confine one container as it asks. Also for ephemeral containers, which come after admission.
pub(crate) fn container_rejection(pod: &Pod, container: &Container) -> Option<Rejection> {
    let unconfinable = |why: String| Some(Rejection::new("AppArmor", format!("Cannot enforce AppArmor: {why}")));
    match apparmor_profile(pod, container) {
        Err(why) => return unconfinable(why.0),
        Ok(AppArmor::RuntimeDefault | AppArmor::Localhost(_)) if !apparmor::is_enabled() => {
            return unconfinable("AppArmor is not enabled on the host".to_owned());
        }
        Ok(AppArmor::Localhost(name)) if !apparmor::is_loaded(&name) => {
            return unconfinable(format!("profile {name:?} is not loaded"));
        }
        Ok(_) => {}
    }
    if asks_for_selinux(pod, container) && std::fs::read("/sys/fs/selinux/enforce").is_ok_and(|mode| mode == b"1") {
        let message = "seLinuxOptions cannot be applied on this node, which enforces SELinux: remove them";
        return Some(Rejection::new("SELinux", message));
    }
    if is_unmasked(container.security_context.as_ref()) && !has_user_namespace(pod) {
        return Some(Rejection::new("ProcMount", "procMount: Unmasked needs hostUsers: false"));
    }
    None
}

pub(crate) fn has_user_namespace(pod: &Pod) -> bool {
    spec_of(pod).host_users == Some(false)
}

fn is_unmasked(context: Option<&SecurityContext>) -> bool {
    context.and_then(|context| context.proc_mount.as_deref()) == Some("Unmasked")
}

fn asks_for_selinux(pod: &Pod, container: &Container) -> bool {
    let own = container.security_context.as_ref().and_then(|own| own.se_linux_options.as_ref());
    let of_pod = || spec_of(pod).security_context.as_ref()?.se_linux_options.as_ref();
    // `spc_t` asks for no confinement, which is what every container gets here.
    own.or_else(of_pod).is_some_and(|it| *it != SELinuxOptions::default() && it.type_.as_deref() != Some("spc_t"))
}

/// The container's AppArmor profile, else the pod's.
pub(crate) fn apparmor_profile(pod: &Pod, container: &Container) -> Result<AppArmor, ConfigError> {
    let own = container.security_context.as_ref().and_then(|own| own.app_armor_profile.as_ref());
    let of_pod = || spec_of(pod).security_context.as_ref()?.app_armor_profile.as_ref();
    let profile = if let Some(field) = own.or_else(of_pod) {
        Profile::from_fields(&field.type_, field.localhost_profile.as_deref())
    } else if let Some(annotation) = uncopied_annotation(pod, container) {
        Profile::from_app_armor_annotation(annotation)
    } else {
        return Ok(AppArmor::DefaultIfAvailable);
    };

    match profile {
        Some(Profile::RuntimeDefault) => Ok(AppArmor::RuntimeDefault),
        Some(Profile::Unconfined) => Ok(AppArmor::Unconfined),
        Some(Profile::Localhost(name)) if !name.trim().is_empty() => Ok(AppArmor::Localhost(name.to_owned())),
        Some(Profile::Localhost(_)) | None => Err(ConfigError(format!(
            "the profile of container {:?} is not RuntimeDefault, Unconfined or the name of a Localhost profile",
            container.name
        ))),
    }
}

/// The AppArmor annotation of a container to which no field applies.
///
/// The API copies a new pod's annotation into the field, but a pod of an earlier release may have only the annotation. It keeps that
/// confinement. Only a static pod's annotation can switch AppArmor off, because any other may have been added after admission.
fn uncopied_annotation<'a>(pod: &'a Pod, container: &Container) -> Option<&'a str> {
    let value = client::storage::annotation(&pod.metadata, &format!("{APP_ARMOR_PREFIX}{}", container.name))?;
    let is_unconfined = Profile::from_app_armor_annotation(value) == Some(Profile::Unconfined);
    let is_ignored = value.is_empty() || (is_unconfined && !super::is_static(super::uid(pod)));
    (!is_ignored).then_some(value)
}

/// The container's seccomp profile, else the pod's.
pub(crate) fn seccomp_profile<'a>(pod: &'a Pod, container: &'a Container) -> Option<&'a SeccompProfile> {
    let own = container.security_context.as_ref().and_then(|own| own.seccomp_profile.as_ref());
    own.or_else(|| spec_of(pod).security_context.as_ref()?.seccomp_profile.as_ref())
}

/// The file of a Localhost seccomp profile, which never lies outside `root`.
pub(crate) fn seccomp_file(profile: &SeccompProfile, root: &Path) -> Result<Option<PathBuf>, ConfigError> {
    if profile.type_ != "Localhost" {
        return Ok(None);
    }
    let name = profile.localhost_profile.as_deref().unwrap_or_default();
    let descends = Path::new(name).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    if name.is_empty() || !descends {
        return Err(ConfigError(format!("localhostProfile {name:?} must be a relative path without \"..\"")));
    }
    Ok(Some(root.join(name)))
}

/// As the kubelet does, refuses `runAsNonRoot` for an image whose user is a name: the name may stand for root.
pub(crate) fn check_non_root(security: &Security, image_user: &str) -> Result<(), ConfigError> {
    let user = image_user.split(':').next().unwrap_or_default();
    match security.run_as_user {
        _ if !security.run_as_non_root => Ok(()),
        Some(0) => Err(ConfigError("container's runAsUser breaks non-root policy".to_owned())),
        None if !user.is_empty() && user.parse::<u32>().is_err() => Err(ConfigError(format!(
            "container has runAsNonRoot and image has non-numeric user ({user:.64}), cannot verify user is non-root: \
             set runAsUser"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Identity and privileges of `container`: its own context wins over the pod's.
pub(crate) fn of_container(pod: &Pod, container: &Container) -> Result<Security, ConfigError> {
    let of_pod = spec_of(pod).security_context.as_ref();
    let own = container.security_context.as_ref();
    let capabilities = own.and_then(|own| own.capabilities.as_ref());
    let privileged = own.and_then(|own| own.privileged).unwrap_or(false);
    let user = own.and_then(|own| own.run_as_user).or(of_pod.and_then(|pod| pod.run_as_user));
    let group = own.and_then(|own| own.run_as_group).or(of_pod.and_then(|pod| pod.run_as_group));
    let non_root = own.and_then(|own| own.run_as_non_root).or(of_pod.and_then(|pod| pod.run_as_non_root));
    let mut groups = Vec::new();
    for group in of_pod.and_then(|pod| pod.supplemental_groups.as_deref()).unwrap_or_default() {
        groups.push(id(*group, "supplementalGroups")?);
    }
    if let Some(group) = of_pod.and_then(|pod| pod.fs_group) {
        groups.push(id(group, "fsGroup")?);
    }
    Ok(Security {
        privileged,
        run_as_user: user.map(|user| id(user, "runAsUser")).transpose()?,
        run_as_group: group.map(|group| id(group, "runAsGroup")).transpose()?,
        run_as_non_root: non_root.unwrap_or(false),
        supplemental_groups: groups,
        strict_groups: of_pod.and_then(|pod| pod.supplemental_groups_policy.as_deref()) == Some("Strict"),
        add_capabilities: capabilities.and_then(|c| c.add.clone()).unwrap_or_default(),
        drop_capabilities: capabilities.and_then(|c| c.drop.clone()).unwrap_or_default(),
        allow_privilege_escalation: own.and_then(|own| own.allow_privilege_escalation).unwrap_or(true),
        read_only_root: own.and_then(|own| own.read_only_root_filesystem).unwrap_or(false),
        seccomp: if privileged { Seccomp::Unconfined } else { seccomp(seccomp_profile(pod, container))? },
        unmasked_proc: is_unmasked(own),
    })
}

fn id(value: i64, field: &str) -> Result<u32, ConfigError> {
    let id = i32::try_from(value).ok().and_then(|id| u32::try_from(id).ok());
    id.ok_or_else(|| ConfigError(format!("{field} {value} is not an ID between 0 and {}", i32::MAX)))
}

/// Without a profile containers get the default filter, which is stricter than upstream's default and safe for images
/// that run under other runtimes. A Localhost profile replaces it when the container starts.
fn seccomp(profile: Option<&SeccompProfile>) -> Result<Seccomp, ConfigError> {
    match profile.map(|profile| profile.type_.as_str()) {
        None | Some("RuntimeDefault" | "Localhost") => Ok(Seccomp::RuntimeDefault),
        Some("Unconfined") => Ok(Seccomp::Unconfined),
        Some(other) => Err(ConfigError(format!(
            "seccompProfile type {other} is unknown: use RuntimeDefault, Localhost or Unconfined"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn security(pod: serde_json::Value, container: serde_json::Value) -> Result<Security, ConfigError> {
        let pod: Pod = serde_json::from_value(json!({ "spec": {
            "securityContext": pod, "containers": [{ "name": "a", "securityContext": container }]
        } }))
        .unwrap();
        of_container(&pod, &pod.spec.as_ref().unwrap().containers[0])
    }

    #[test]
    fn the_container_wins_over_the_pod() {
        let found = security(
            json!({ "runAsUser": 1, "runAsGroup": 2, "fsGroup": 3, "supplementalGroups": [4] }),
            json!({ "runAsUser": 5, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] } }),
        )
        .unwrap();
        assert_eq!((found.run_as_user, found.run_as_group), (Some(5), Some(2)));
        assert_eq!(found.supplemental_groups, vec![4, 3]);
        assert!(found.read_only_root && found.allow_privilege_escalation);
        assert_eq!(found.drop_capabilities, vec!["ALL"]);
    }

    fn pod(annotation: Option<&str>, of_pod: serde_json::Value, container: serde_json::Value) -> Pod {
        let annotations: serde_json::Map<_, _> =
            annotation.map(|value| (format!("{APP_ARMOR_PREFIX}a"), json!(value))).into_iter().collect();
        let spec = json!({ "securityContext": of_pod, "containers": [container] });
        serde_json::from_value(json!({ "metadata": { "annotations": annotations }, "spec": spec })).unwrap()
    }

    #[test]
    fn the_unconfined_type_needs_no_selinux() {
        for (kind, asks) in [("spc_t", false), ("container_t", true)] {
            let pod = pod(None, json!({"seLinuxOptions": {"type": kind, "level": "s0"}}), json!({"name": "a"}));
            assert_eq!(asks_for_selinux(&pod, &pod.spec.as_ref().unwrap().containers[0]), asks);
        }
    }

    #[test]
    fn an_annotation_neither_overrides_a_field_nor_switches_apparmor_off() {
        let field = |kind: &str| json!({ "appArmorProfile": { "type": kind } });
        for (own, annotation, of_pod, expected) in [
            (json!({}), None, json!({}), Some(AppArmor::DefaultIfAvailable)),
            (json!({}), Some(""), field("Unconfined"), Some(AppArmor::Unconfined)),
            (json!({}), Some("localhost/web"), json!({}), Some(AppArmor::Localhost("web".to_owned()))),
            (json!({}), Some("localhost/web"), field("RuntimeDefault"), Some(AppArmor::RuntimeDefault)),
            (json!({}), Some("unconfined"), field("RuntimeDefault"), Some(AppArmor::RuntimeDefault)),
            (json!({}), Some("unconfined"), json!({}), Some(AppArmor::DefaultIfAvailable)),
            (field("RuntimeDefault"), Some("unconfined"), json!({}), Some(AppArmor::RuntimeDefault)),
            (json!({}), Some("web"), json!({}), None),
            (field("Localhost"), None, json!({}), None),
        ] {
            let pod = pod(annotation, of_pod, json!({ "name": "a", "securityContext": own }));
            assert_eq!(apparmor_profile(&pod, &crate::pod::containers(&pod)[0]).ok(), expected, "{own} {annotation:?}");
        }
    }

    #[test]
    fn the_annotation_of_a_static_pod_may_switch_apparmor_off() {
        let mut pod = pod(Some("unconfined"), json!({}), json!({ "name": "a" }));
        pod.metadata.uid = Some("a".repeat(32));
        assert_eq!(apparmor_profile(&pod, &crate::pod::containers(&pod)[0]), Ok(AppArmor::Unconfined));
    }

    #[test]
    fn isolation_that_the_node_cannot_give_is_rejected() {
        let absent = json!({ "appArmorProfile": { "type": "Localhost", "localhostProfile": "no-such-profile" } });
        for (container, expected) in [
            (json!({ "name": "a" }), None),
            (json!({ "name": "a", "securityContext": absent }), Some("AppArmor")),
            (json!({ "name": "a", "securityContext": { "procMount": "Unmasked" } }), Some("ProcMount")),
        ] {
            let pod = pod(None, json!({}), container);
            let found = container_rejection(&pod, &crate::pod::containers(&pod)[0]);
            assert_eq!(found.as_ref().map(|rejection| rejection.reason.as_str()), expected);
        }
    }

    #[test]
    fn a_seccomp_profile_lies_below_the_root() {
        let file = |name: &str| {
            let profile = SeccompProfile { type_: "Localhost".to_owned(), localhost_profile: Some(name.to_owned()) };
            seccomp_file(&profile, Path::new("/profiles")).ok().flatten()
        };
        assert_eq!(file("team/web.json"), Some("/profiles/team/web.json".into()));
        assert_eq!([file(""), file("/etc/a"), file("a/../../b")], [None, None, None]);
    }

    #[test]
    fn a_user_name_does_not_prove_non_root() {
        let security = |user| Security { run_as_non_root: true, run_as_user: user, ..Security::default() };
        assert!(check_non_root(&security(None), "web:web").unwrap_err().0.contains("non-numeric user (web)"));
        assert!(check_non_root(&security(Some(0)), "7").is_err());
        assert!(check_non_root(&security(None), "7:web").is_ok() && check_non_root(&security(Some(7)), "web").is_ok());
    }

    #[test]
    fn what_cannot_be_honoured_is_refused() {
        assert!(security(json!({ "runAsUser": -1 }), json!({})).is_err());
        assert!(security(json!({ "runAsUser": u32::MAX }), json!({})).is_err());
        assert!(security(json!({}), json!({ "seccompProfile": { "type": "Other" } })).is_err());
        let privileged = security(json!({}), json!({ "privileged": true })).unwrap();
        assert_eq!(privileged.seccomp, Seccomp::Unconfined);
    }
}
