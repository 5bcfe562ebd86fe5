//! What each master lists, in one row of the store for each member.
//!
//! The rows are no API objects: whoever could edit one could have any object deleted. A row outlives its member, so
//! that a claim which it has overruled stays overruled.

use std::{collections::BTreeMap, fmt};

use anyhow::{Context as _, Result, ensure};
use kontiki_pki::records;
use serde::{Deserialize, Serialize};
use store::{Proposal, Store, etcdserverpb::RequestOp, mvccpb::KeyValue};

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

impl Key {
    pub(super) fn new(group: &str, kind: &str, namespace: &str, name: &str) -> Self {
        Self { group: group.to_owned(), kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" | "default" => write!(formatter, "{} {}", self.kind, self.name),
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
    /// False if the object's kind or annotation keeps it.
    pub(super) prune: bool,
    /// The annotation asks for its deletion, whoever created it and whatever it owns.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) forced: bool,
    /// Some master's apply created the object with this UID. Releases up to 0.5.0 did not record that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) created: bool,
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

/// The operation that replaces a member's claims.
fn replace(member: u64, claims: &[Claim]) -> Result<RequestOp> {
    let key = row(member);
    Ok(match claims {
        [] => records::delete(records::one(&key)),
        claims => records::put(&key, serde_json::to_vec(&Row { format: FORMAT, claims })?),
    })
}

/// All claims at one moment.
pub(super) struct Ledger<'m> {
    own_id: u64,
    members: &'m Members,
    rows: Vec<KeyValue>,
    /// Has every member, and those that have left claims behind.
    claims: BTreeMap<u64, Vec<Claim>>,
}

impl<'m> Ledger<'m> {
    pub(super) async fn read(store: &Store, own_id: u64, members: &'m Members) -> Result<Self> {
        ensure!(members.contains_key(&own_id), "this master is not a member of the cluster");
        let rows = store.range(records::all(ROWS)).await.context("cannot read what the masters list")?.kvs;
        let mut claims: BTreeMap<u64, Vec<Claim>> = members.keys().map(|id| (*id, Vec::new())).collect();
        for row in &rows {
            let Ok(id) = u64::from_str_radix(&records::name_of(row, ROWS), 16) else { continue };
            let listed = match members.get(&id) {
                Some(name) => decode(&row.value).with_context(|| format!("cannot read what {name} lists"))?,
                // Nobody could repair the row of a master that has left.
                None => decode(&row.value).unwrap_or_default(),
            };
            claims.insert(id, listed);
        }
        Ok(Self { own_id, members, rows, claims })
    }

    /// The UIDs of the objects that the masters have created.
    pub(super) fn created(&self) -> impl Iterator<Item = String> {
        self.claims.values().flatten().filter(|claim| claim.created).map(|claim| claim.uid.clone())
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

    /// Ranks what this master lists now. A change outranks all. A new claim shares the rank of one with the same content,
    /// and otherwise outranks none if another member lists the object.
    pub(super) fn rank(&self, listed: &mut [Claim]) {
        let index = self.index(self.own());
        let highest = self.claims.values().flatten().map(|claim| claim.rank).max().unwrap_or(0) + 1;
        for claim in listed {
            let known = index.by_key.get(&claim.key).map_or(&[][..], Vec::as_slice);
            let own = known.iter().find(|(id, _)| *id == self.own_id);
            let same =
                known.iter().filter(|(_, other)| other.digest == claim.digest).map(|(_, other)| other.rank).max();
            claim.rank = match (own, same) {
                (Some((_, previous)), _) if previous.digest != claim.digest => highest,
                (_, Some(rank)) => rank,
                _ if known.iter().any(|(id, _)| self.members.contains_key(id)) => 0,
                _ => highest,
            };
            let applied = known.iter().filter(|(_, other)| !other.uid.is_empty());
            if claim.uid.is_empty()
                && let Some((_, best)) = applied.max_by_key(|(id, other)| (other.rank, *id))
            {
                claim.uid.clone_from(&best.uid);
            }
        }
    }

    /// Replaces this master's claims. It fails if a row has changed since it was read: otherwise two masters could each leave an
    /// object to the other.
    pub(super) async fn write(&self, store: &Store, own: &[Claim]) -> Result<()> {
        // A transaction has room for only one row.
        let change = if own != self.own() {
            replace(self.own_id, own)?
        } else if let Some((member, rest)) = self.taken_over() {
            replace(member, &rest)?
        } else {
            return Ok(());
        };
        let unchanged = self.claims.keys().map(|id| {
            let key = row(*id);
            records::unchanged(&key, self.rows.iter().find(|row| row.key == key.as_bytes()))
        });
        let written = store.txn(records::txn(unchanged.collect(), vec![change]), Proposal::default()).await;
        ensure!(written.context("cannot record what this master lists")?.succeeded, "another master came first");
        Ok(())
    }

    /// A master that has left, some of whose claims this one equals or outranks, and its other claims.
    fn taken_over(&self) -> Option<(u64, Vec<Claim>)> {
        let own: BTreeMap<&Key, &Claim> = self.own().iter().map(|claim| (&claim.key, claim)).collect();
        let is_taken_over = |left: &Claim| {
            own.get(&left.key)
                .is_some_and(|own| own.rank > left.rank || (own.rank, &own.digest) == (left.rank, &left.digest))
        };
        let mut former = self.claims.iter().filter(|(id, _)| !self.members.contains_key(id));
        let (id, claims) = former.find(|(_, claims)| claims.iter().any(is_taken_over))?;
        Some((*id, claims.iter().filter(|claim| !is_taken_over(claim)).cloned().collect()))
    }
}

/// Finds the claims to one object, each with its member.
#[derive(Default)]
pub(super) struct Index<'a> {
    by_key: BTreeMap<&'a Key, Vec<(u64, &'a Claim)>>,
    by_uid: BTreeMap<&'a str, Vec<(u64, &'a Claim)>>,
}

impl<'a> Index<'a> {
    /// The claim that decides about the content of the object of `claim`. Every master finds the same one.
    pub(super) fn winner(&self, claim: &Claim) -> Option<(u64, &'a Claim)> {
        self.winner_among(claim, |_| true)
    }

    /// The same among the claims of some members.
    pub(super) fn winner_among(&self, claim: &Claim, counts: impl Fn(u64) -> bool) -> Option<(u64, &'a Claim)> {
        let all = self.by_key.get(&claim.key).into_iter().chain(self.by_uid.get(claim.uid.as_str())).flatten();
        all.copied().filter(|(id, _)| counts(*id)).max_by_key(|&(id, other)| (other.rank, id, &other.key))
    }
}
