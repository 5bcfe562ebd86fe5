//! What `install` checks and says about a master's backups.

use anyhow::{Result, anyhow, ensure};
use kontiki_master::ServerArgs;

use super::Plan;

/// Tries `--backup-to`. A failure stops only the command that sets it: an outage there must not block a repair or a restore.
pub(super) async fn check(plan: &Plan, say: &mut dyn FnMut(&str)) -> Result<()> {
    let Some(args) = plan.server.as_ref().map(|server| &server.backup) else { return Ok(()) };
    let Some(location) = args.destination() else { return Ok(()) };
    let checked = async {
        ensure!(
            location.directory().is_some() || args.bucket.backup_credentials.is_some(),
            "the service does not get this shell's variables: give --backup-credentials a file with the lines \
             AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=..."
        );
        let storage = location.open(&args.bucket.access())?;
        match plan.backup.as_ref().is_some_and(|backup| !backup.saved.takes_over()) {
            true => storage.list().await.map(drop),
            false => storage.check().await,
        }
    };
    match checked.await {
        Err(error) if plan.sets_backups && plan.backup.is_none() => {
            Err(anyhow!("--backup-to: {error:#}\nNothing was installed or changed."))
        }
        Err(error) => {
            say(&format!("warning: --backup-to: {error:#}"));
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

/// What to do next, for the last lines of `install`.
pub(super) async fn advice(plan: &Plan, args: &ServerArgs) -> Option<String> {
    if let Some(backup) = &plan.backup {
        let mut advice = match backup.saved.takes_over() {
            true => "\nWorkers that still run return by themselves. If `sudo kontiki status` still shows a lost machine, remove \
                     its Node with `sudo kubectl delete node NAME`."
                .to_owned(),
            false => format!("\n{}", kontiki_admin::restore::COPY_NOTE),
        };
        if backup.has_cluster_key {
            kontiki_admin::backup::note_key_exported(&args.dir).await;
        } else if plan.config.get("backup-recipient").is_none() {
            advice.push_str(
                "\nYour key will not open new backups. Keep theirs:\n  sudo kontiki backup key > recovery.key",
            );
        }
        return Some(advice);
    }
    let is_default = plan.config.get("backup-recipient").is_none() && plan.config.get("backup-every") != Some("off");
    let place = match args.backup.destination() {
        Some(location) => format!("go to {location}"),
        None => "stay on this disk until you set --backup-to".to_owned(),
    };
    (is_default && args.join.is_none() && (args.init || plan.sets_backups)).then(|| {
        format!(
            "\nBackups {place}. Keep their recovery key outside the cluster:\n  sudo kontiki backup key > recovery.key"
        )
    })
}
