//! What each master lists, in one row of the store for each member.
//!
//! The rows are no API objects: whoever could edit one could have any object deleted.

use std::{collections::BTreeMap, fmt};

use anyhow::{Context as _, Result, ensure};
use kontiki_pki::records;
use serde::{Deserialize, Serialize};
use store::{Proposal, Store, mvccpb::KeyValue};

const ROWS: &str = "/kontiki/manifests/";
const FORMAT: u32 = 7;

/// The names of the masters, by member ID.
pub(super) type Members = BTreeMap<u64, String>;

/// An object, as a file names it. One object can have several keys: some kinds are in two groups, and a kind without
/// namespaces ignores its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) group: String,
    pub(super) kind: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "default" => write!(formatter, "{} {}", self.kind, self.name),
            namespace => write!(formatter, "{} {namespace}/{}", self.kind, self.name),
        }
    }
}

/// A master lists an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) key: Key,
    pub(super) version: String,
    pub(super) file: String,
    /// Of the content. It is keyed, so that a Secret cannot be guessed from it.
    pub(super) digest: String,
    /// Among the claims to one object, the highest decides.
    pub(super) rank: u64,
    /// Empty until the object has been applied.
    pub(super) uid: String,
    pub(super) prune: bool,
}

#[derive(Serialize, Deserialize)]
struct Row<T> {
    format: u32,
    claims: T,
}

pub(super) fn row(member: u64) -> String {
    format!("{ROWS}{member:016x}")
}

pub(super) fn decode(value: &[u8]) -> Result<Vec<Claim>> {
    let Row { format, claims } = serde_json::from_slice::<Row<serde_json::Value>>(value)?;
    ensure!(format == FORMAT, "it has format {format}: upgrade this master");
    Ok(serde_json::from_value(claims)?)
}

/// All claims at one moment.
pub(super) struct Ledger {
    own_id: u64,
    rows: Vec<KeyValue>,
    /// Has every member, and no former one.
    claims: BTreeMap<u64, Vec<Claim>>,
}

impl Ledger {
    pub(super) async fn read(store: &Store, own_id: u64, members: &Members) -> Result<Self> {
        ensure!(members.contains_key(&own_id), "this master is not a member of the cluster");
        let rows = store.range(records::all(ROWS)).await.context("cannot read what the masters list")?.kvs;
        let mut claims = BTreeMap::new();
        for (id, name) in members {
            let key = row(*id);
            let listed = rows.iter().find(|row| row.key == key.as_bytes()).map(|row| decode(&row.value)).transpose();
            claims.insert(*id, listed.with_context(|| format!("cannot read what {name} lists"))?.unwrap_or_default());
        }
        Ok(Self { own_id, rows, claims })
    }

    pub(super) fn own(&self) -> &[Claim] {
        self.claims.get(&self.own_id).map_or(&[][..], Vec::as_slice)
    }

    /// The other members' claims, and `own` in place of this one's.
    pub(super) fn index<'a>(&'a self, own: &'a [Claim]) -> Index<'a> {
        let mut index = Index::default();
        for (id, claims) in &self.claims {
            for claim in if *id == self.own_id { own } else { claims.as_slice() } {
                index.by_key.entry(&claim.key).or_default().push((*id, claim));
                if !claim.uid.is_empty() {
                    index.by_uid.entry(claim.uid.as_str()).or_default().push((*id, claim));
                }
            }
        }
        index
    }

    /// Ranks what this master lists now. A change outranks all; a copy of what another master lists already outranks none.
    pub(super) fn rank(&self, listed: &mut [Claim]) {
        let index = self.index(self.own());
        let highest = self.claims.values().flatten().map(|claim| claim.rank).max().unwrap_or(0) + 1;
        for claim in listed {
            let known = index.by_key.get(&claim.key).map_or(&[][..], Vec::as_slice);
            claim.rank = match known.iter().find(|(id, _)| *id == self.own_id) {
                Some((_, former)) if former.digest == claim.digest => former.rank,
                None if !known.is_empty() => 0,
                Some(_) | None => highest,
            };
            let applied = known.iter().filter(|(_, other)| !other.uid.is_empty());
            if claim.uid.is_empty()
                && let Some((_, best)) = applied.max_by_key(|(id, other)| (other.rank, *id))
            {
                claim.uid.clone_from(&best.uid);
            }
        }
    }

    /// Replaces this master's claims, and drops those of former members. It fails if a row has changed since it was read:
    /// otherwise two masters could each leave an object to the other.
    pub(super) async fn write(&self, store: &Store, own: &[Claim]) -> Result<()> {
        let present: Vec<String> = self.claims.keys().map(|id| row(*id)).collect();
        let keys = self.rows.iter().map(|row| String::from_utf8_lossy(&row.key).into_owned());
        let former = keys.filter(|key| !present.contains(key));
        let mut changes: Vec<_> = former.map(|key| records::delete(records::one(&key))).collect();
        if own != self.own() {
            let key = row(self.own_id);
            changes.push(match own {
                [] => records::delete(records::one(&key)),
                claims => records::put(&key, serde_json::to_vec(&Row { format: FORMAT, claims })?),
            });
        }
        if changes.is_empty() {
            return Ok(());
        }
        let read = |key: &str| self.rows.iter().find(|row| row.key == key.as_bytes());
        let unchanged = present.iter().map(|key| records::unchanged(key, read(key))).collect();
        let written = store.txn(records::txn(unchanged, changes), Proposal::default()).await;
        ensure!(written.context("cannot record what this master lists")?.succeeded, "another master came first");
        Ok(())
    }
}

/// Finds the claims to one object, each with its member.
#[derive(Default)]
pub(super) struct Index<'a> {
    by_key: BTreeMap<&'a Key, Vec<(u64, &'a Claim)>>,
    by_uid: BTreeMap<&'a str, Vec<(u64, &'a Claim)>>,
}

impl<'a> Index<'a> {
    /// The claim that decides about the object of `claim`. Every master finds the same one.
    pub(super) fn winner(&self, claim: &Claim) -> Option<(u64, &'a Claim)> {
        let all = self.by_key.get(&claim.key).into_iter().chain(self.by_uid.get(claim.uid.as_str())).flatten();
        all.copied().max_by_key(|&(id, other)| (other.rank, id, &other.key))
    }
}
