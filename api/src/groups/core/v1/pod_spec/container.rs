//! Container validation: names, images, ports and policies.

use std::collections::BTreeSet;

use super::{check_choice, environment, mount, probe, resources, restart, security};
use crate::names;
use crate::validation::{Errors, Path};
use crate::value::{Node, Struct};

/// Which of a pod's lists a container stands in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Main,
    Init,
    Ephemeral,
}

/// The pod around the containers.
pub(super) struct Pod<'a> {
    pub(super) spec: &'a Struct,
    pub(super) volumes: &'a [&'a Node],
    /// The names under which it claims devices.
    pub(super) claims: &'a [&'a str],
}

impl<'a> Pod<'a> {
    /// The volume of this name.
    pub(super) fn volume(&self, name: &str) -> Option<&'a Node> {
        self.volumes.iter().copied().find(|volume| volume.str_at("name") == name)
    }
}

/// Checks all containers of a pod.
pub(super) fn check_all(pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    if pod.spec.items_at("containers").is_empty() {
        errors.required(&path.field("containers"), "");
    }
    let mut names: Vec<&str> = Vec::new();
    for (list, role) in
        [("containers", Role::Main), ("initContainers", Role::Init), ("ephemeralContainers", Role::Ephemeral)]
    {
        let list_path = path.field(list);
        let containers = pod.spec.items_at(list);
        for (index, container) in containers.iter().enumerate() {
            let Some(container) = container.as_struct() else { continue };
            let path = list_path.index(index);
            check(container, pod, &path, errors);
            let name = container.str_at("name");
            if names.contains(&name) {
                errors.duplicate(&path.field("name"), name);
            }
            names.push(name);
            check_life(container, role, pod, &path, errors);
        }
        match role {
            Role::Main => check_host_ports(containers, &list_path, errors),
            // They run one after the other. Kubernetes takes each for the first.
            Role::Init => containers.chunks(1).for_each(|alone| check_host_ports(alone, &list_path, errors)),
            Role::Ephemeral => {}
        }
    }
    if pod.spec.bool_at("hostNetwork") == Some(true) {
        check_ports_of_host(pod.spec.items_at("containers"), &path.field("containers"), errors);
    }
}

fn check(container: &Struct, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    let name = container.str_at("name");
    if name.is_empty() {
        errors.required(&path.field("name"), "");
    } else {
        errors.invalid_each(&path.field("name"), name, names::dns1123_label(name));
    }
    if container.str_at("image").is_empty() {
        errors.required(&path.field("image"), "");
    }
    check_choice(
        container.str_at("terminationMessagePolicy"),
        &["File", "FallbackToLogsOnError"],
        &path.field("terminationMessagePolicy"),
        errors,
    );
    check_ports(container.items_at("ports"), &path.field("ports"), errors);
    environment::check(container, pod, path, errors);
    mount::check(container, pod, path, errors);
    check_choice(
        container.str_at("imagePullPolicy"),
        &["Always", "IfNotPresent", "Never"],
        &path.field("imagePullPolicy"),
        errors,
    );
    resources::check(container.get("resources"), pod.claims, &path.field("resources"), errors);
    security::check_container(container, pod.spec, &path.field("securityContext"), errors);
}

/// Checks the names of images more closely than in a template, where a blank one may stand until another takes its
/// place.
pub(crate) fn check_images(containers: &[Node], path: &Path<'_>, errors: &mut Errors) {
    for (index, container) in containers.iter().enumerate() {
        let image = container.str_at("image");
        if image.trim() != image {
            errors.invalid(&path.index(index).field("image"), image, "must not have leading or trailing whitespace");
        }
    }
}

/// Probes and hooks make sense only where a container keeps running beside the others.
fn check_life(container: &Struct, role: Role, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    const EPHEMERAL: &str = "cannot be set for an Ephemeral Container";
    let sidecar = role == Role::Init && container.str_at("restartPolicy") == "Always";
    let allowed = role == Role::Main || sidecar;
    let forbidden = match role {
        Role::Ephemeral => EPHEMERAL,
        Role::Main | Role::Init => "may not be set for init containers without restartPolicy=Always",
    };
    for field in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
        let Some(value) = container.get(field).and_then(Node::as_struct) else { continue };
        let path = path.field(field);
        if !allowed {
            errors.forbidden(&path, forbidden);
        } else if field == "lifecycle" {
            probe::check_lifecycle(value, pod.spec, &path, errors);
        } else {
            probe::check(value, field, &path, errors);
        }
    }
    if role == Role::Init && !sidecar {
        restart::check_resize_of_init(container, &path.field("resizePolicy"), errors);
    }
    match role {
        Role::Main | Role::Init => restart::check(container, pod.spec, path, errors),
        Role::Ephemeral => {
            for field in ["ports", "resources", "resizePolicy", "restartPolicy", "restartPolicyRules"] {
                if container.get(field).is_some_and(|value| !value.is_zero() && !is_empty_struct(value)) {
                    errors.forbidden(&path.field(field), EPHEMERAL);
                }
            }
        }
    }
}

fn is_empty_struct(node: &Node) -> bool {
    node.as_struct().is_some_and(Struct::is_empty)
}

fn check_ports(ports: &[Node], path: &Path<'_>, errors: &mut Errors) {
    let mut port_names = BTreeSet::new();
    for (index, port) in ports.iter().enumerate() {
        let path = path.index(index);
        let name = port.str_at("name");
        if !name.is_empty() {
            let problems = names::port_name(name);
            if problems.is_empty() && port_names.contains(name) {
                errors.duplicate(&path.field("name"), name);
            }
            errors.invalid_each(&path.field("name"), name, problems);
            port_names.insert(name);
        }
        let number = port.i64_at("containerPort").unwrap_or(0);
        if number == 0 {
            errors.required(&path.field("containerPort"), "");
        } else {
            check_port(number, &path.field("containerPort"), errors);
        }
        if let Some(host) = port.i64_at("hostPort").filter(|host| *host != 0) {
            check_port(host, &path.field("hostPort"), errors);
        }
        check_choice(port.str_at("protocol"), &["SCTP", "TCP", "UDP"], &path.field("protocol"), errors);
    }
}

/// Checks the number of a port.
pub(super) fn check_port(port: i64, path: &Path<'_>, errors: &mut Errors) {
    for problem in names::port_number(port) {
        errors.invalid(path, port, problem);
    }
}

/// A port of the host is one container's alone.
fn check_host_ports(containers: &[Node], path: &Path<'_>, errors: &mut Errors) {
    let mut taken = BTreeSet::new();
    for_each_host_port(containers, path, |port, number, path| {
        let key = format!("{}/{}/{number}", port.str_at("protocol"), port.str_at("hostIP"));
        if taken.contains(&key) {
            errors.duplicate(path, key);
        } else {
            taken.insert(key);
        }
    });
}

/// Without a network of its own a pod has each port on the host as it is.
fn check_ports_of_host(containers: &[Node], path: &Path<'_>, errors: &mut Errors) {
    for_each_host_port(containers, path, |port, number, path| {
        if port.i64_at("containerPort") != Some(number) {
            errors.invalid(path, number, "must match `containerPort` when `hostNetwork` is true");
        }
    });
}

fn for_each_host_port(containers: &[Node], path: &Path<'_>, mut visit: impl FnMut(&Node, i64, &Path<'_>)) {
    for (index, container) in containers.iter().enumerate() {
        let path = path.index(index);
        let path = path.field("ports");
        for (index, port) in container.items_at("ports").iter().enumerate() {
            if let Some(number) = port.i64_at("hostPort").filter(|number| *number != 0) {
                visit(port, number, &path.index(index).field("hostPort"));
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
