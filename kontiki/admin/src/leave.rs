//! `kontiki leave`: removes a master from its cluster and stops it.
//!
//! The directory is marked first, so that the process knows that its removal is intentional and does not rejoin, now or
//! at a later start. The mark records the request, not its success: only the cluster knows its membership, and with two
//! masters this data may be the only copy.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_access::{output::counted, target::Target};
use kontiki_host::{files, shutdown};
use kontiki_master::leaving::MARK;
use kontiki_pki::identity::Master;

/// Removes the master of this directory from its cluster.
pub async fn run(dir: &Path) -> Result<String> {
    let stop = shutdown::on_signal();
    let master = Master::load(dir)?
        .with_context(|| format!("{} holds no master: run this on one, with its --dir", dir.display()))?;
    let target = Target::of_master(dir, &master)?;
    let (_, url) = target.masters.first().context("a master has a URL")?;
    let members = target.access.members(url, true).await;
    let instead = format!("If it is sick or cut off, run `etcdctl member remove {:x}` at another", master.member_id);
    let members = members.with_context(|| format!("the master does not respond at {url}: is it running? {instead}"))?;
    ensure!(
        members.len() > 1,
        "{} is the only master: to delete the cluster, stop it and remove its directory",
        master.name
    );
    files::write_durably(&dir.join(MARK), b"this master was told to leave its cluster\n", 0o600)?;
    let removed = stop.run_until_cancelled(target.access.remove_member(url, master.member_id)).await;
    if let Err(error) = removed.unwrap_or_else(|| bail!("interrupted before the response arrived")) {
        std::fs::remove_file(dir.join(MARK)).context("cannot remove the marker file `left`")?;
        return Err(error).context("the cluster did not remove this master");
    }
    Ok(format!(
        "{} has left; {} {}. Its process exits by itself; {} is not needed any more.",
        master.name,
        counted(members.len() - 1, "master"),
        if members.len() == 2 { "remains" } else { "remain" },
        dir.display()
    ))
}
