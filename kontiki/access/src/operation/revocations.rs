//! Revokes certificates on every master, and lists revocations. A revocation returns what to print.

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use kontiki_api::{
    node_identity::NODE_PREFIX,
    revocation::{self, Record},
};
use kontiki_host::machine;
use kontiki_pki::{
    Signed,
    records::{self, MASTER_STATUS, MasterStatus, NODE_OBJECTS},
};
use proto::etcdserverpb::RequestOp;
use serde::{Deserialize, Serialize};
use store::Symptom;

use crate::{admin::Admin, culprits::GroupReport, output::List, target::Target};

/// The leader dates the certificates of signing requests, so a revocation by a clock that is behind would miss the latest.
async fn check_clock(admin: &Admin) -> Result<()> {
    let name = &admin.via.master.name;
    let target = Target { access: admin.access.clone(), masters: vec![(name.clone(), admin.url())] };
    let culprits = GroupReport::gather(&target).await?.culprits;
    let clock = Symptom::Clock { ahead_seconds: 0 }.name();
    match culprits.into_iter().find(|it| it.machine == *name && it.symptom == clock) {
        Some(culprit) => bail!(culprit.message),
        None => Ok(()),
    }
}

/// The date never goes back, or a clock that is behind would make revoked certificates valid again.
fn revoked_after(earlier: Option<Record>) -> Record {
    let mut record = Record::default();
    record.revoked_at =
        Some(apimachinery::clock::now().as_second()).max(earlier.and_then(|earlier| earlier.revoked_at));
    record
}

fn revoke(key: &str, name: &str) -> RequestOp {
    let mut record = revoked_after(None);
    name.clone_into(&mut record.name);
    records::put(key, record.encode())
}

fn revoke_key(id: &str, name: &str) -> RequestOp {
    revoke(&format!("{}{id}", revocation::KEYS), name)
}

pub(super) async fn node(admin: &Admin, name: &str) -> Result<String> {
    machine::check_name(name)?;
    admin.revoke_node(name).await?;
    let object = match admin.get(&format!("{NODE_OBJECTS}{name}")).await? {
        Some(_) => "Its Node object stays.",
        None => "There is no Node of that name.",
    };
    Ok(format!("The certificates of node {name} are revoked. {object} A machine with a token may now join as {name}."))
}

pub(super) async fn user(admin: &Admin, name: &str) -> Result<String> {
    if let Some(name) = name.strip_prefix(NODE_PREFIX) {
        return node(admin, name).await;
    }
    ensure!((1..=1024).contains(&name.len()), "a user's name has 1 to 1024 bytes");
    ensure!(
        !name.starts_with("system:serviceaccount:"),
        "a service account has tokens, not certificates: delete the ServiceAccount to end them"
    );
    let key = revocation::name_row(name);
    let row = admin.get(&key).await?;
    let record = revoked_after(row.as_ref().and_then(|row| Record::decode(&row.value)));
    let change = records::txn(vec![records::unchanged(&key, row.as_ref())], vec![records::put(&key, record.encode())]);
    ensure!(admin.txn(change).await?, "another command has just changed this user's revocation: repeat this one");
    check_clock(admin).await.context(
        "the user is revoked, but certificates from recent signing requests may still work: repeat the command on a \
         master whose clock is right",
    )?;
    Ok(format!(
        "All certificates issued to {name:?} so far are revoked; the cluster cannot tell whether there are any, so check the spelling. \
         `kontiki kubeconfig` issues a new one."
    ))
}

pub(super) async fn certificate(admin: &Admin, pem: &str) -> Result<String> {
    let trusted = admin.keys().cluster_bundle() + &admin.keys().store_bundle();
    let signed = Signed::read(pem, &trusted).context("it is not a certificate of this cluster")?;
    let certificate = kontiki_pki::certificate(pem)?;
    ensure!(
        signed.is_client || certificate.node().is_some(),
        "it is a CA or a master's serving certificate, which only `kontiki rotate ca` ends"
    );
    let mut changes = vec![revoke_key(&certificate.key, &certificate.name)];
    // A node without its key has to join again, so its name is released too; unless it has done so already.
    if certificate.node().is_some() && !admin.is_revoked(&certificate).await? {
        changes.push(revoke(&revocation::name_row(&certificate.name), ""));
    }
    admin.write(changes).await?;
    Ok(format!("The certificates of {:?} for the key {} are revoked.", certificate.name, certificate.key))
}

pub(super) async fn master(admin: &Admin, name: &str) -> Result<String> {
    let rows = admin.range(records::all(MASTER_STATUS)).await?;
    let statuses = rows.iter().filter_map(|row| serde_json::from_slice::<MasterStatus>(&row.value).ok());
    let keys: std::collections::BTreeMap<_, _> =
        statuses.filter(|status| status.name == name).flat_map(|status| status.client_keys).collect();
    ensure!(
        !keys.is_empty(),
        "no master named {name:?} has reported its certificates: see `kontiki store status` for the names, or revoke each file with \
         `kontiki revoke certificate`"
    );
    admin.write(keys.iter().map(|(id, user)| revoke_key(id, &format!("{user} of master {name}"))).collect()).await?;
    Ok(format!(
        "The client certificates of master {name} are revoked; while it is a member, it issues itself new ones. If its CA keys were \
         copied too, run `kontiki rotate ca`."
    ))
}

/// One line of `kontiki revoke list`.
#[derive(Serialize, Deserialize)]
pub struct Revocation {
    /// `node`, `user` or `certificate`.
    pub kind: String,
    /// Whose certificates these are.
    pub name: String,
    /// `None` if it follows from the deletion of a Node.
    pub revoked: Option<Timestamp>,
    /// `None` for all keys of the name.
    pub key: Option<String>,
}

pub(super) async fn list(admin: &Admin) -> Result<List<Revocation>> {
    let mut items = Vec::new();
    for (kind, prefix) in [("node", revocation::NODES), ("user", revocation::USERS), ("certificate", revocation::KEYS)]
    {
        for row in admin.range(records::all(prefix)).await? {
            let record = records::revocation(&row)?;
            let name = records::name_of(&row, prefix);
            let revoked = record.revoked_at.map(Timestamp::from_second).transpose()?;
            // A node that has joined has such a row too.
            if revoked.is_some() || record.keys.is_empty() {
                let (name, key) = if prefix == revocation::KEYS { (record.name, Some(name)) } else { (name, None) };
                items.push(Revocation { kind: kind.to_owned(), name, revoked, key });
            }
        }
    }
    Ok(List { items })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_revocation_keeps_the_later_date_and_no_exemption() {
        let now = apimachinery::clock::now().as_second();
        for date in [now - 3600, now + 3600] {
            let mut earlier = Record::default();
            (earlier.revoked_at, earlier.keys) = (Some(date), vec!["exempt".to_owned()]);
            let record = revoked_after(Some(earlier));
            assert!(record.revoked_at >= Some(date.max(now)) && record.keys.is_empty(), "{record:?}");
        }
    }
}
