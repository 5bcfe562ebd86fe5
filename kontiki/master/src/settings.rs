//! The cluster's shared settings in the store, where they are encrypted under the master key (docs/decisions/0180).

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use kontiki_pki::{identity::Master, master_key, records};
use kontiki_upgrade::settings::{
    self, BYTES_MAX, Scope, Setting, Values, Wanted, changed, differences,
    flags::{Flags, read_text, write_files},
    keeper::Keeper,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use store::{
    Member, Proposal, Store,
    etcdserverpb::{RequestOp, TxnRequest},
    mvccpb::KeyValue,
};

pub(crate) const ROW: &str = "/kontiki/settings/cluster";
/// Until the cluster has that row: the settings of each master, by its member ID.
const OFFERS: &str = "/kontiki/settings/masters/";
const FORMAT: u8 = 39;
/// The settings that decide who may do what, and record it.
const POLICY_PREFIXES: [&str; 5] = ["audit-", "authentication-", "authorization-", "enable-admission-plugins", "oidc-"];
/// Masters of a lower level would not follow the row, and an upgrade can return to them until this level is committed.
pub(crate) const FEATURE_LEVEL: u32 = 3;

/// The value of [`ROW`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Stored {
    /// A restored cluster has another ID, and takes most of the masters' settings from its own master.
    cluster: u64,
    pub(crate) revision: i64,
    pub(crate) values: Values,
    /// What a failed change returns to.
    pub(crate) previous: Values,
}

/// The text of a setting's file. A webhook's kubeconfig gets the certificates and keys that it names.
pub fn read_setting_file(key: &str, path: &Path) -> Result<String> {
    let text = read_text(key, path)?;
    // The check of the flags reports a faulty kubeconfig.
    let whole = key.ends_with("-webhook-config-file").then(|| apiserver::read_webhook_config(path).ok());
    Ok(whole.flatten().unwrap_or(text))
}

/// A master's access to the cluster's settings.
pub(crate) struct SharedSettings {
    pub(crate) store: Store,
    pub(crate) dir: PathBuf,
    pub(crate) master: Master,
    pub(crate) master_key: [u8; 32],
    pub(crate) keeper: Arc<Keeper>,
    /// At a cluster's very first start: the configuration of this machine, whose settings for nodes become the cluster's.
    pub(crate) of_first_machine: Values,
    /// Fails if a master would not start with these flags.
    pub(crate) check_flags: fn(&Flags, &Store) -> Result<()>,
    /// The last settings that did not pass the check, and why. It is held during a check, which has one directory.
    pub(crate) refused: Mutex<Option<(Values, String)>>,
}

impl SharedSettings {
    fn read<T: DeserializeOwned>(&self, key: &str) -> Result<Option<(KeyValue, T)>> {
        let Some(row) = self.store.view().get(key.as_bytes()) else { return Ok(None) };
        let value = serde_json::from_slice(&master_key::open(&self.master_key, key, FORMAT, &row.value)?)?;
        Ok(Some((row, value)))
    }

    fn put(&self, key: &str, value: &impl Serialize) -> Result<RequestOp> {
        Ok(records::put(key, master_key::seal(&self.master_key, key, FORMAT, serde_json::to_vec(value)?)?))
    }

    /// The cluster's settings in the local replica, once it has adopted some.
    pub(crate) fn stored(&self) -> Result<Option<(KeyValue, Stored)>> {
        Ok(self.read::<Stored>(ROW)?.filter(|(_, stored)| stored.cluster == self.master.settings.cluster_id))
    }

    /// The transaction that replaces the row, unless that has changed since `read`.
    pub(crate) fn replace(&self, read: Option<&KeyValue>, values: Values, previous: Values) -> Result<TxnRequest> {
        let revision = self.store.view().revision() + 1;
        let stored = Stored { cluster: self.master.settings.cluster_id, revision, values, previous };
        Ok(records::txn(vec![records::unchanged(ROW, read)], vec![self.put(ROW, &stored)?]))
    }

    /// The cluster's settings, or those that it would adopt from this master.
    pub(crate) fn wanted(&self) -> Result<Wanted> {
        if let Some((_, Stored { revision, values, .. })) = self.stored()? {
            return Ok(Wanted { revision, values });
        }
        let restored = self.read::<Stored>(ROW)?.map(|(_, stored)| stored.values);
        let mut values = restored.unwrap_or_else(|| Scope::Nodes.select(self.of_first_machine.clone()));
        values.retain(|key, _| outlasts_restore(key));
        values.extend(self.keeper.running());
        Ok(Wanted { revision: 0, values })
    }

    /// The masters' part of them, for the preview of a join.
    pub(crate) fn for_new_master(&self) -> Result<serde_json::Value> {
        Ok(serde_json::to_value(Scope::Masters.select(self.wanted()?.values))?)
    }

    /// What this master's own flags and files change of the cluster's settings. Before it has any, the master offers its own.
    pub(crate) async fn own_edits(&self) -> Result<Values> {
        let files = self.keeper.changed_files(read_setting_file);
        if !files.is_empty() {
            self.check(&changed(&self.keeper.running(), &files))?;
            self.keeper.edit_files(files);
        }
        if let Some((_, stored)) = self.stored()? {
            let mut edits = self.keeper.edits(&stored.values);
            edits.retain(|key, setting| stored.values.get(key).unwrap_or(&Setting::default()) != &*setting);
            return Ok(edits);
        }

        let running = self.keeper.offer();
        let key = offer_row(self.master.member_id);
        if self.others().next().is_some() && self.read::<Values>(&key)?.is_none_or(|(_, offered)| offered != running) {
            records::write(&self.store, vec![self.put(&key, &running)?]).await?;
        }
        Ok(Values::new())
    }

    fn others(&self) -> impl Iterator<Item = Member> {
        self.store.members().into_iter().filter(|member| !member.tie_breaker && member.id != self.master.member_id)
    }

    /// How the offers of the chosen masters differ from this one's settings. There are no offers after the adoption.
    pub(crate) fn drift(&self, is_chosen: impl Fn(&str) -> bool) -> Result<Vec<String>> {
        let running = self.keeper.running();
        let mut found = Vec::new();
        for member in self.others().filter(|member| is_chosen(&member.name)) {
            if let Some((_, offered)) = self.read::<Values>(&offer_row(member.id))? {
                found.extend(differences((&self.master.name, &running), (&member.name, &offered)));
            }
        }
        Ok(found)
    }

    /// Fails with the reason why the cluster has not adopted its masters' settings yet.
    pub(crate) fn check_adoption(&self) -> Result<()> {
        ensure!(
            self.store.feature_level() >= FEATURE_LEVEL,
            "the masters share their settings once the last upgrade is committed: run `kontiki upgrade --commit`"
        );
        let drift = self.drift(|_| true)?;
        ensure!(drift.is_empty(), "{}. Give all masters the same flags, and restart them", drift.join("; "));

        let view = self.store.view();
        match self.others().find(|member| view.get(offer_row(member.id).as_bytes()).is_none()) {
            Some(member) => bail!("master {} has not reported its settings: start it, or remove it", member.name),
            None => Ok(()),
        }
    }

    /// Makes the masters' settings the cluster's, if it has none and they agree. The leader calls this.
    pub(crate) async fn adopt(&self) -> Result<()> {
        if self.stored()?.is_some() || self.check_adoption().is_err() {
            return Ok(());
        }
        let values = self.wanted()?.values;
        check_form(&values)?;

        let restored = self.read::<Stored>(ROW)?.filter(|(_, it)| it.cluster != self.master.settings.cluster_id);
        let mut txn = self.replace(restored.as_ref().map(|(row, _)| row), values, Values::new())?;
        txn.success.push(records::delete(records::all(OFFERS)));
        if self.store.txn(txn, Proposal::default()).await?.succeeded {
            tracing::info!("the cluster has adopted its masters' settings");
        }
        Ok(())
    }

    /// Fails if this master would refuse to start with these settings.
    pub(crate) fn check(&self, values: &Values) -> Result<()> {
        let mut refused = self.refused.lock();
        if let Some((_, why)) = refused.as_ref().filter(|(last, _)| last == values) {
            bail!("{why}");
        }

        let dir = std::path::absolute(self.dir.join("settings.check"))?;
        let checked = check_form(values).and_then(|()| {
            let of_masters = Scope::Masters.select(values.clone());
            write_files(&of_masters, &dir)?;
            (self.check_flags)(&self.keeper.own().flags_for(&of_masters, &dir)?, &self.store)
        });
        drop(fs::remove_dir_all(&dir));

        let why = checked.err().map(|error| format!("{error:#}").replace(&format!("{}/", dir.display()), ""));
        *refused = why.clone().map(|why| (values.clone(), why));
        why.map_or(Ok(()), |why| Err(anyhow!(why)))
    }

    /// Lets the same settings be checked again, since the machine may have changed.
    pub(crate) fn forget_refusal(&self) {
        self.refused.lock().take();
    }
}

/// A copy of a cluster must not claim its original's addresses, backups or receivers, but it enforces the same rules.
fn outlasts_restore(key: &str) -> bool {
    let is_policy = POLICY_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
    is_policy || Scope::Nodes.has(key) && !Scope::Masters.has(key)
}

fn offer_row(member_id: u64) -> String {
    format!("{OFFERS}{member_id:016x}")
}

/// Refuses keys that are not shared, and settings that are too large.
fn check_form(values: &Values) -> Result<()> {
    let unknown = values.iter().find(|(key, setting)| !settings::is_shared(key) || !setting.has_plain_names(key));
    unknown.map_or(Ok(()), |(key, _)| Err(anyhow!("{key:?} is no shared setting")))?;

    let size = serde_json::to_vec(values).context("cannot encode the settings")?.len();
    ensure!(size <= BYTES_MAX, "the shared settings have {size} bytes with their files, and may have {BYTES_MAX}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_39_opens_with_the_master_key_only() {
        let text = include_bytes!("../../../testing/fixtures/format-39/settings.json");
        let row = master_key::seal(&[1; 32], ROW, FORMAT, text.to_vec()).unwrap();
        assert!(!String::from_utf8_lossy(&row).contains("sesame"));
        assert!(master_key::open(&[2; 32], ROW, FORMAT, &row).is_err());

        let stored: Stored = serde_json::from_slice(&master_key::open(&[1; 32], ROW, FORMAT, &row).unwrap()).unwrap();
        check_form(&stored.values).unwrap();
        assert_eq!(Vec::from_iter(Scope::Nodes.select(stored.values).into_keys()), ["private-registry"]);
    }

    #[test]
    fn a_restore_keeps_the_policies_and_claims_nothing() {
        assert!(
            ["audit-policy-file", "enable-admission-plugins", "private-registry"].into_iter().all(outlasts_restore)
        );
        assert!(!["api-vip", "backup-to", "alert-to", "load-balancer-pool"].into_iter().any(outlasts_restore));
    }

    #[test]
    fn a_machines_own_flags_and_large_files_are_no_shared_settings() {
        let check = |key: &str, bytes| check_form(&[(key.to_owned(), Setting::of_file(key, "x".repeat(bytes)))].into());
        assert!(check("oidc-ca-file", 9).is_ok() && check("oidc-ca-file", BYTES_MAX).is_err());
        assert!(check("reboot-command", 9).is_err());
    }
}
