//! Replaces the data key that encrypts Secrets: add a key, rewrite every Secret, delete the old key.
//!
//! No master has to follow: the store refuses a write under a key that is not the newest.

use anyhow::{Context as _, Result, ensure};
use apiserver::{DATA_KEYS, Reencryption};
use futures_util::future::try_join_all;
use kontiki_access::output::counted;
use kontiki_pki::records;
use proto::etcdserverpb::RangeRequest;

use super::Admin;

const SECRETS: &str = "/registry/secrets/";
/// How many Secrets are read and rewritten at once.
const PAGE: i64 = 16;

pub(super) async fn rotate(admin: &Admin, say: &mut dyn FnMut(&str)) -> Result<()> {
    let mut rows = admin.range(records::all(DATA_KEYS)).await?;
    // With two keys a rotation was interrupted, and this one completes it.
    if rows.len() < 2 {
        let (key, wrapped) = open(admin, &rows)?.next_key()?;
        let mut conditions = vec![records::unchanged(&key, None)];
        conditions.extend(rows.iter().map(|row| records::unchanged(&String::from_utf8_lossy(&row.key), Some(row))));
        let added = admin.txn(records::txn(conditions, vec![records::put(&key, wrapped)])).await?;
        ensure!(added, "another `kontiki rotate` is running: repeat this one when it has finished");
        rows = admin.range(records::all(DATA_KEYS)).await?;
    }
    let (newest, old) = rows.split_last().context("the data keys were deleted from the store")?;
    let (keys, mut rewritten) = (open(admin, &rows)?, 0);
    loop {
        let (changed, is_complete) = rewrite(admin, &keys).await?;
        rewritten += changed;
        if is_complete {
            break;
        }
    }
    admin
        .write(old.iter().map(|row| records::delete(records::one(&String::from_utf8_lossy(&row.key)))).collect())
        .await?;
    say(&format!(
        "Secrets are encrypted with data key {}. The rotation rewrote {}, and retired the old key.",
        records::name_of(newest, DATA_KEYS).escape_debug(),
        counted(rewritten, "Secret")
    ));
    Ok(())
}

fn open(admin: &Admin, rows: &[store::mvccpb::KeyValue]) -> Result<Reencryption> {
    Reencryption::new(&admin.master_key, rows).context("this master.key is not the cluster's: use another master's")
}

/// One pass over all Secrets: how many were rewritten, and whether none was changed by somebody else meanwhile.
async fn rewrite(admin: &Admin, keys: &Reencryption) -> Result<(usize, bool)> {
    let (mut page, mut rewritten, mut is_complete) = (RangeRequest { limit: PAGE, ..records::all(SECRETS) }, 0, true);
    loop {
        let rows = admin.range(page.clone()).await?;
        let Some(last) = rows.last() else { return Ok((rewritten, is_complete)) };
        page.key = [&last.key[..], b"\0"].concat().into();
        let mut writes = Vec::new();
        for row in &rows {
            let key = String::from_utf8_lossy(&row.key);
            let failed =
                || format!("{key:?} cannot be rewritten, so the old key stays: delete it, and repeat this command");
            if let Some(value) = keys.reencrypt(&key, &row.value).with_context(failed)? {
                let txn = records::txn(vec![records::unchanged(&key, Some(row))], vec![records::put(&key, value)]);
                writes.push(admin.txn(txn));
            }
        }
        for written in try_join_all(writes).await? {
            rewritten += usize::from(written);
            is_complete &= written;
        }
    }
}
