//! Checks the version of restic, which nodes need only for the backups of volumes.

use crate::{findings::Finding, host::Host};

/// Earlier versions cannot open compressed repositories.
const LEAST: (u32, u32) = (0, 14);

/// `None` unless restic is installed and too old.
pub(crate) fn check(host: &Host) -> Option<Finding> {
    let said = (host.run)("restic", &["version"]).ok()?;
    let version = said.split_whitespace().nth(1)?;
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    ((numbers.next()??, numbers.next()??) < LEAST).then(|| {
        let message = format!("restic {version} can neither back up nor restore a volume");
        let fix = "install restic 0.14 or later; if your distribution has none, take it from https://restic.net";
        Finding::warning("restic", message, fix)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{findings::Level, host::fake};

    #[test]
    fn only_an_old_restic_is_reported() {
        let (mut host, _dir) = fake(&[]);
        assert_eq!(check(&host), None);
        host.run = |_, _| Ok("restic 0.14.0 compiled with go1.19.8 on linux/amd64\n".to_owned());
        assert_eq!(check(&host), None);
        host.run = |_, _| Ok("restic 0.12.1 compiled with go1.18.1 on linux/amd64\n".to_owned());
        check(&host).unwrap().assert(Level::Warning, &["0.12.1", "0.14 or later"]);
    }
}
