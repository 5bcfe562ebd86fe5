//! The claims of hosts as 0.2.0 records them, and as they follow from the table of a release that recorded none.
//!
//! The record is text with a line for each name, and its claimants in the order of their claims:
//!
//! ```text
//! shop.test shop +blog ?late      held by shop, shared with blog; late waits
//! old.test shop@1767225600        the last Ingress of shop that named it went at this time
//! certificate:*.test ops =shop    shop was served by it before there was a record, and goes on
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use apimachinery::collect::CollectMap as _;
use jiff::Timestamp;
use kontiki_api::condition::Time;
use kontiki_api::host_claim::{ClaimType, Claimant, Role, Subject};
use serde_json::value::RawValue;

use super::table::{Host, Table};
use crate::route_table::format::{self, Content as _};
use crate::route_table::{self, parts};
use crate::translation::ingress::claims::{certificate_claim, default_backend_claim, host_claim};
use crate::translation::ingress::{Claims, Ingress, wildcard_over};

const MARKS: [(Role, &str); 4] =
    [(Role::Guest, "+"), (Role::PermanentGuest, "="), (Role::Waiting, "?"), (Role::Holder, "")];
const PREFIXES: [(ClaimType, &str); 3] =
    [(ClaimType::Certificate, "certificate:"), (ClaimType::DefaultBackend, "backend:"), (ClaimType::Host, "")];

/// The meaning of the mark that a word begins with, and the rest of the word.
fn unmarked<'a, T: Copy>(marks: &[(T, &str)], word: &'a str) -> Option<(T, &'a str)> {
    marks.iter().find_map(|(meaning, mark)| Some((*meaning, word.strip_prefix(mark)?)))
}

fn mark<T: PartialEq>(marks: &[(T, &'static str)], meaning: &T) -> &'static str {
    marks.iter().find(|(it, _)| it == meaning).map_or("", |(_, mark)| mark)
}

/// The text of the record.
impl fmt::Display for Claims {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |subject: &Subject| format!("{}{}", mark(&PREFIXES, &subject.type_), subject.host);
        for (name, claimants) in self.0.iter().map(|(subject, all)| (name(subject), all)).collect_map() {
            formatter.write_str(&name)?;
            for Claimant { namespace, role, unused_since, .. } in claimants {
                write!(formatter, " {}{namespace}", mark(&MARKS, role))?;
                unused_since.map_or(Ok(()), |time| write!(formatter, "@{}", time.0.as_second()))?;
            }
            formatter.write_str("\n")?;
        }
        Ok(())
    }
}

impl Claims {
    /// Reads the text of the record, which an administrator may have edited.
    pub fn parse(text: &str) -> Self {
        let mut claims = Self::default();
        for mut words in text.lines().map(str::split_whitespace) {
            let Some((type_, host)) = words.next().and_then(|name| unmarked(&PREFIXES, name)) else { continue };
            for (role, rest) in words.filter_map(|word| unmarked(&MARKS, word)) {
                let (namespace, seconds) = rest.split_once('@').unwrap_or((rest, ""));
                let mut claimant = Claimant::new(namespace, role);
                claimant.unused_since = seconds.parse().ok().and_then(|it| Timestamp::from_second(it).ok()).map(Time);
                claims.push(&Subject::new(type_, host), claimant);
            }
        }
        claims
    }

    /// As [`Claims::of_table`], for the parts of a table in either format. `None` if they cannot be read.
    pub fn of_published(parts: &[parts::Data]) -> Option<Self> {
        let table: route_table::Table = format::decode(&parts::join::<Box<RawValue>>(parts).ok()?).ok()?;
        Some(Self::of_table(&table.to_legacy()))
    }

    /// The claims under which a table that was published without a record goes on as it is.
    pub fn of_table(table: &Table) -> Self {
        let mut claims = Self::default();
        let Some(listener) = table.listeners.iter().find(|listener| listener.tls) else { return claims };
        let mut served: BTreeMap<&Host, BTreeSet<&str>> = BTreeMap::new();
        for virtual_host in &listener.hosts {
            let host = &virtual_host.host;
            for namespace in virtual_host.rules.iter().filter_map(|rule| rule.source.split('/').nth(1)) {
                served.entry(host).or_default().insert(namespace);
                claims.add(&host_claim(host), namespace, Role::Holder);
                if *host == Host::Any {
                    claims.add(&default_backend_claim(), namespace, Role::Holder);
                }
            }
        }
        let mut certified = BTreeSet::new();
        for name in &listener.certificates {
            let Some((namespace, _)) = name.certificate.split_once('/') else { continue };
            let claim = certificate_claim(&name.host);
            claims.add(&claim, namespace, Role::Holder);
            certified.insert(&name.host);
            if name.host != Host::Any && !served.contains_key(&name.host) {
                let wider = wildcard_over(&name.host).into_iter().chain([Host::Any]);
                for user in wider.filter_map(|host| served.get(&host)).flatten() {
                    claims.add(&claim, user, Role::PermanentGuest);
                }
            }
        }
        for (host, users) in &served {
            let Some(wildcard) = wildcard_over(host).filter(|wildcard| certified.contains(wildcard)) else { continue };
            if wildcard == **host || !certified.contains(*host) {
                users.iter().for_each(|user| claims.add(&certificate_claim(&wildcard), user, Role::PermanentGuest));
            }
        }
        claims
    }

    /// Every namespace holds what its Ingresses name. For a table without a record that cannot be read.
    pub fn of_all(ingresses: &[Ingress]) -> Self {
        let mut claims = Self::default();
        for ingress in ingresses {
            ingress.subjects().iter().for_each(|name| claims.add(name, &ingress.metadata.namespace, Role::Holder));
        }
        claims
    }

    fn add(&mut self, subject: &Subject, namespace: &str, role: Role) {
        self.push(subject, Claimant::new(namespace, role));
    }
}
