//! Says what to use instead when a master or an agent is given a flag of k3s.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// The error to print for this command line.
pub(super) fn explain(error: Error, line: &[OsString]) -> Error {
    let runs_service = line.get(1).is_some_and(|word| word == "server" || word == "agent" || word == "install");
    if !runs_service || error.kind() != ErrorKind::UnknownArgument {
        return error;
    }

    let Some(ContextValue::String(given)) = error.get(ContextKind::InvalidArg) else { return error };
    match given.strip_prefix("--").and_then(kontiki_access::k3s_switches::refusal) {
        Some(refusal) => Error::raw(ErrorKind::UnknownArgument, format!("unknown flag {given:?}: {refusal}\n")),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use kontiki_config::{Config, Service};

    use super::*;
    use crate::cli::Cli;

    /// The flags of `k3s server` and `k3s agent` that installations commonly have.
    const COMMON: &str = "advertise-address agent-token agent-token-file bind-address cluster-cidr cluster-dns cluster-domain \
        cluster-init cluster-reset container-runtime-endpoint data-dir datastore-endpoint debug default-local-storage-path disable \
        disable-cloud-controller disable-helm-controller disable-kube-proxy disable-network-policy disable-scheduler docker \
        egress-selector-mode embedded-registry etcd-arg etcd-expose-metrics etcd-s3 etcd-s3-secret-key etcd-snapshot-retention \
        etcd-snapshot-schedule-cron flannel-backend flannel-iface flannel-ipv6-masq https-listen-port kube-apiserver-arg \
        kube-controller-manager-arg kube-proxy-arg kube-scheduler-arg kubelet-arg node-external-ip node-ip node-label node-name \
        node-taint pause-image private-registry protect-kernel-defaults resolv-conf rootless secrets-encryption selinux server \
        service-cidr service-node-port-range snapshotter system-default-registry tls-san token token-file vpn-auth with-node-id \
        write-kubeconfig write-kubeconfig-mode";

    fn complaint(program: &mut clap::Command, line: &str) -> String {
        let line = Vec::from_iter(line.split(' ').map(OsString::from));
        explain(program.try_get_matches_from_mut(&line).expect_err("a refusal"), &line).to_string()
    }

    #[test]
    fn a_common_flag_of_k3s_exists_or_is_refused_with_advice_also_as_a_key() {
        let mut program = Cli::command();
        let own = Vec::from_iter(Service::ALL.into_iter().flat_map(Service::flags).map(|(key, _)| key));
        let file = tempfile::NamedTempFile::new().unwrap();

        for name in COMMON.split(' ').filter(|name| !own.iter().any(|key| key == name)) {
            let advice = kontiki_access::k3s_switches::refusal(name).expect(name);
            std::fs::write(&file, format!("{name}: hunter2\n")).unwrap();
            for complaint in [
                complaint(&mut program, &format!("kontiki server --{name}=hunter2")),
                complaint(&mut program, &format!("kontiki install agent --{name} hunter2")),
                format!("{:#}", Config::read(file.path()).unwrap_err()),
            ] {
                assert!(complaint.contains(&advice) && !complaint.contains("hunter2"), "{name}: {complaint}");
            }
        }
    }

    #[test]
    fn other_mistakes_keep_their_messages() {
        let mut program = Cli::command();
        assert!(complaint(&mut program, "kontiki server --node-label a=b").contains("kontiki install server"));
        for line in ["kontiki version --data-dir d", "kontiki server --tls-sam a"] {
            assert!(!complaint(&mut program, line).contains("k3s"), "{line}");
        }
    }
}
