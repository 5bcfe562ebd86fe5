//! The copy of `--scheduler-config` in a local cluster's directory, which every master reads when it starts.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use kontiki_access::cluster::Cluster;
use kontiki_host::files::{self, PathContext as _};
use kontiki_master::SchedulerConfig;

use crate::kill;

pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join("scheduler-config.yaml")
}

/// Saves the configuration of an existing cluster and, if it is another, stops the masters, which `up` then starts again.
pub(super) fn change(cluster: &Cluster, given: Option<&SchedulerConfig>, say: &mut dyn FnMut(&str)) -> Result<()> {
    if save(&cluster.dir, given)? {
        say("Stopping the masters to change the scheduler's configuration; pods keep running");
        kill::kill_running(cluster, |_, role| role == "server")?;
    }
    Ok(())
}

/// Keeps a configuration that was given, or removes the copy for the default. Returns whether that changed anything.
pub(super) fn save(dir: &Path, given: Option<&SchedulerConfig>) -> Result<bool> {
    let path = path(dir);
    let Some(given) = given.filter(|given| given.text != fs::read_to_string(&path).unwrap_or_default()) else {
        return Ok(false);
    };
    if given.text.is_empty() {
        fs::remove_file(&path).cannot("remove", &path)?;
    } else {
        files::write_durably(&path, given.text.as_bytes(), 0o600)?;
    }
    Ok(true)
}
