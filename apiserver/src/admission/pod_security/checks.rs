//! The checks of the Pod Security Standards, with upstream's messages.

use std::collections::BTreeSet;

use apimachinery::{
    facts::security::{APP_ARMOR_PREFIX, Profile, SAFE_SYSCTLS, SECCOMP_OF_POD, SECCOMP_PREFIX},
    view::{
        Entries, View as _,
        core::v1::{Container, PodSpec, PodTemplateSpec, Probe, SecurityContext, Volume},
    },
};

use super::{Level, minor_version};

/// A check: the headline, and what in the pod violates it; nothing if nothing does.
type Check = fn(&Pod<'_>) -> Option<(&'static str, String)>;

/// The checks of `baseline`. Where `restricted` replaces one with a stricter check, the minor version from which it does.
const BASELINE: [(Check, Option<u16>); 12] = [
    (app_armor, None),
    (capabilities, Some(22)),
    (host_namespaces, None),
    (host_path_volumes, Some(0)),
    (host_ports, None),
    (host_probes, None),
    (privileged, None),
    (baseline_proc_mount, Some(35)),
    (se_linux, None),
    (seccomp, Some(19)),
    (sysctls, None),
    (host_process, None),
];
/// The checks that `restricted` adds, each with the minor version that introduced it.
const RESTRICTED: [(Check, u16); 7] = [
    (privilege_escalation, 8),
    (restricted_capabilities, 22),
    (proc_mount, 35),
    (restricted_volumes, 0),
    (run_as_non_root, 0),
    (run_as_user, 23),
    (restricted_seccomp, 19),
];

const DEFAULT_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
const SAFE_VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// The violations of a level in a version of the standards, which is `latest` or `v1.N`.
pub(super) fn violations(level: Level, version: &str, pod: PodTemplateSpec<'_>) -> Option<String> {
    if level == Level::Privileged {
        return None;
    }
    let minor = minor_version(version).unwrap_or(u16::MAX);
    let pod = Pod { spec: pod.spec(), annotations: pod.metadata().annotations(), minor };

    let is_restricted_since = |since: u16| level == Level::Restricted && minor >= since;
    let baseline = BASELINE.into_iter().filter(|(_, replaced)| !replaced.is_some_and(is_restricted_since));
    let restricted = RESTRICTED.into_iter().filter(|(_, since)| is_restricted_since(*since));
    let checks = baseline.map(|(check, _)| check).chain(restricted.map(|(check, _)| check));
    let found: Vec<String> = checks
        .filter_map(|check| check(&pod))
        .map(
            |(headline, detail)| if detail.is_empty() { headline.to_owned() } else { format!("{headline} ({detail})") },
        )
        .collect();
    (!found.is_empty()).then(|| found.join(", "))
}

struct Pod<'a> {
    spec: PodSpec<'a>,
    annotations: Entries<'a, &'a str>,
    /// The Kubernetes minor version whose standards apply.
    minor: u16,
}

impl<'a> Pod<'a> {
    fn containers(&self) -> impl Iterator<Item = Container<'a>> {
        let ephemeral = self.spec.ephemeral_containers().iter().map(Container::like);
        self.spec.init_containers().iter().chain(self.spec.containers()).chain(ephemeral)
    }

    /// The pod's own security context, by the fields that it shares with a container's.
    fn context(&self) -> SecurityContext<'a> {
        SecurityContext::like(self.spec.security_context())
    }

    /// The names of containers for which `bad` holds, as they are told; nothing if there are none.
    fn bad(&self, bad: impl Fn(SecurityContext<'a>) -> bool) -> Option<String> {
        let names = self.containers().filter(|container| bad(container.security_context())).map(Container::name);
        told("container", names.collect())
    }

    /// As [`Self::bad`], but the pod's own context counts too: `pod and container "a"`.
    fn offenders(&self, bad: impl Fn(SecurityContext<'a>) -> bool) -> Option<String> {
        let own = bad(self.context()).then(|| "pod".to_owned());
        own.into_iter().chain(self.bad(bad)).reduce(|pod, containers| format!("{pod} and {containers}"))
    }

    /// Root in a user namespace has no rights on the node, which the standards recognise from 1.35.
    fn may_be_root(&self) -> bool {
        self.minor >= 35 && self.spec.host_users() == Some(false)
    }

    /// From 1.25, a Windows pod is exempt from the checks of fields that only Linux has.
    fn is_exempt_on_windows(&self) -> bool {
        self.minor >= 25 && self.spec.os().name() == "windows"
    }
}

/// `container "a"` or `containers "a", "b"`.
fn told(what: &str, names: Vec<&str>) -> Option<String> {
    let plural = if names.len() > 1 { "s" } else { "" };
    (!names.is_empty()).then(|| format!("{what}{plural} {}", quoted(names)))
}

fn quoted<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let texts: Vec<String> = texts.into_iter().map(|text| format!("\"{text}\"")).collect();
    texts.join(", ")
}

/// Complaints about the pod itself and about its containers, as one.
fn both(pod: Option<String>, containers: Option<String>) -> Option<String> {
    pod.into_iter().chain(containers).reduce(|pod, containers| format!("{pod}; {containers}"))
}

fn privileged(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let bad = pod.bad(|context| context.privileged() == Some(true))?;
    Some(("privileged", format!("{bad} must not set securityContext.privileged=true")))
}

fn host_namespaces(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let spec = pod.spec;
    let fields = [("hostNetwork", spec.host_network()), ("hostPID", spec.host_pid()), ("hostIPC", spec.host_ipc())];
    let shared: Vec<String> =
        fields.iter().filter(|(_, is_shared)| *is_shared).map(|(field, _)| format!("{field}=true")).collect();
    (!shared.is_empty()).then(|| ("host namespaces", shared.join(", ")))
}

fn host_path_volumes(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let volumes = pod.spec.volumes().iter().filter(|volume| volume.host_path().is_set()).map(Volume::name);
    Some(("hostPath volumes", told("volume", volumes.collect())?))
}

fn host_ports(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let mut names = Vec::new();
    let mut ports = BTreeSet::new();
    for container in pod.containers() {
        let own: Vec<i64> = container.ports().iter().map(|port| port.host_port()).filter(|port| *port > 0).collect();
        if !own.is_empty() {
            names.push(container.name());
            ports.extend(own);
        }
    }
    let (use_, plural) = (if names.len() > 1 { "use" } else { "uses" }, if ports.len() > 1 { "s" } else { "" });
    let ports: Vec<String> = ports.iter().map(i64::to_string).collect();
    Some(("hostPort", format!("{} {use_} hostPort{plural} {}", told("container", names)?, ports.join(", "))))
}

fn added<'a>(context: SecurityContext<'a>, allowed: &'a [&'a str]) -> impl Iterator<Item = &'a str> {
    context.capabilities().add().iter().filter(|capability| !allowed.contains(capability))
}

fn forbidden_capabilities(pod: &Pod<'_>, allowed: &[&str]) -> Option<String> {
    let names = pod.bad(|context| added(context, allowed).next().is_some())?;
    let all: BTreeSet<&str> =
        pod.containers().flat_map(|container| added(container.security_context(), allowed)).collect();
    Some(format!("{names} must not include {} in securityContext.capabilities.add", quoted(all)))
}

fn capabilities(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    Some(("non-default capabilities", forbidden_capabilities(pod, &DEFAULT_CAPABILITIES)?))
}

fn restricted_capabilities(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    if pod.is_exempt_on_windows() {
        return None;
    }
    let keeps = pod.bad(|context| !context.capabilities().drop().contains("ALL"));
    let keeps = keeps.map(|names| format!("{names} must set securityContext.capabilities.drop=[\"ALL\"]"));
    Some(("unrestricted capabilities", both(keeps, forbidden_capabilities(pod, &["NET_BIND_SERVICE"]))?))
}

/// Probes and hooks with a `host` would let a pod send requests from the node to any address.
fn host_probes(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    fn hosts(container: Container<'_>) -> impl Iterator<Item = &str> {
        let hooks = [container.lifecycle().post_start(), container.lifecycle().pre_stop()];
        [container.liveness_probe(), container.readiness_probe(), container.startup_probe()]
            .into_iter()
            .chain(hooks.map(Probe::like))
            .flat_map(|handler| [handler.http_get().host(), handler.tcp_socket().host()])
            .filter(|host| !host.is_empty())
    }
    const HEADLINE: &str = "probe or lifecycle host";
    let has_host = |container: &Container<'_>| pod.minor >= 34 && hosts(*container).next().is_some();
    let mut names: Vec<&str> = pod.containers().filter(has_host).map(Container::name).collect();
    names.sort_unstable();
    let all: BTreeSet<&str> = pod.containers().flat_map(hosts).collect();
    let verb = if names.len() > 1 { "use" } else { "uses" };
    Some((HEADLINE, format!("{} {verb} {}", told("container", names)?, told(HEADLINE, all.into_iter().collect())?)))
}

fn host_process(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let setters = pod.offenders(|context| context.windows_options().host_process() == Some(true))?;
    Some(("hostProcess", format!("{setters} must not set securityContext.windowsOptions.hostProcess=true")))
}

fn baseline_proc_mount(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    proc_mount(pod).filter(|_| !pod.may_be_root())
}

fn proc_mount(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    fn odd(context: SecurityContext<'_>) -> Option<&str> {
        context.proc_mount().filter(|mount| *mount != "Default")
    }
    let names = pod.bad(|context| odd(context).is_some())?;
    let mounts: BTreeSet<&str> = pod.containers().map(Container::security_context).filter_map(odd).collect();
    Some(("procMount", format!("{names} must not set securityContext.procMount to {}", quoted(mounts))))
}

fn se_linux(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let is_allowed = |kind: &str| match kind {
        "" | "container_t" | "container_init_t" | "container_kvm_t" => true,
        "container_engine_t" => pod.minor >= 31,
        _ => false,
    };
    let odd = |context: SecurityContext<'_>| {
        let options = context.se_linux_options();
        !is_allowed(options.type_()) || !options.user().is_empty() || !options.role().is_empty()
    };
    let who = pod.offenders(odd)?;
    let contexts = pod.containers().map(Container::security_context).chain([pod.context()]);
    let options: Vec<_> = contexts.map(SecurityContext::se_linux_options).collect();
    let types: BTreeSet<&str> = options.iter().map(|it| it.type_()).filter(|kind| !is_allowed(kind)).collect();
    let mut what = Vec::new();
    if !types.is_empty() {
        let plural = if types.len() > 1 { "s" } else { "" };
        what.push(format!("type{plural} {}", quoted(types)));
    }
    if options.iter().any(|it| !it.user().is_empty()) {
        what.push("user may not be set".to_owned());
    }
    if options.iter().any(|it| !it.role().is_empty()) {
        what.push("role may not be set".to_owned());
    }
    Some(("seLinuxOptions", format!("{who} set forbidden securityContext.seLinuxOptions: {}", what.join("; "))))
}

fn confines(profile: Option<Profile<'_>>) -> bool {
    matches!(profile, Some(Profile::RuntimeDefault | Profile::Localhost(_)))
}

fn annotation_noun(count: usize) -> &'static str {
    if count > 1 { "annotations" } else { "annotation" }
}

fn app_armor(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let unconfined = pod.offenders(|context| context.app_armor_profile().type_() == Profile::Unconfined.kind());
    let mut setters = Vec::from_iter(unconfined);
    let mut values = Vec::new();
    if !setters.is_empty() {
        values.push(Profile::Unconfined.kind().to_owned());
    }

    let is_forbidden = |(key, value): &(&str, &str)| {
        key.starts_with(APP_ARMOR_PREFIX) && !value.is_empty() && !confines(Profile::from_app_armor_annotation(value))
    };
    let annotations: BTreeSet<String> =
        pod.annotations.iter().filter(is_forbidden).map(|(key, value)| format!("{key}={value:?}")).collect();
    if !annotations.is_empty() {
        setters.push(annotation_noun(annotations.len()).to_owned());
        values.extend(annotations);
    }

    let headline = match values.len() {
        0 => return None,
        1 => "forbidden AppArmor profile",
        _ => "forbidden AppArmor profiles",
    };
    let values = quoted(values.iter().map(String::as_str));
    Some((headline, format!("{} must not set AppArmor profile type to {values}", setters.join(" and "))))
}

fn seccomp(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    if pod.minor < 19 {
        return seccomp_annotations(pod);
    }
    let setters = pod.offenders(|context| context.seccomp_profile().type_() == Profile::Unconfined.kind())?;
    let rule = "must not set securityContext.seccompProfile.type to \"Unconfined\"";
    Some(("seccompProfile", format!("{setters} {rule}")))
}

/// Before 1.19, the standards check the annotations instead of the field.
fn seccomp_annotations(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let keys = pod.containers().map(|container| format!("{SECCOMP_PREFIX}{}", container.name()));
    let forbidden = |key: String| {
        let value = pod.annotations.get(&key)?;
        (!confines(Profile::from_seccomp_annotation(value))).then(|| format!("{key}={value:?}"))
    };
    let mut found: Vec<String> = keys.chain([SECCOMP_OF_POD.to_owned()]).filter_map(forbidden).collect();
    found.sort_unstable();

    let noun = annotation_noun(found.len());
    (!found.is_empty()).then(|| ("seccompProfile", format!("forbidden {noun} {}", found.join(", "))))
}

fn restricted_seccomp(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    if pod.is_exempt_on_windows() {
        return None;
    }
    if let Some(violation) = seccomp(pod) {
        return Some(violation);
    }
    let confined =
        |context: SecurityContext<'_>| matches!(context.seccomp_profile().type_(), "RuntimeDefault" | "Localhost");
    if confined(pod.context()) {
        return None;
    }
    let names = pod.bad(|context| !confined(context))?;
    let wanted = "must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"";
    Some(("seccompProfile", format!("pod or {names} {wanted}")))
}

fn sysctls(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    let set = pod.spec.security_context().sysctls().iter().map(|sysctl| sysctl.name());
    let is_safe = |name: &str| SAFE_SYSCTLS.iter().any(|&(safe, since)| safe == name && pod.minor >= since);
    let odd: Vec<&str> = set.filter(|name| !is_safe(name)).collect();
    (!odd.is_empty()).then(|| ("forbidden sysctls", odd.join(", ")))
}

fn privilege_escalation(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    if pod.is_exempt_on_windows() {
        return None;
    }
    let bad = pod.bad(|context| context.allow_privilege_escalation() != Some(false))?;
    Some((
        "allowPrivilegeEscalation != false",
        format!("{bad} must set securityContext.allowPrivilegeEscalation=false"),
    ))
}

fn restricted_volumes(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    fn kind(volume: Volume<'_>) -> Option<&str> {
        volume.members().map(|(field, _)| field).find(|field| *field != "name" && !SAFE_VOLUMES.contains(field))
    }
    let volumes = pod.spec.volumes();
    let names: Vec<&str> = volumes.iter().filter(|volume| kind(*volume).is_some()).map(Volume::name).collect();
    let kinds: BTreeSet<&str> = volumes.iter().filter_map(kind).collect();
    let (use_, plural) = (if names.len() > 1 { "use" } else { "uses" }, if kinds.len() > 1 { "s" } else { "" });
    let names = told("volume", names)?;
    let kinds = quoted(kinds);
    Some(("restricted volume types", format!("{names} {use_} restricted volume type{plural} {kinds}")))
}

fn run_as_non_root(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    const HEADLINE: &str = "runAsNonRoot != true";
    if pod.may_be_root() {
        return None;
    }
    let as_root = |context: SecurityContext<'_>| context.run_as_non_root() == Some(false);
    let whole = as_root(pod.context()).then(|| "pod must not set securityContext.runAsNonRoot=false".to_owned());
    let containers = pod.bad(as_root).map(|names| format!("{names} must not set securityContext.runAsNonRoot=false"));
    if let Some(explicit) = both(whole, containers) {
        return Some((HEADLINE, explicit));
    }
    if pod.context().run_as_non_root() == Some(true) {
        return None;
    }
    let silent = pod.bad(|context| context.run_as_non_root() != Some(true))?;
    Some((HEADLINE, format!("pod or {silent} must set securityContext.runAsNonRoot=true")))
}

fn run_as_user(pod: &Pod<'_>) -> Option<(&'static str, String)> {
    if pod.may_be_root() {
        return None;
    }
    let whole = (pod.context().run_as_user() == Some(0)).then(|| "pod must not set runAsUser=0".to_owned());
    let containers = pod.bad(|context| context.run_as_user() == Some(0));
    Some(("runAsUser=0", both(whole, containers.map(|names| format!("{names} must not set runAsUser=0")))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Checks the spec as a tree, as admission does.
    fn violations(level: Level, version: &str, spec: &Value) -> Option<String> {
        let pod = json!({ "spec": spec }).to_string();
        let pod = apimachinery::codec::json::decode(
            PodTemplateSpec::TYPE,
            pod.as_bytes(),
            apimachinery::codec::json::Options::LENIENT,
        );
        super::violations(level, version, PodTemplateSpec::of(&pod.unwrap().object))
    }

    #[test]
    fn violations_read_as_upstream_writes_them() {
        let plain = json!({ "containers": [{ "name": "a" }] });
        let safe = json!({
            "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{ "name": "a", "securityContext": {
                "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"], "add": ["NET_BIND_SERVICE"] },
            } }],
            "volumes": [{ "name": "v", "emptyDir": {} }],
        });
        let bold = json!({
            "hostNetwork": true, "hostPID": true,
            "securityContext": { "runAsUser": 0, "sysctls": [{ "name": "kernel.msgmax" }] },
            "containers": [
                { "name": "a", "ports": [{ "hostPort": 80 }], "securityContext": {
                    "privileged": true, "capabilities": { "add": ["SYS_ADMIN", "NET_ADMIN"] },
                } },
                { "name": "b", "securityContext": { "privileged": true, "seccompProfile": { "type": "Unconfined" } } },
            ],
            "volumes": [{ "name": "v", "hostPath": { "path": "/" } }],
        });
        assert_eq!(violations(Level::Privileged, "latest", &bold), None);
        assert_eq!(violations(Level::Baseline, "latest", &plain), None);
        assert_eq!(violations(Level::Restricted, "latest", &safe), None);
        assert_eq!(
            violations(Level::Restricted, "latest", &plain).unwrap(),
            "allowPrivilegeEscalation != false (container \"a\" must set securityContext.allowPrivilegeEscalation=false), \
             unrestricted capabilities (container \"a\" must set securityContext.capabilities.drop=[\"ALL\"]), \
             runAsNonRoot != true (pod or container \"a\" must set securityContext.runAsNonRoot=true), \
             seccompProfile (pod or container \"a\" must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")"
        );
        assert_eq!(
            violations(Level::Baseline, "latest", &bold).unwrap(),
            "non-default capabilities (container \"a\" must not include \"NET_ADMIN\", \"SYS_ADMIN\" in securityContext.capabilities.add), \
             host namespaces (hostNetwork=true, hostPID=true), hostPath volumes (volume \"v\"), \
             hostPort (container \"a\" uses hostPort 80), \
             privileged (containers \"a\", \"b\" must not set securityContext.privileged=true), \
             seccompProfile (container \"b\" must not set securityContext.seccompProfile.type to \"Unconfined\"), \
             forbidden sysctls (kernel.msgmax)"
        );
        let restricted = violations(Level::Restricted, "latest", &bold).unwrap();
        assert!(restricted.contains("restricted volume types (volume \"v\" uses restricted volume type \"hostPath\")"));
        assert!(restricted.contains("runAsUser=0 (pod must not set runAsUser=0)"));
    }

    #[test]
    fn a_probe_or_hook_may_not_name_a_host_from_1_34() {
        let spec = json!({ "containers": [
            { "name": "b", "readinessProbe": { "httpGet": { "host": "10.0.0.1" } } },
            { "name": "a", "lifecycle": { "preStop": { "tcpSocket": { "host": "db" } } } },
            { "name": "c", "livenessProbe": { "httpGet": { "host": "" } } },
        ] });
        let want = r#"probe or lifecycle host (containers "a", "b" use probe or lifecycle hosts "10.0.0.1", "db")"#;
        assert_eq!(violations(Level::Baseline, "v1.34", &spec).unwrap(), want);
        assert!(violations(Level::Restricted, "latest", &spec).unwrap().starts_with(want));
        assert_eq!(violations(Level::Baseline, "v1.33", &spec), None);
    }

    #[test]
    fn a_pod_in_a_user_namespace_may_be_root_from_1_35() {
        let mut spec = json!({
            "hostUsers": false, "securityContext": { "runAsUser": 0, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{ "name": "a", "securityContext": {
                "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] },
            } }],
        });
        assert_eq!(violations(Level::Restricted, "latest", &spec), None);
        assert!(violations(Level::Restricted, "v1.34", &spec).unwrap().contains("runAsUser=0"));
        spec["containers"][0]["securityContext"]["procMount"] = "Unmasked".into();
        assert_eq!(violations(Level::Baseline, "latest", &spec), None);
        assert!(violations(Level::Restricted, "latest", &spec).unwrap().starts_with("procMount"));
        spec["hostUsers"] = true.into();
        assert!(violations(Level::Baseline, "latest", &spec).unwrap().starts_with("procMount"));
    }
}
