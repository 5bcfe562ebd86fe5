//! Judges what masters and nodes have in common: a clock, a certificate and a version.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use kontiki_host::release;
use kontiki_preflight::Finding;

use crate::list::listed;

const OFFSET_ADVISED: SignedDuration = SignedDuration::from_secs(5);
/// Half the shortest lifetime of a service account token.
pub(super) const OFFSET_MAX: SignedDuration = SignedDuration::from_mins(5);
/// Masters and nodes renew their certificates four months before they expire.
const RENEWAL_OVERDUE: SignedDuration = SignedDuration::from_hours(90 * 24);
const EXPIRY_ADVISED: SignedDuration = SignedDuration::from_hours(30 * 24);
const EXPIRY_NEAR: SignedDuration = SignedDuration::from_hours(7 * 24);

/// What is known of one master or node.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// Such as `master m1`.
    pub name: String,
    /// Its version of Kontiki.
    pub version: Option<String>,
    /// How far its clock is at least ahead of this machine's.
    pub offset: Option<SignedDuration>,
    /// The end of its serving certificate's validity.
    pub certificate_expires: Option<Timestamp>,
    /// Those that the hardened configuration has; null if it has not told them.
    pub settings: serde_json::Value,
}

/// The offset of a clock that showed `time` between `sent` and `received`. Latency is never counted as offset.
pub(super) fn offset(time: Timestamp, sent: Timestamp, received: Timestamp) -> SignedDuration {
    time.duration_since(time.max(sent).min(received))
}

/// Compares the hosts with their median, so that a wrong clock on this machine blames none of them.
pub(super) fn clocks(hosts: &[Host]) -> Vec<Finding> {
    let mut offsets: Vec<(SignedDuration, &str)> =
        hosts.iter().filter_map(|host| Some((host.offset?, host.name.as_str()))).collect();
    offsets.sort_unstable();
    if offsets.is_empty() {
        return vec![Finding::skipped("clocks", "no host told its time")];
    }
    // Of two in the middle, the one that agrees with this machine.
    let (lower, upper) = (offsets[(offsets.len() - 1) / 2].0, offsets[offsets.len() / 2].0);
    let median = if lower.abs() < upper.abs() { lower } else { upper };
    offsets.push((SignedDuration::ZERO, "this machine"));
    let wrong = offsets.iter().map(|(offset, name)| (*offset - median, name));
    let wrong = wrong.filter(|(offset, _)| offset.abs() > OFFSET_ADVISED).map(|(offset, name)| {
        let direction = if offset.is_positive() { "ahead of" } else { "behind" };
        let message = format!("{name} is {} s {direction} the cluster's median", offset.abs().as_secs());
        let fix = format!("run `timedatectl set-ntp true` on {name}, or install chrony there");
        match offset.abs() > OFFSET_MAX {
            true => Finding::failed("clocks", message, fix),
            false => Finding::warning("clocks", message, fix),
        }
    });
    let agree = format!("{} clocks are within {} s of their median", offsets.len(), OFFSET_ADVISED.as_secs());
    or_ok(wrong.collect(), "clocks", agree)
}

/// `findings`, or else one that says that all is well.
pub fn or_ok(findings: Vec<Finding>, check: &'static str, message: String) -> Vec<Finding> {
    if findings.is_empty() { vec![Finding::ok(check, message)] } else { findings }
}

/// When the first certificate of a PEM text expires.
pub(super) fn expiry_of_pem(pem: &[u8]) -> Option<Timestamp> {
    expiry(&x509_parser::pem::parse_x509_pem(pem).ok()?.1.contents)
}

pub(super) fn expiry(der: &[u8]) -> Option<Timestamp> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()
}

/// Judges the hosts' certificates, the CA's, and the one that this command uses.
pub(super) fn certificates(
    hosts: &[Host],
    authority: Option<Timestamp>,
    own: Option<Timestamp>,
    now: Timestamp,
) -> Vec<Finding> {
    let judge = |what: &str, expires: Timestamp, advised: SignedDuration, near: SignedDuration, fix: &str| {
        let (left, verb) = (expires.duration_since(now), if expires < now { "expired" } else { "expires" });
        let message = format!("{what} {verb} on {}", expires.strftime("%Y-%m-%d %H:%M UTC"));
        if left < near {
            return Some(Finding::failed("certificates", message, fix));
        }
        (left < advised).then(|| Finding::warning("certificates", message, fix))
    };
    let (mut findings, mut dates) = (Vec::new(), Vec::new());
    for host in hosts {
        let Some(expires) = host.certificate_expires else { continue };
        let fix = "its automatic renewal is overdue: check the host's clock and log, and restart Kontiki there";
        findings.extend(judge(
            &format!("the certificate of {}", host.name),
            expires,
            RENEWAL_OVERDUE,
            EXPIRY_NEAR,
            fix,
        ));
        dates.push(expires);
    }
    if let Some(expires) = authority {
        let (advised, fix) = (SignedDuration::from_hours(2 * 365 * 24), "run `kontiki renew-authorities` on a master");
        findings.extend(judge("the cluster's CA", expires, advised, EXPIRY_ADVISED, fix));
    }
    if let Some(expires) = own {
        let fix = "get a new kubeconfig with `kontiki kubeconfig` on a master";
        findings.extend(judge("your client certificate", expires, EXPIRY_NEAR, SignedDuration::ZERO, fix));
    }
    dates.extend(authority.into_iter().chain(own));
    match dates.iter().min() {
        Some(first) => {
            let message = format!("the first of {} expires on {}", dates.len(), first.strftime("%Y-%m-%d"));
            or_ok(findings, "certificates", message)
        }
        None => vec![Finding::skipped("certificates", "no certificate could be read")],
    }
}

pub(super) fn versions(hosts: &[Host]) -> Finding {
    let mut by_version: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for host in hosts {
        if let Some(version) = &host.version {
            by_version.entry(version.as_str()).or_default().push(host.name.as_str());
        }
    }
    let groups: Vec<String> =
        by_version.iter().map(|(version, names)| format!("{version} on {}", listed(names))).collect();
    match by_version.keys().next() {
        None => Finding::skipped("versions", "no host told its version"),
        Some(version) if groups.len() == 1 => Finding::ok("versions", format!("all hosts that respond run {version}")),
        Some(_) if by_version.keys().any(|version| release::is_unsupported(version)) => {
            Finding::failed("versions", groups.join("; "), release::upgrade_path())
        }
        Some(_) => {
            let fix =
                "finish the upgrade one machine at a time, masters first; `kontiki status` says when the next may go";
            Finding::warning("versions", groups.join("; "), fix)
        }
    }
}

/// Kontiki's part of a version such as `v1.37.0+kontiki.0.1.0`.
pub(super) fn version_of(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| release::of(text).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_preflight::Level;

    fn host(name: &str) -> Host {
        Host { name: name.to_owned(), ..Host::default() }
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    #[test]
    fn latency_is_not_an_offset() {
        assert_eq!([5, 10, 25, 37].map(|time| offset(at(time), at(10), at(30)).as_secs()), [-5, 0, 0, 7]);
    }

    #[test]
    fn the_clock_that_differs_is_named() {
        let of = |offsets: &[i64]| {
            let with = |(number, seconds): (usize, &i64)| Host {
                offset: Some(SignedDuration::from_secs(*seconds)),
                ..host(&format!("h{number}"))
            };
            let findings = clocks(&offsets.iter().enumerate().map(with).collect::<Vec<_>>());
            assert_eq!(findings.len(), 1, "{findings:?}");
            findings[0].clone()
        };
        of(&[0, 1, -1]).assert(Level::Ok, &["4 clocks"]);
        of(&[0, 20, 0]).assert(Level::Warning, &["h1 is 20 s ahead", "set-ntp"]);
        of(&[-600, 0]).assert(Level::Failed, &["h0 is 600 s behind"]);
        of(&[60, 60, 61]).assert(Level::Warning, &["this machine is 60 s behind"]);
        of(&[]).assert(Level::Skipped, &[]);
    }

    #[test]
    fn each_certificate_is_judged_by_who_renews_it() {
        let of = |node: i64, authority: i64, own: i64| {
            let in_days = |days: i64| Some(at(days * 86_400));
            let hosts = [Host { certificate_expires: in_days(node), ..host("node w1") }];
            certificates(&hosts, in_days(authority), in_days(own), at(0)).remove(0)
        };
        of(200, 3000, 300).assert(Level::Ok, &["first of 3 expires on 1970-07-20"]);
        of(60, 3000, 300).assert(Level::Warning, &["node w1", "overdue"]);
        of(3, 3000, 300).assert(Level::Failed, &["node w1"]);
        of(200, 400, 300).assert(Level::Warning, &["CA", "renew-authorities"]);
        of(200, 3000, 1).assert(Level::Warning, &["kontiki kubeconfig"]);
        of(200, 3000, -1).assert(Level::Failed, &["your client certificate expired"]);
    }

    #[test]
    fn mixed_versions_are_a_warning() {
        let with = |name: &str, version: &str| Host { version: version_of(version), ..host(name) };
        let hosts = [with("m1", "0.6.0"), with("w1", "v1.37.0+kontiki.0.6.0"), with("w2", "v1.37.0+kontiki.0.5.0")];
        versions(&hosts[..2]).assert(Level::Ok, &["0.6.0"]);
        versions(&hosts).assert(Level::Warning, &["0.5.0 on w2; 0.6.0 on m1, w1"]);
        versions(&[with("m1", "0.6.0"), with("w1", "0.4.0")]).assert(Level::Failed, &["0.4.0 on w1", "to 0.5.0 first"]);
    }
}
