//! Asks for the backup of a claim, and lists its backups.

use anyhow::{Context as _, Result, bail};
use client::volume_backup::{Backup, REQUEST, Repository, STATE, State};
use jiff::Timestamp;
use kontiki_host::text::{age, align, printable};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    annotation,
    cluster::{Cluster, POLL, claim_path},
};

pub(super) fn state_of(volume: &Value) -> State {
    State::parse(annotation(volume, STATE))
}

pub(super) fn age_of(time: Timestamp) -> String {
    age(api::clock::now().duration_since(time).as_secs().try_into().unwrap_or(0))
}

/// Waits for a backup that shows a moment after this call.
pub(super) async fn make(cluster: &Cluster, name: &Repository) -> Result<Backup> {
    let ask = async |request: Option<&str>| {
        cluster.patch(&claim_path(name), &json!({"metadata": {"annotations": {REQUEST: request}}})).await
    };
    let request = api::clock::now().to_string();
    cluster.local_claim(name).await?;
    ask(Some(&request)).await?;
    loop {
        let (claim, volume) = cluster.local_claim(name).await?;
        let mut state = state_of(&volume);
        if state.request == request {
            return state.backups.pop().context("the node reports no backup: read its log");
        }
        if annotation(&claim, REQUEST) != request {
            bail!("somebody else has asked for a backup of {name} meanwhile: repeat the command when that is done");
        }
        if let Some(why) = state.error.filter(|_| state.failed_request == request) {
            // Otherwise the node would keep trying.
            ask(None).await?;
            bail!("cannot back {name} up: {}", printable(&why));
        }
        tokio::time::sleep(POLL).await;
    }
}

#[derive(Serialize)]
pub(super) struct Backups {
    claim: String,
    /// The newest is last.
    items: Vec<Backup>,
    /// Why the backup that is due has not been made.
    error: Option<String>,
}

pub(super) async fn list(cluster: &Cluster, name: &Repository) -> Result<Backups> {
    let state = state_of(&cluster.local_claim(name).await?.1);
    Ok(Backups { claim: name.to_string(), items: state.backups, error: state.error })
}

pub(super) fn table(Backups { claim, items, error }: &Backups) -> String {
    let mut rows = vec![["ID", "TIME", "AGE"].map(str::to_owned).to_vec()];
    rows.extend(items.iter().map(|it| vec![it.id.clone(), format!("{:.0}", it.time), age_of(it.time)]));
    let text = match items.is_empty() {
        true => format!("{claim} has no backup; `kontiki volume backup` makes one.\n"),
        false => align(&rows),
    };
    text + &error.as_ref().map(|why| format!("BACKUPS ARE FAILING: {}", printable(why))).unwrap_or_default()
}
