//! The sysctl allow list: Kubernetes' safe set and the operator's additions, only in the pod's own namespaces.

use apimachinery::facts::security::SAFE_SYSCTLS;
use k8s_openapi::api::core::v1::Pod;

use crate::pod::{Rejection, is_host_network};

#[derive(Debug, Clone, Copy)]
enum Namespace {
    Ipc,
    Network,
}

/// Names, and prefixes that end in `*`.
pub(super) struct Allowlist(Vec<String>);

impl Allowlist {
    pub(super) fn new(unsafe_ones: &[String]) -> Result<Self, String> {
        let unsafe_ones: Vec<String> = unsafe_ones.iter().map(|pattern| dotted(pattern)).collect();
        for pattern in &unsafe_ones {
            let prefix = pattern.trim_suffix('*');
            if namespace(prefix).is_none() || prefix.contains('*') {
                return Err(format!(
                    "--allowed-unsafe-sysctls: {pattern:?} is not known to be namespaced: name sysctls below \
                     kernel.shm*, kernel.msg*, kernel.sem, fs.mqueue.* or net.*"
                ));
            }
        }
        Ok(Self(SAFE_SYSCTLS.into_iter().map(|(name, _)| name.to_owned()).chain(unsafe_ones).collect()))
    }

    pub(super) fn rejection(&self, pod: &Pod) -> Option<Rejection> {
        let spec = pod.spec.as_ref()?;
        spec.security_context.as_ref()?.sysctls.iter().flatten().find_map(|sysctl| {
            let name = dotted(&sysctl.name);
            let why = match namespace(&name).filter(|_| self.allows(&name)) {
                None => "not allowlisted",
                Some(Namespace::Network) if is_host_network(pod) => "not allowed with host net enabled",
                Some(Namespace::Ipc) if spec.host_ipc == Some(true) => "not allowed with host ipc enabled",
                Some(_) => return None,
            };
            Some(Rejection::new("SysctlForbidden", format!("forbidden sysctl: {name:?} {why}")))
        })
    }

    fn allows(&self, name: &str) -> bool {
        self.0
            .iter()
            .any(|pattern| pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix)))
    }
}

fn namespace(name: &str) -> Option<Namespace> {
    if name == "kernel.sem" || ["kernel.shm", "kernel.msg", "fs.mqueue."].iter().any(|ipc| name.starts_with(ipc)) {
        return Some(Namespace::Ipc);
    }
    name.starts_with("net.").then_some(Namespace::Network)
}

/// A name whose first separator is `/` has the roles of `/` and `.` exchanged, as in sysctl.d(5).
fn dotted(name: &str) -> String {
    if name.chars().find(|character| matches!(character, '.' | '/')) != Some('/') {
        return name.to_owned();
    }
    let exchange = |character| match character {
        '/' => '.',
        '.' => '/',
        other => other,
    };
    name.chars().map(exchange).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sysctls_that_became_safe_in_1_37_need_no_flag() {
        let allowlist = Allowlist::new(&[]).unwrap();
        assert!(allowlist.allows("net.ipv4.tcp_slow_start_after_idle"));
        assert!(allowlist.allows("net.ipv4.tcp_notsent_lowat"));
        assert!(!allowlist.allows("net.core.somaxconn"));
    }
}
