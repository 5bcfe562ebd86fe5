//! The result of the analysis, its bounds, and its text.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::text::printable;
use serde::Serialize;

const MACHINES_MAX: usize = 100;
/// For each machine and kind.
const MESSAGES_MAX: usize = 50;
const MACHINES_PRINTED: usize = 10;
const MESSAGES_PRINTED: usize = 5;

/// The machines and the zones, those with the gravest consequences first.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub(super) machines: Vec<Machine>,
    /// How many more there are.
    pub(super) omitted: usize,
    zones: Vec<Machine>,
}

/// A machine, or all those of a zone.
#[derive(Debug, Serialize)]
pub(super) struct Machine {
    name: String,
    pub(super) risks: Vec<Risk>,
}

/// All consequences of one kind.
#[derive(Debug, Serialize)]
pub(super) struct Risk {
    kind: &'static str,
    pub(super) messages: Vec<String>,
    pub(super) omitted: usize,
    fix: &'static str,
}

/// The gravest is first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Quorum,
    Data,
    Replicas,
    Room,
    Unchecked,
}

/// What the loss of one machine or zone leads to.
pub(super) type Consequences = BTreeMap<Kind, BTreeSet<String>>;

impl Risk {
    fn new((kind, messages): (Kind, BTreeSet<String>)) -> Self {
        let (kind, fix) = match kind {
            Kind::Quorum => (
                "quorum",
                "have at least three masters, in three zones if there are zones, and bring back those that are down",
            ),
            Kind::Data => ("data", "give the claim the annotation `backup.kontiki.io/every`, or use shared storage"),
            Kind::Replicas => ("replicas", "run at least two replicas; `kubectl rollout restart` spreads them again"),
            Kind::Room => ("room", "add a node, lower the requests, loosen the placement rules, or use shared storage"),
            Kind::Unchecked => ("unchecked", "run `kontiki doctor --node NAME` as an administrator"),
        };
        let omitted = messages.len().saturating_sub(MESSAGES_MAX);
        Self { kind, messages: messages.into_iter().take(MESSAGES_MAX).collect(), omitted, fix }
    }
}

fn gravest(losses: BTreeMap<&str, Consequences>) -> Vec<Machine> {
    let mut losses = Vec::from_iter(losses);
    losses.sort_by_key(|(_, all)| (all.is_empty(), all.keys().next().copied()));
    let machine = |(name, all): (&str, Consequences)| Machine {
        name: name.to_owned(),
        risks: all.into_iter().map(Risk::new).collect(),
    };
    losses.into_iter().take(MACHINES_MAX).map(machine).collect()
}

impl Report {
    pub(super) fn new(machines: BTreeMap<&str, Consequences>, zones: BTreeMap<&str, Consequences>) -> Self {
        let omitted = machines.len().saturating_sub(MACHINES_MAX);
        Self { machines: gravest(machines), omitted, zones: gravest(zones) }
    }

    pub(crate) fn text(&self) -> String {
        let machines = self.machines.iter().take(MACHINES_PRINTED).map(|it| (it.name.clone(), &it.risks));
        let zones = self.zones.iter().take(MACHINES_PRINTED).map(|it| (format!("zone {}", it.name), &it.risks));
        let shown = Vec::from_iter(zones.chain(machines));
        let width = shown.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
        let (mut lines, mut fixes) = (Vec::new(), BTreeSet::new());
        for (name, risks) in shown {
            let line = |kind: &str, message: &str| printable(&format!("{name:width$}  {kind:9}  {message}"));
            if risks.is_empty() {
                lines.push(line("ok", "nothing stops"));
            }
            for Risk { kind, messages, omitted, fix } in risks {
                lines.extend(messages.iter().take(MESSAGES_PRINTED).map(|message| line(kind, message)));
                let more = omitted + messages.len().saturating_sub(MESSAGES_PRINTED);
                lines.extend((more > 0).then(|| line(kind, &format!("and {more} more; see -o json"))));
                fixes.insert(format!("fix for {kind}: {fix}"));
            }
        }
        let more = self.omitted + self.machines.len().saturating_sub(MACHINES_PRINTED);
        lines.extend((more > 0).then(|| format!("and {more} more; choose machines with --node")));
        lines.extend(fixes);
        lines.join("\n")
    }
}
