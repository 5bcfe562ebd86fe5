//! The last steps of `kontiki recover`, which a master also takes at its start in case they were interrupted.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};
use kontiki_access::leaving;
use kontiki_host::files::PathContext as _;
use kontiki_pki::{identity::Master, keys::Keys};

use crate::{certificates, rejoin};

/// The file with the master's new identity; once it exists, the recovery is finished after any crash.
pub const IDENTITY: &str = "master.json.recovered";
/// The directory with the new group's data.
pub const RECOVERED: &str = "data.recovered";
/// The directory that keeps the data from before the recovery.
pub const BEFORE: &str = "data.before-recovery";

/// Carries a prepared recovery out; nothing to do where there is none. Each step may be cut short and done again.
pub fn finish(dir: &Path) -> Result<()> {
    let path = dir.join(IDENTITY);
    let Some(master) = Master::load_file(&path)? else { return Ok(()) };
    rejoin::give_up(dir)?;
    leaving::forget(dir)?;
    let (data, recovered, before) = (dir.join("data"), dir.join(RECOVERED), dir.join(BEFORE));
    let moved = || -> std::io::Result<()> {
        if !recovered.exists() {
            return Ok(());
        }
        if data.exists() {
            if before.exists() {
                tracing::warn!(dir = %before.display(), "deleting the data from before an earlier recovery");
                fs::remove_dir_all(&before)?;
            }
            fs::rename(&data, &before)?;
        }
        fs::rename(&recovered, &data)?;
        fs::File::open(dir)?.sync_all()
    };
    moved().context("the recovered data cannot be put in place")?;
    let pki = dir.join("pki");
    certificates::issue_all(&master, &Keys::open(&pki)?, &pki)?;
    let tokens = dir.join("tokens");
    if tokens.exists() {
        fs::remove_dir_all(&tokens).context("the old tokens cannot be removed")?;
    }
    master.save(dir)?;
    fs::remove_file(&path).cannot("remove", &path)
}

#[cfg(test)]
mod tests {
    use kontiki_pki::{Authorities, identity};

    use super::*;

    #[test]
    fn a_master_that_was_leaving_stays_in_the_cluster_that_is_recovered_from_it() {
        let (dir, master) = (tempfile::tempdir().unwrap(), Master::sample());
        let dir = dir.path();
        let keys = Keys::new(Authorities::generate(1).unwrap().pairs(), identity::service_account_key().unwrap());
        crate::save(dir, &master, &keys, &[7; 32]).unwrap();
        leaving::request(dir).unwrap();
        master.save_as(&dir.join(IDENTITY)).unwrap();

        finish(dir).unwrap();

        assert!(!leaving::is_requested(dir));
    }
}
