//! Checks that the clock is set, and that something keeps it right.

use jiff::Timestamp;

use crate::{findings::Finding, host::Host};

/// 2026-01-01, in seconds. A clock before this has never been set.
const EARLIEST: i64 = 1_767_225_600;
/// The names of time daemons, as the kernel cuts them.
const DAEMONS: [&str; 6] = ["systemd-timesyn", "chronyd", "ntpd", "ntp-daemon", "openntpd", "phc2sys"];
const FIX: &str = "run `timedatectl set-ntp true`, or install chrony";

pub(crate) fn check(host: &Host, now: Timestamp) -> Finding {
    if now.as_second() < EARLIEST {
        return Finding::failed("clock", format!("the clock says {now:.0}, so no certificate is valid yet"), FIX);
    }
    match host.processes().into_iter().find(|(_, name)| DAEMONS.contains(&name.as_str())) {
        Some((_, name)) if name == DAEMONS[0] && !host.exists("/run/systemd/timesync/synchronized") => {
            let fix = "check `timedatectl timesync-status`, and allow outgoing UDP to port 123";
            Finding::warning("clock", "systemd-timesyncd has not reached a time server", fix)
        }
        Some(_) => Finding::ok("clock", format!("{now:.0}, and a time daemon runs")),
        None => Finding::warning("clock", "no time daemon runs; certificates and tokens need clocks that agree", FIX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{findings::Level, host::fake};

    #[test]
    fn an_unset_or_unsynchronised_clock_is_found() {
        let of = |files: &[(&str, &str)], now: &str| {
            let (host, _dir) = fake(files);
            check(&host, now.parse().unwrap())
        };
        let (today, timesyncd) = ("2027-01-01T00:00:00Z", ("/proc/7/comm", "systemd-timesyn\n"));
        of(&[("/proc/7/comm", "chronyd\n")], today).assert(Level::Ok, &[]);
        of(&[("/proc/7/comm", "chronyd\n")], "1970-01-01T00:05:00Z").assert(Level::Failed, &["1970", "set-ntp"]);
        of(&[("/proc/7/comm", "sshd\n")], today).assert(Level::Warning, &["set-ntp"]);
        of(&[timesyncd], today).assert(Level::Warning, &["port 123"]);
        of(&[timesyncd, ("/run/systemd/timesync/synchronized", "")], today).assert(Level::Ok, &[]);
    }
}
