//! What `install` checks and says about a master's backups.

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use kontiki_access::{admin::Admin, backup_record::KEY_EXPORTED};
use kontiki_admin::backup::note_key_exported;
use kontiki_backup::key::RecoveryKey;
use kontiki_host::files;
use kontiki_master::ServerArgs;
use tokio::time::timeout;

use super::{Plan, readiness::REQUEST_TIMEOUT};

/// Refuses a `--backup-to` whose backups nobody could open once the masters are lost.
pub(super) async fn check_key(plan: &Plan) -> Result<()> {
    let Some(server) = plan.full_master() else { return Ok(()) };
    let has_recipients = plan.config.get("backup-recipient").is_some();
    if let Some(file) = &plan.export_key {
        ensure!(
            !has_recipients,
            "with --backup-recipient, its private key is the recovery key: leave --export-key out"
        );
        return check_key_file(file, &server.dir);
    }
    if has_recipients || server.backup.destination().is_none() || plan.backup.is_some() {
        return Ok(());
    }

    // A master that joins or is repaired is never held up, and neither is one whose cluster does not respond.
    let lacks_export = match server.dir.join("master.json").exists() {
        true => plan.sets_backups && is_key_exported(&server.dir).await == Some(false),
        false => server.init,
    };
    ensure!(
        !lacks_export,
        "no backup at --backup-to opens without the recovery key, and nobody has that yet: add --export-key FILE, and keep that \
         file outside the cluster\nNothing was installed or changed."
    );
    Ok(())
}

/// `None` if the cluster does not respond.
async fn is_key_exported(master_dir: &Path) -> Option<bool> {
    let row = async { Admin::connect(&[master_dir]).await?.get(KEY_EXPORTED).await };
    Some(timeout(REQUEST_TIMEOUT, row).await.ok()?.ok()?.is_some())
}

/// An existing file may hold the only key of another cluster. A repeated command finds this master's own key there.
fn check_key_file(file: &Path, master_dir: &Path) -> Result<()> {
    let file = std::path::absolute(file)?;
    ensure!(file.parent().is_some_and(Path::is_dir), "--export-key: create the directory of {}", file.display());

    let key_in = |path: &Path| RecoveryKey::read(path).ok().map(|key| key.text());
    let is_own = || file.is_file() && key_in(master_dir).is_some_and(|own| key_in(&file) == Some(own));
    ensure!(!file.try_exists()? || is_own(), "--export-key: {} exists: name another file", file.display());
    Ok(())
}

/// Writes the file of `--export-key`, once the installation can no longer be undone.
pub(super) async fn export_key(plan: &Plan) -> Result<()> {
    let Some((server, file)) = plan.server.as_ref().zip(plan.export_key.as_ref()) else { return Ok(()) };
    let text = format!("{}\n", RecoveryKey::read(&server.dir)?.text());
    let written = files::write_durably(&std::path::absolute(file)?, text.as_bytes(), 0o600);
    written
        .context("the master runs, but its recovery key is not exported: run `kontiki backup key > recovery.key`")?;
    note_key_exported(&server.dir).await;
    Ok(())
}

/// Tries `--backup-to`. A failure stops only the command that sets it: an outage there must not block a repair or a restore.
pub(super) async fn check(plan: &Plan, say: &mut dyn FnMut(&str)) -> Result<()> {
    let Some(args) = plan.full_master().map(|server| &server.backup) else { return Ok(()) };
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
            note_key_exported(&args.dir).await;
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
    if let Some(file) = &plan.export_key {
        return Some(format!("\nBackups {place}. Move their recovery key, {}, out of the cluster.", file.display()));
    }
    (is_default && args.join.is_none() && (args.init || plan.sets_backups)).then(|| {
        format!(
            "\nBackups {place}. Keep their recovery key outside the cluster:\n  sudo kontiki backup key > recovery.key"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_another_cluster_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let (file, master_dir) = (dir.path().join("recovery.key"), dir.path().join("server"));
        check_key_file(&file, &master_dir).unwrap();
        assert!(check_key_file(&dir.path().join("missing/recovery.key"), &master_dir).is_err());

        std::fs::write(&file, RecoveryKey::derive(&[1; 32]).unwrap().text()).unwrap();
        assert!(check_key_file(&file, &master_dir).is_err(), "there is no master yet");
        std::fs::create_dir(&master_dir).unwrap();
        for (master_key, is_own) in [([2; 32], false), ([1; 32], true)] {
            std::fs::write(master_dir.join("master.key"), master_key).unwrap();
            assert_eq!(check_key_file(&file, &master_dir).is_ok(), is_own);
        }
    }
}
