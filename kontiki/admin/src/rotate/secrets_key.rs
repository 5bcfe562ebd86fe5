//! Replaces the data key that encrypts Secrets: add a key, rewrite every Secret, delete the old key.
//!
//! No master has to follow: the store refuses a write under a key that is not the newest.

use anyhow::{Context as _, Result, ensure};
use apiserver::{DATA_KEYS, Reencryption};
use futures_util::future::try_join_all;
use kontiki_access::output::counted;
use kontiki_pki::records::{self, MasterStatus};
use proto::etcdserverpb::RangeRequest;
use tokio::time::{Instant, sleep};

use super::{Admin, PAUSE, TIMEOUT, settle};

const SECRETS: &str = "/registry/secrets/";
/// How many Secrets are read and rewritten at once.
const PAGE: i64 = 16;

pub(super) async fn rotate(admin: &Admin, say: &mut dyn FnMut(&str)) -> Result<()> {
    // A master of release ed5e685 would go on with the old key.
    settle(admin).await?;
    ensure_none_is_rolled_back(admin).await?;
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

/// A master that was rolled back to release ed5e685 still has its status row. So each row is marked, and a running master of a later
/// release writes its own again within a second.
async fn ensure_none_is_rolled_back(admin: &Admin) -> Result<()> {
    let members = admin.access.members(&admin.url(), true).await?;
    for member in &members {
        let key = MasterStatus::row(member.id);
        if let Some(row) = admin.get(&key).await? {
            let mark = records::put(&key, marked(&row.value));
            admin.txn(records::txn(vec![records::unchanged(&key, Some(&row))], vec![mark])).await?;
        }
    }
    let deadline = Instant::now() + TIMEOUT;
    for member in &members {
        let (key, url) = (MasterStatus::row(member.id), member.client_urls.first().map_or("", String::as_str));
        while admin.get(&key).await?.is_some_and(|row| is_marked(&row.value))
            && admin.access.status(url).await.is_ok_and(|status| status.leader != 0)
        {
            ensure!(
                Instant::now() < deadline,
                "master {} does not report its keys: upgrade it if it was rolled back, or remove it. Then repeat this command",
                member.name.escape_debug()
            );
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// The same JSON with a trailing space, which no master writes.
fn marked(status: &[u8]) -> Vec<u8> {
    let mut value = status.trim_ascii_end().to_vec();
    value.push(b' ');
    value
}

fn is_marked(status: &[u8]) -> bool {
    status.ends_with(b" ")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marked_status_reads_the_same_and_differs_from_what_a_master_writes() {
        let status = MasterStatus { name: "m1 ".to_owned(), epoch: 3, ..MasterStatus::default() };
        let written = serde_json::to_vec(&status).unwrap();
        let value = marked(&written);
        assert!(is_marked(&value) && !is_marked(&written));
        assert_eq!(marked(&value), value);
        assert_eq!(serde_json::from_slice::<MasterStatus>(&value).unwrap(), status);
    }
}
