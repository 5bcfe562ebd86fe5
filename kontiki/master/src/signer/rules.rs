//! What each built-in signer signs: Kubernetes' rules, and the guards that joining has for masters' and nodes' identities.

use std::collections::BTreeSet;

use apiserver::MASTERS;
use kontiki_api::{
    node_identity::{NODE_PREFIX, NODES},
    revocation::Record,
};
use kontiki_pki::Requested;

/// [`Record::token`] of a node whose name was claimed by a signing request.
const BY_REQUEST: &str = "CertificateSigningRequest";
/// How many of such a node's keys stay valid: a kubelet makes a new one for each certificate.
const NODE_KEYS_MAX: usize = 16;
/// Names of masters' own certificates begin with this.
const OWN_PREFIX: &str = "kontiki:";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signer {
    Client,
    KubeletClient,
    KubeletServing,
}

impl Signer {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "kubernetes.io/kube-apiserver-client" => Some(Self::Client),
            "kubernetes.io/kube-apiserver-client-kubelet" => Some(Self::KubeletClient),
            "kubernetes.io/kubelet-serving" => Some(Self::KubeletServing),
            _ => None,
        }
    }

    /// The rules that need nothing but the request. Those of Kubernetes have its messages.
    pub(super) fn check(self, request: &Requested, usages: &[&str]) -> Result<(), String> {
        if self == Self::Client {
            return check_client(request, usages);
        }
        let is_serving = self == Self::KubeletServing;
        let (has_names, has_addresses) = (!request.dns_names.is_empty(), !request.addresses.is_empty());
        let mut wanted = BTreeSet::from(["digital signature", "key encipherment"]);
        wanted.insert(if is_serving { "server auth" } else { "client auth" });
        let given: BTreeSet<&str> = usages.iter().copied().chain(["key encipherment"]).collect();
        let mismatch = format!("usages did not match [{}]", Vec::from_iter(wanted.clone()).join(" "));
        let faults = [
            (request.organizations != [NODES], "subject organization is not system:nodes"),
            (is_serving && !has_names && !has_addresses, "DNS or IP subjectAltName is required"),
            (!is_serving && has_names, "DNS subjectAltNames are not allowed"),
            (!request.emails.is_empty(), "Email subjectAltNames are not allowed"),
            (!is_serving && has_addresses, "IP subjectAltNames are not allowed"),
            (!request.uris.is_empty(), "URI subjectAltNames are not allowed"),
            (!request.common_name.starts_with(NODE_PREFIX), "subject common name does not begin with system:node:"),
            (given != wanted, mismatch.as_str()),
        ];
        faults.iter().find(|(is_fault, _)| *is_fault).map_or(Ok(()), |(_, message)| Err((*message).to_owned()))
    }
}

fn check_client(request: &Requested, usages: &[&str]) -> Result<(), String> {
    if let Some(usage) =
        usages.iter().find(|it| !matches!(**it, "digital signature" | "key encipherment" | "client auth"))
    {
        return Err(format!("invalid usage for client certificate: {usage}"));
    }
    if !usages.contains(&"client auth") {
        return Err("missing required usage for client certificate: client auth".to_owned());
    }
    if request.common_name.starts_with(NODE_PREFIX) {
        return Err("a node's certificate needs the signer kubernetes.io/kube-apiserver-client-kubelet".to_owned());
    }
    let mut names = request.organizations.iter().chain([&request.common_name]);
    match names.find(|name| *name == MASTERS || name.starts_with(OWN_PREFIX)) {
        Some(name) => Err(format!("{name} is reserved for the masters: choose another subject")),
        None => Ok(()),
    }
}

/// What the cluster knows of the node that a request names.
pub(super) struct NodeState {
    /// Its row of keys.
    pub(super) record: Option<Record>,
    pub(super) has_object: bool,
    /// The node made the request itself.
    pub(super) is_requester: bool,
}

/// The row that the node needs for a certificate with this key; `None` if it needs no other. Like a join token, a request gets
/// a name that is free or revoked, and never that of another machine.
pub(super) fn node_row(signer: Signer, name: &str, key: &str, node: NodeState) -> Result<Option<Record>, String> {
    let taken = || {
        format!(
            "node {name} exists and has other keys: to replace it, first run `kubectl delete node {name}` or \
             `kontiki revoke node {name}`"
        )
    };
    let with_key = |mut record: Record| {
        record.keys.drain(..record.keys.len().saturating_sub(NODE_KEYS_MAX - 1));
        record.keys.push(key.to_owned());
        BY_REQUEST.clone_into(&mut record.token);
        Ok(Some(record))
    };
    let is_client = signer == Signer::KubeletClient;
    match node.record {
        Some(record) if record.keys.iter().any(|known| known == key) => Ok(None),
        Some(record) if record.keys.is_empty() && is_client && !node.is_requester => with_key(Record::default()),
        Some(record) if record.keys.is_empty() => Err(format!("node {name} is revoked: it has to join again")),
        Some(record) if record.token == BY_REQUEST && node.is_requester => with_key(record),
        Some(_) => Err(taken()),
        // Its certificate was signed by hand, or before names were tied to keys.
        None if node.is_requester => Ok(None),
        None if node.has_object => Err(taken()),
        None if is_client => with_key(Record::default()),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    use super::{Signer::*, *};

    fn pem(name: DnValue, group: &str, names: &[&str]) -> String {
        let mut params = CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap()
    }

    #[test]
    fn each_signer_has_its_subjects_names_and_usages() {
        const NODE: &str = "system:node:w1";
        let (client, server) = ("digital signature,client auth", "digital signature,key encipherment,server auth");
        for (signer, name, group, names, usages, expected) in [
            (Client, "alice", "dev", &["alice.example"][..], "client auth", ""),
            (Client, "alice", "dev", &[][..], server, "invalid usage for client certificate: server auth"),
            (Client, "alice", "dev", &[][..], "digital signature", "missing required usage"),
            (Client, NODE, NODES, &[][..], client, "needs the signer"),
            (Client, "kontiki:kubelet-client", "dev", &[][..], client, "reserved for the masters"),
            (Client, "alice", MASTERS, &[][..], client, "reserved for the masters"),
            (KubeletClient, NODE, NODES, &[][..], client, ""),
            (KubeletClient, NODE, MASTERS, &[][..], client, "organization is not"),
            (KubeletClient, "alice", NODES, &[][..], client, "does not begin with"),
            (KubeletClient, NODE, NODES, &["10.0.0.9"][..], client, "IP subjectAltNames"),
            (KubeletClient, NODE, NODES, &[][..], server, "[client auth digital signature key encipherment]"),
            (KubeletServing, NODE, NODES, &["w1"][..], server, ""),
            (KubeletServing, NODE, NODES, &[][..], server, "is required"),
            (KubeletServing, NODE, NODES, &["w1"][..], "digital signature,server auth,client auth", "did not match"),
        ] {
            let request = Requested::read(pem(name.into(), group, names).as_bytes()).unwrap();
            let error = signer.check(&request, &Vec::from_iter(usages.split(','))).err().unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{name} {usages}: {error}");
        }
        let disguised = pem(DnValue::BmpString(NODE.try_into().unwrap()), NODES, &[]);
        assert!(Requested::read(disguised.as_bytes()).is_err_and(|error| error.to_string().contains("UTF8String")));
    }

    #[test]
    fn a_request_gets_no_name_that_another_machine_has() {
        let row = |keys: &str, token: &str| {
            let mut record = Record::default();
            (record.keys, record.token) = (keys.split_whitespace().map(str::to_owned).collect(), token.to_owned());
            Some(record)
        };
        for (case, signer, record, has_object, is_requester, expected) in [
            ("a free name", KubeletClient, None, false, false, "k"),
            ("a revoked name", KubeletClient, row("", ""), true, false, "k"),
            ("the revoked node itself", KubeletClient, row("", ""), true, true, "refused"),
            ("serving for a revoked name", KubeletServing, row("", ""), false, false, "refused"),
            ("a joined node's key", KubeletServing, row("a k", "t"), true, true, "unchanged"),
            ("a joined node with a new key", KubeletClient, row("a b", "t"), true, true, "refused"),
            ("a joined node's name", KubeletServing, row("a b", "t"), true, false, "refused"),
            ("a kubelet's next key", KubeletServing, row("a", BY_REQUEST), true, true, "a k"),
            ("a kubelet's name", KubeletClient, row("a", BY_REQUEST), false, false, "refused"),
            ("the name of a Node without keys", KubeletServing, None, true, false, "refused"),
            ("that node itself", KubeletClient, None, true, true, "unchanged"),
            ("serving for no node", KubeletServing, None, false, false, "unchanged"),
        ] {
            let outcome = match node_row(signer, "w1", "k", NodeState { record, has_object, is_requester }) {
                Ok(Some(record)) => record.keys.join(" "),
                Ok(None) => "unchanged".to_owned(),
                Err(_) => "refused".to_owned(),
            };
            assert_eq!(outcome, expected, "{case}");
        }
    }
}
