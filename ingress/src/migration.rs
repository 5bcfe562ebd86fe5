//! Reads the claims of hosts that clusters at feature level 1 have stored.
//!
//! From 0.2.0 on, they have a text record with a line for each name, and its claimants in the order of their claims:
//!
//! ```text
//! shop.test shop +blog ?late      held by shop, shared with blog; late waits
//! old.test shop@1767225600        the last Ingress of shop that named it went at this time
//! certificate:*.test ops =shop    shop was served by it before there was a record, and goes on
//! ```
//!
//! Earlier releases have no record, so the claims follow from the table that they have published.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::names::dns1123_label;
use jiff::Timestamp;
use kontiki_api::condition::Time;
use kontiki_api::host_claim::{ClaimType, Claimant, Role, Subject};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::route_table::{Host, ServerName, parts};
use crate::translation::ingress::claims::{certificate_claim, default_backend_claim, host_claim};
use crate::translation::ingress::{Claims, Ingress, wildcard_over};

pub(crate) const ROLE_PREFIXES: [(Role, &str); 4] =
    [(Role::Guest, "+"), (Role::PermanentGuest, "="), (Role::Waiting, "?"), (Role::Holder, "")];
pub(crate) const TYPE_PREFIXES: [(ClaimType, &str); 3] =
    [(ClaimType::Certificate, "certificate:"), (ClaimType::DefaultBackend, "backend:"), (ClaimType::Host, "")];

/// The fields of a table without a format number that say who is served for which host.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Table {
    listeners: Vec<Listener>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Listener {
    tls: bool,
    certificates: Vec<ServerName>,
    hosts: Vec<VirtualHost>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct VirtualHost {
    host: Host,
    rules: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Rule {
    /// `KIND/NAMESPACE/NAME`.
    source: String,
}

/// The meaning of the prefix that a word begins with, and the rest of the word.
fn split_prefix<'a, T: Copy>(prefixes: &[(T, &str)], word: &'a str) -> Option<(T, &'a str)> {
    prefixes.iter().find_map(|(meaning, prefix)| Some((*meaning, word.strip_prefix(prefix)?)))
}

/// The claims in the text of a record, which an administrator may have edited.
///
/// A word that is no namespace is left out, because the API would refuse its HostClaim. No Ingress can use such a claim, so the
/// controller would release it anyway.
pub fn claims_of_record(text: &str) -> Claims {
    let mut claims = Claims::default();
    for mut words in text.lines().map(str::split_whitespace) {
        let Some((type_, host)) = words.next().and_then(|name| split_prefix(&TYPE_PREFIXES, name)) else { continue };
        for (role, rest) in words.filter_map(|word| split_prefix(&ROLE_PREFIXES, word)) {
            let (namespace, seconds) = rest.split_once('@').unwrap_or((rest, ""));
            if !dns1123_label(namespace).is_empty() {
                tracing::warn!(host, word = rest, "the record of hosts has a word that is no namespace; it is ignored");
                continue;
            }

            let unused_since = seconds.parse().ok().and_then(|it| Timestamp::from_second(it).ok()).map(Time);
            claims.push(&Subject::new(type_, host), Claimant { unused_since, ..Claimant::new(namespace, role) });
        }
    }
    claims
}

/// The claims under which a table that was published without a record goes on as it is.
///
/// A table with a format number gives none, because its claims are HostClaims.
pub fn claims_of_table(parts: &[parts::Data]) -> Result<Claims, parts::Error> {
    let document: Box<RawValue> = parts::join(parts)?;
    if document.get().starts_with('[') {
        return Ok(Claims::default());
    }

    let table: Table = serde_json::from_str(document.get())?;
    Ok(table.listeners.iter().find(|listener| listener.tls).map_or_default(claims_of_listener))
}

fn claims_of_listener(listener: &Listener) -> Claims {
    let mut claims = Claims::default();
    let mut add = |subject: &Subject, namespace: &str, role: Role| claims.push(subject, Claimant::new(namespace, role));

    let mut served: BTreeMap<&Host, BTreeSet<&str>> = BTreeMap::new();
    for VirtualHost { host, rules } in &listener.hosts {
        for namespace in rules.iter().filter_map(|rule| rule.source.split('/').nth(1)) {
            served.entry(host).or_default().insert(namespace);
            add(&host_claim(host), namespace, Role::Holder);
            if *host == Host::Any {
                add(&default_backend_claim(), namespace, Role::Holder);
            }
        }
    }

    let mut certified = BTreeSet::new();
    for name in &listener.certificates {
        let Some((namespace, _)) = name.certificate.split_once('/') else { continue };
        let claim = certificate_claim(&name.host);
        add(&claim, namespace, Role::Holder);
        certified.insert(&name.host);
        if name.host != Host::Any && !served.contains_key(&name.host) {
            let wider = wildcard_over(&name.host).into_iter().chain([Host::Any]);
            for user in wider.filter_map(|host| served.get(&host)).flatten() {
                add(&claim, user, Role::PermanentGuest);
            }
        }
    }

    for (host, users) in &served {
        let Some(wildcard) = wildcard_over(host).filter(|wildcard| certified.contains(wildcard)) else { continue };
        if wildcard == **host || !certified.contains(*host) {
            users.iter().for_each(|user| add(&certificate_claim(&wildcard), user, Role::PermanentGuest));
        }
    }
    claims
}

/// Every namespace holds what its Ingresses name. This is for a table without a record that cannot be read.
pub fn claims_of_ingresses(ingresses: &[Ingress]) -> Claims {
    let mut claims = Claims::default();
    for ingress in ingresses {
        for subject in &ingress.subjects() {
            claims.push(subject, Claimant::new(&ingress.metadata.namespace, Role::Holder));
        }
    }
    claims
}
