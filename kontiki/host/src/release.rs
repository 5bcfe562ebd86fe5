//! Kontiki's releases: their order, which of them may run beside this program, and which one last ran in a directory.

use std::{fs, path::Path};

use crate::files;

const OWN: &str = env!("CARGO_PKG_VERSION");
/// The oldest release whose masters and agents work together with this program.
const PREVIOUS: &str = "0.5.0";
/// In the directory of a master or an agent: the release that last started there.
const FILE: &str = "release";

/// The release in a version such as `v1.37.0+kontiki.0.5.0`; any other version as it is.
pub fn of(version: &str) -> &str {
    version.split_once("+kontiki.").map_or(version, |(_, release)| release)
}

/// A key by which releases sort. `0.5.0-rc1` comes before `0.5.0`.
pub fn order(release: &str) -> (Vec<u64>, bool) {
    let release = release.split('+').next().unwrap_or_default();
    let numbers = release.split('-').next().unwrap_or_default().split('.');
    (numbers.map(|number| number.parse().unwrap_or(0)).collect(), !release.contains('-'))
}

/// Whether a release is older than this program.
pub fn is_earlier(release: &str) -> bool {
    is_before(release, OWN)
}

/// Whether a release is too old to run in one cluster with this program.
pub fn is_unsupported(release: &str) -> bool {
    is_before(release, PREVIOUS)
}

/// The version of another program, such as a kubelet's `v1.36.0`, is before none.
fn is_before(release: &str, other: &str) -> bool {
    release.starts_with(|first: char| first.is_ascii_digit()) && order(release) < order(other)
}

/// What to do about a running release that [is unsupported](is_unsupported).
pub fn upgrade_path() -> String {
    format!(
        "only {PREVIOUS} can be upgraded to {OWN} while it runs. Upgrade to {PREVIOUS} first and commit that, or stop all \
         masters and agents, and start them on {OWN}"
    )
}

/// Whether this release has yet to start in the directory of a master or an agent.
pub fn is_first_start(dir: &Path) -> bool {
    !fs::read_to_string(dir.join(FILE)).is_ok_and(|release| release == OWN)
}

/// Ends [`is_first_start`]. A failure is only logged, because a service must start on a full disk too.
pub fn record_start(dir: &Path) {
    if is_first_start(dir)
        && let Err(error) = files::write_durably(&dir.join(FILE), OWN.as_bytes(), 0o600)
    {
        tracing::warn!(error = format!("{error:#}"), "cannot record the release of this start");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_the_previous_one_are_unsupported() {
        for version in ["0.1.0", "0.4.0", "v1.37.0+kontiki.0.4.0"] {
            assert!(is_unsupported(of(version)), "{version}");
        }
        for version in [PREVIOUS, OWN, "0.10.0", "v1.36.0", "-", ""] {
            assert!(!is_unsupported(of(version)), "{version}");
        }
        assert!(is_earlier(PREVIOUS) && !is_earlier(OWN));
    }

    #[test]
    fn a_start_is_the_first_until_this_release_has_recorded_one() {
        let dir = tempfile::tempdir().unwrap();
        assert!(is_first_start(dir.path()));
        fs::write(dir.path().join(FILE), PREVIOUS).unwrap();
        assert!(is_first_start(dir.path()));

        record_start(dir.path());
        assert!(!is_first_start(dir.path()));
    }
}
