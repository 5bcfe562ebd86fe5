//! The shares of a budget, and the row in which each master tells the others about its own.

use serde::{Deserialize, Serialize};
use serde_json::json;
use store::{Member, Proposal, Store, View, etcdserverpb::PutRequest};

/// A row's key is this and the member's ID. Releases that do not know the rows ignore them.
const ROWS: &str = "/kontiki/memory/";
const FORMAT: u32 = 13;
/// What a master needs whatever it stores: threads, schemas, and the buffers of the log and the checkpoint.
const BASE: u64 = 64 << 20;
/// The part of a node's reservation that is left to its agent.
const AGENT: u64 = 64 << 20;
const RESERVATION_MIN: u64 = 448 << 20;
const RESERVATION_STEP: u64 = 64 << 20;

/// What the store may hold, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) budget: u64,
    /// The budget's share for objects, or more if there were too many when the budget was set.
    pub(crate) objects: u64,
}

impl Limits {
    /// The limits for a budget, while objects take `used`. A cluster that is too large for a new budget must go on working, so it
    /// gets room by its size. That room does not grow with a restart, and ends when the objects fit.
    pub(super) fn of(budget: u64, used: u64, published: Option<Self>) -> Self {
        let share = Self { budget, objects: 0 }.object_share();
        let needed = used + used / 2;
        // A row with less may be that of a reservation, whose growth must not give extra room.
        let published = published.filter(|published| published.budget <= budget);
        let granted = published.map(|published| published.objects.max(share));
        // So much more has not come through the API of this release, but for instance after a rollback.
        let granted = granted.filter(|granted| used <= granted + granted / 10);
        Self { budget, objects: if needed <= share { share } else { granted.unwrap_or(needed) } }
    }

    /// The limits in force while the node has reserved so much.
    pub(super) fn within(self, reserved: Option<u64>) -> Self {
        let Some(reserved) = reserved.filter(|reserved| *reserved < self.budget) else { return self };
        Self::of(reserved.saturating_sub(AGENT), 0, None)
    }

    /// The reservation with which objects take a third of their share, so that it grows well before a namespace is refused.
    pub(super) fn wanted(self, used: u64) -> u64 {
        let least = RESERVATION_MIN.max(self.budget / 10 * 3);
        (AGENT + BASE + 3 * 4 * used).max(least).next_multiple_of(RESERVATION_STEP)
    }

    /// Caches hold about as much again, decrypted or decoded.
    pub(crate) fn object_share(self) -> u64 {
        self.budget.saturating_sub(BASE) / 4
    }

    /// What history has even if objects take all of their share.
    pub(super) fn history(self) -> u64 {
        self.object_share() / 2
    }
}

fn key(member: u64) -> String {
    format!("{ROWS}{member:016x}")
}

fn encode(limits: Limits) -> String {
    json!({ "budget": limits.budget, "format": FORMAT, "objects": limits.objects }).to_string()
}

fn read(view: &View, member: u64) -> Option<Limits> {
    serde_json::from_slice(&view.get(key(member).as_bytes())?.value).ok()
}

/// What this master has published.
pub(super) fn own(store: &Store) -> Option<Limits> {
    read(&store.view(), store.header().member_id)
}

/// The masters whose budgets limit the cluster. A voter that is down counts, since the quorum may need it when it returns.
/// A spare may get a vote at any time, so it counts while it responds.
fn limiting_members(store: &Store) -> impl Iterator<Item = Member> {
    store.members().into_iter().filter(|member| !member.learner || store.reaches(member.id))
}

/// The lowest limits among those masters.
pub(super) fn smallest(own: Limits, store: &Store) -> Limits {
    let view = store.view();
    let own_id = store.header().member_id;
    let limits = |member: Member| if member.id == own_id { Some(own) } else { read(&view, member.id) };
    let all = limiting_members(store).filter_map(limits);
    all.reduce(|a, b| Limits { budget: a.budget.min(b.budget), objects: a.objects.min(b.objects) }).unwrap_or(own)
}

/// How to raise the cluster's limits. `own` are those of this master's whole budget.
pub(super) fn remedy(own: Limits, limits: Limits, store: &Store) -> String {
    let is_short =
        |id| read(&store.view(), id).is_some_and(|row| row.budget < own.budget && row.budget <= limits.budget);
    let short = limiting_members(store).filter(|member| is_short(member.id));
    match Vec::from_iter(short.map(|member| member.name)).join(", ").as_str() {
        "" => "raise --memory-budget on every master".to_owned(),
        names => format!(
            "let the master's reservation grow on {names}: move pods away, keep master and agent up, and check \
             its --memory-budget"
        ),
    }
}

/// Writes this master's row if it differs.
pub(crate) async fn publish(limits: Limits, store: &Store) -> Result<(), store::Error> {
    if own(store) != Some(limits) {
        let (key, value) = (key(store.header().member_id).into(), encode(limits).into());
        store.put(PutRequest { key, value, ..PutRequest::default() }, Proposal::default()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use testing::fixtures::{Release, assert_kept};

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn objects_that_predate_a_budget_get_room_once() {
        let empty = Limits::of(256 * MIB, 0, None);
        assert_eq!(empty.objects, 48 * MIB);
        assert_eq!(Limits::of(256 * MIB, 47 * MIB, Some(empty)), empty);
        let upgraded = Limits::of(256 * MIB, 100 * MIB, None);
        assert_eq!(upgraded.objects, 150 * MIB);
        assert_eq!(Limits::of(256 * MIB, 100 * MIB, Some(empty)), upgraded);
        assert_eq!(Limits::of(256 * MIB, 140 * MIB, Some(upgraded)), upgraded);
        assert_eq!(Limits::of(256 * MIB, 30 * MIB, Some(upgraded)), empty);
        assert_eq!(Limits::of(1024 * MIB, 140 * MIB, Some(upgraded)).objects, 240 * MIB);
    }

    #[test]
    fn a_reservation_follows_the_objects_and_its_growth_gives_no_extra_room() {
        let whole = Limits::of(1024 * MIB, 0, None);
        assert_eq!([0, 26, 27, 74].map(|used| whole.wanted(used * MIB) / MIB), [448, 448, 512, 1024]);
        assert_eq!(Limits::of(2560 * MIB, 0, None).wanted(0), 768 * MIB);
        assert_eq!([448, 960, 1024].map(|size| whole.within(Some(size * MIB)).objects / MIB), [80, 208, 240]);
        let row = serde_json::from_str(&encode(whole.within(Some(960 * MIB)))).unwrap();
        assert_eq!(Limits::of(1024 * MIB, 200 * MIB, Some(row)), whole);
    }

    #[test]
    fn a_released_row_is_read_whole() {
        for release in Release::WITH_FORMATS_TO_20 {
            let row = release.json("memory-budget.json");
            assert_kept(&row, &serde_json::from_str(&encode(Limits::deserialize(&row).unwrap())).unwrap());
        }
    }

    #[test]
    fn the_row_of_format_13_is_read_and_written() {
        let row = include_str!("../../../../testing/fixtures/memory-budget-13.json").trim();
        let limits: Limits = serde_json::from_str(row).unwrap();
        assert_eq!((limits, encode(limits).as_str()), (Limits::of(256 * MIB, 0, None), row));
    }
}
