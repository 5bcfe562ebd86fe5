//! Whether a node reserves resources for the master on its machine.
//!
//! A node that exists already may be full of pods, so only a new one does by default. An empty file records that: a key in the
//! configuration file would keep an earlier release from starting after a rollback.

use anyhow::{Result, ensure};
use kontiki_access::leaving;
use kontiki_host::{files, memory};
use node_agent::LocalMaster;

use crate::args::AgentArgs;

const MARKER: &str = "reserves-for-master";

/// Makes reserving the default of a node that is being created.
pub(crate) fn make_default(args: &AgentArgs) -> Result<()> {
    files::write_durably(&args.dir.join(MARKER), b"", 0o600)
}

/// The master to reserve for, if any.
pub(crate) fn local_master(args: &AgentArgs) -> Result<Option<LocalMaster>> {
    ensure!(
        args.reserve_for_master != Some(true) || args.server_dir.is_some(),
        "--reserve-for-master needs a master on this machine: name its directory with --server-dir, or leave the flag out"
    );
    let reserves = args.reserve_for_master.unwrap_or_else(|| args.dir.join(MARKER).exists());
    let Some(dir) = args.server_dir.as_ref().filter(|dir| !leaving::is_done(dir)) else { return Ok(None) };
    let [wanted, reserved] = memory::reservation_files(dir);
    if !reserves && reserved.exists() {
        files::remove_durably(&reserved)?;
    }
    let master = LocalMaster::new(dir.join("data"), args.memory_budget, memory::default_budget);
    Ok(reserves.then(|| master.with_reservation_files([wanted, reserved])))
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn only_a_new_node_reserves_unless_the_flag_says_otherwise() {
        let dir = tempfile::tempdir().unwrap();
        let args = |flags: &str| {
            let line = ["agent", "--dir", dir.path().to_str().unwrap()].into_iter().chain(flags.split_whitespace());
            AgentArgs::from_arg_matches(&AgentArgs::augment_args(clap::Command::new("agent")).get_matches_from(line))
                .unwrap()
        };
        let flags = [
            "",
            "--server-dir=/m",
            "--server-dir=/m --reserve-for-master",
            "--server-dir=/m --reserve-for-master=false",
        ];
        let reserves = || flags.map(|flags| local_master(&args(flags)).unwrap().is_some());
        assert_eq!(reserves(), [false, false, true, false]);
        make_default(&args("")).unwrap();
        assert_eq!(reserves(), [false, true, true, false]);
        assert!(local_master(&args("--reserve-for-master")).unwrap_err().to_string().contains("--server-dir"));

        let [_, reserved] = memory::reservation_files(dir.path());
        std::fs::write(&reserved, "1").unwrap();
        local_master(&args(&format!("--server-dir={} --reserve-for-master=false", dir.path().display()))).unwrap();
        assert!(!reserved.exists(), "the master would keep to a reservation that cannot grow");

        let beside_master = args(&format!("--server-dir={} --reserve-for-master", dir.path().display()));
        assert!(local_master(&beside_master).unwrap().is_some());
        leaving::request(dir.path()).unwrap();
        assert!(local_master(&beside_master).unwrap().is_none(), "the master has left");
    }
}
