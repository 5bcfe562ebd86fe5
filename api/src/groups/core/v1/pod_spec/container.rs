//! Container validation: names, images, ports and policies.

use std::collections::BTreeSet;

use apimachinery::{
    names,
    validation::{Errors, Path},
    view::{
        List, View as _,
        core::v1::{Container, ContainerPort, PodSpec, Probe, Volume},
    },
};

use super::{check_choice, environment, mount, probe, resources, restart, security};

/// Which of a pod's lists a container stands in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Main,
    Init,
    Ephemeral,
}

/// The pod around the containers.
pub(super) struct Pod<'a> {
    pub(super) spec: PodSpec<'a>,
    pub(super) volumes: &'a [Volume<'a>],
    /// The names under which it claims devices.
    pub(super) claims: &'a [&'a str],
}

impl<'a> Pod<'a> {
    /// The volume of this name.
    pub(super) fn volume(&self, name: &str) -> Option<Volume<'a>> {
        self.volumes.iter().copied().find(|volume| volume.name() == name)
    }
}

/// Checks all containers of a pod.
pub(super) fn check_all(pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    if pod.spec.containers().is_empty() {
        errors.required(&path.field("containers"), "");
    }
    let mut names: Vec<&str> = Vec::new();
    for (list, containers, role) in [
        ("containers", pod.spec.containers(), Role::Main),
        ("initContainers", pod.spec.init_containers(), Role::Init),
        ("ephemeralContainers", List::like(pod.spec.ephemeral_containers()), Role::Ephemeral),
    ] {
        let list_path = path.field(list);
        for (path, container) in list_path.items(containers) {
            check(container, pod, &path, errors);
            let name = container.name();
            if names.contains(&name) {
                errors.duplicate(&path.field("name"), name);
            }
            names.push(name);
            check_life(container, role, pod, &path, errors);
        }
        match role {
            Role::Main => check_host_ports(containers, &list_path, errors),
            // They run one after the other. Kubernetes takes each for the first.
            Role::Init => containers.iter().for_each(|alone| check_host_ports([alone], &list_path, errors)),
            Role::Ephemeral => {}
        }
    }
    if pod.spec.host_network() {
        check_ports_of_host(pod.spec.containers(), &path.field("containers"), errors);
    }
}

fn check(container: Container<'_>, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_required(&path.field("name"), container.name(), names::dns1123_label);
    errors.check_not_empty(&path.field("image"), container.image());
    check_choice(
        container.termination_message_policy(),
        &["File", "FallbackToLogsOnError"],
        &path.field("terminationMessagePolicy"),
        errors,
    );
    check_ports(container.ports(), &path.field("ports"), errors);
    environment::check(container, pod, path, errors);
    mount::check(container, pod, path, errors);
    check_choice(
        container.image_pull_policy(),
        &["Always", "IfNotPresent", "Never"],
        &path.field("imagePullPolicy"),
        errors,
    );
    resources::check(container.resources(), pod.claims, &path.field("resources"), errors);
    security::check_container(container, pod.spec, &path.field("securityContext"), errors);
}

/// Checks the names of images more closely than in a template, where a blank one may stand until another takes its
/// place.
pub(crate) fn check_images(containers: List<'_, Container<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for (path, container) in path.items(containers) {
        let image = container.image();
        if image.trim() != image {
            errors.invalid(&path.field("image"), image, "must not have leading or trailing whitespace");
        }
    }
}

/// Probes and hooks make sense only where a container keeps running beside the others.
fn check_life(container: Container<'_>, role: Role, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    const EPHEMERAL: &str = "cannot be set for an Ephemeral Container";
    let sidecar = role == Role::Init && container.restart_policy() == Some("Always");
    let allowed = role == Role::Main || sidecar;
    let forbidden = match role {
        Role::Ephemeral => EPHEMERAL,
        Role::Main | Role::Init => "may not be set for init containers without restartPolicy=Always",
    };
    for (field, value) in [
        ("lifecycle", *container.lifecycle()),
        ("livenessProbe", *container.liveness_probe()),
        ("readinessProbe", *container.readiness_probe()),
        ("startupProbe", *container.startup_probe()),
    ] {
        if !value.is_set() {
            continue;
        }
        let path = path.field(field);
        if !allowed {
            errors.forbidden(&path, forbidden);
        } else if field == "lifecycle" {
            probe::check_lifecycle(container.lifecycle(), pod.spec, &path, errors);
        } else {
            probe::check(Probe::of(value), field, &path, errors);
        }
    }
    if role == Role::Init && !sidecar {
        restart::check_resize_of_init(container, &path.field("resizePolicy"), errors);
    }
    match role {
        Role::Main | Role::Init => restart::check(container, pod.spec, path, errors),
        Role::Ephemeral => {
            for (field, is_set) in [
                ("ports", !container.ports().is_empty()),
                ("resources", container.resources().members().next().is_some()),
                ("resizePolicy", !container.resize_policy().is_empty()),
                ("restartPolicy", container.restart_policy().is_some()),
                ("restartPolicyRules", !container.restart_policy_rules().is_empty()),
            ] {
                if is_set {
                    errors.forbidden(&path.field(field), EPHEMERAL);
                }
            }
            for (index, mount) in container.volume_mounts().iter().enumerate() {
                for (field, value) in [("subPath", mount.sub_path()), ("subPathExpr", mount.sub_path_expr())] {
                    if !value.is_empty() {
                        errors.forbidden(&path.field("volumeMounts").index(index).field(field), EPHEMERAL);
                    }
                }
            }
        }
    }
}

fn check_ports(ports: List<'_, ContainerPort<'_>>, path: &Path<'_>, errors: &mut Errors) {
    let mut port_names = BTreeSet::new();
    for (path, port) in path.items(ports) {
        let name = port.name();
        if !name.is_empty() {
            let problems = names::port_name(name);
            if problems.is_empty() && port_names.contains(name) {
                errors.duplicate(&path.field("name"), name);
            }
            errors.invalid_each(&path.field("name"), name, problems);
            port_names.insert(name);
        }
        let number = port.container_port();
        if number == 0 {
            errors.required(&path.field("containerPort"), "");
        } else {
            errors.check_port(&path.field("containerPort"), number);
        }
        if port.host_port() != 0 {
            errors.check_port(&path.field("hostPort"), port.host_port());
        }
        check_choice(port.protocol(), &["SCTP", "TCP", "UDP"], &path.field("protocol"), errors);
    }
}

/// A port of the host is one container's alone.
fn check_host_ports<'a>(containers: impl IntoIterator<Item = Container<'a>>, path: &Path<'_>, errors: &mut Errors) {
    let mut taken = BTreeSet::new();
    for_each_host_port(containers, path, |port, number, path| {
        if !taken.insert((port.protocol(), port.host_ip(), number)) {
            errors.duplicate(path, format!("{}/{}/{number}", port.protocol(), port.host_ip()));
        }
    });
}

/// Without a network of its own a pod has each port on the host as it is.
fn check_ports_of_host(containers: List<'_, Container<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for_each_host_port(containers, path, |port, number, path| {
        if port.container_port() != number {
            errors.invalid(path, number, "must match `containerPort` when `hostNetwork` is true");
        }
    });
}

fn for_each_host_port<'a>(
    containers: impl IntoIterator<Item = Container<'a>>,
    path: &Path<'_>,
    mut visit: impl FnMut(ContainerPort<'a>, i64, &Path<'_>),
) {
    for (index, container) in containers.into_iter().enumerate() {
        let path = path.index(index);
        let path = path.field("ports");
        for (path, port) in path.items(container.ports()) {
            if port.host_port() != 0 {
                visit(port, port.host_port(), &path.field("hostPort"));
            }
        }
    }
}

/// Checks a path that must stay below where it starts.
pub(super) fn check_relative(value: &str, path: &Path<'_>, errors: &mut Errors) {
    if value.starts_with('/') {
        errors.invalid(path, value, "must be a relative path");
    }
    check_no_parent(value, path, errors);
}

/// Checks that a path never goes up.
pub(super) fn check_no_parent(value: &str, path: &Path<'_>, errors: &mut Errors) {
    if goes_up(value) {
        errors.invalid(path, value, "must not contain '..'");
    }
}

/// Whether a path has a step to what is above.
pub(super) fn goes_up(path: &str) -> bool {
    path.split('/').any(|part| part == "..")
}
