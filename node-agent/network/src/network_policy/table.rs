//! The content of the policies' nftables table, and the transaction for each change of it.
//!
//! Chains and sets are reference-counted, so a transaction is as large as its change.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;

use super::chains::{Chain, Content, Element, Set};
use super::peer::{Member, update_members};
use crate::network::netfilter::nf_tables::{Batch, Hook, Part, Register, Step, Value, Values};
use crate::network::netfilter::{Family, octets, port_octets};

/// For each direction, the map from an isolated pod's link to its chain.
const ISOLATED: [&str; 2] = ["ingress-pods", "egress-pods"];
/// Each isolated pod's link as input and output: a pod always reaches itself, also through a Service.
const HAIRPIN: &str = "hairpin";
/// A check reads so many sets; the next one goes on from there.
const CHECKED_SETS_MAX: usize = 16;

/// A local pod that is isolated in at least one direction.
#[derive(Debug, Clone)]
pub(super) struct Subject {
    /// The name of the node's end of its link.
    pub(super) link: String,
    pub(super) chains: [Option<Arc<Chain>>; 2],
}

impl Subject {
    pub(super) fn needs_peers(&self) -> bool {
        self.chains.iter().flatten().any(|chain| chain.needs_peers)
    }

    fn names(&self) -> [Option<&str>; 2] {
        self.chains.each_ref().map(|chain| chain.as_ref().map(|chain| chain.name.as_str()))
    }

    fn key(&self) -> Vec<u8> {
        format!("{:\0<16}", self.link).into_bytes()
    }
}

/// New states by pod UID; `None` for a pod that is gone, or not isolated.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) members: Vec<(String, Option<Member>)>,
    pub(super) subjects: Vec<(String, Option<Subject>)>,
}

/// What the kernel has.
#[derive(Debug, Default)]
pub(super) struct Table {
    members: HashMap<String, Member>,
    subjects: HashMap<String, Subject>,
    /// How many users each chain has.
    chains: HashMap<String, usize>,
    sets: BTreeMap<String, FilledSet>,
    rules: usize,
    /// Where the next check begins among the sets.
    checked_sets: usize,
}

#[derive(Debug)]
struct FilledSet {
    set: Arc<Set>,
    users: usize,
    /// It was filled in this transaction, so it has the changed pods already.
    is_new: bool,
    /// How many pods contribute each element: a new pod may have the address of one that the API still lists.
    elements: BTreeMap<Element, usize>,
}

impl Table {
    /// Replaces the table with one that isolates no pod.
    pub(super) fn new(batch: &mut Batch) -> Self {
        let (r0, r4) = (Register(0), Register(4));
        batch.renew_table();
        for map in ISOLATED {
            batch.add_set(map, &[Part::Interface], &Values::Chains);
        }
        batch.add_set(HAIRPIN, &[Part::Interface, Part::Interface], &Values::None);
        let hairpin = vec![Step::InputName(r0), Step::OutputName(r4), Step::In(HAIRPIN), Step::Accept];
        let [ingress, egress] = ISOLATED.map(Step::GotoBy);
        let mut rules = 0;
        // Each direction has a base chain of its own, so that one's accept does not skip the other. The node's own connections to its
        // pods, such as probes, pass none of them.
        for (chain, hook, exception, dispatch) in [
            ("to-pods", Hook::Forward, hairpin.clone(), [Step::OutputName(r0), ingress]),
            ("from-pods", Hook::Forward, hairpin, [Step::InputName(r0), egress.clone()]),
            ("to-node", Hook::Input, vec![Step::NeighbourDiscovery, Step::Accept], [Step::InputName(r0), egress]),
        ] {
            batch.add_base_chain(chain, hook);
            for rule in [[Step::Established, Step::Accept].as_slice(), exception.as_slice(), dispatch.as_slice()] {
                batch.add_rule(chain, rule);
                rules += 1;
            }
        }
        Self { rules, ..Self::default() }
    }

    /// Takes over the changes, and adds to `batch` what does the same in the kernel.
    pub(super) fn apply(&mut self, changes: &Changes, batch: &mut Batch) {
        let (left, came) = update_members(&mut self.members, &changes.members);
        let mut unused = Vec::new();
        for (uid, new) in &changes.subjects {
            if self.subjects.get(uid).map(Subject::names) == new.as_ref().map(Subject::names) {
                continue;
            }
            if let Some(old) = self.subjects.remove(uid) {
                let key = old.key();
                batch.delete_elements(HAIRPIN, &[key.repeat(2)]);
                for (map, chain) in ISOLATED.into_iter().zip(old.chains) {
                    let Some(chain) = chain else { continue };
                    batch.delete_elements(map, &[&key]);
                    unused.push(chain);
                }
            }
            let Some(new) = new else { continue };
            let key = new.key();
            batch.add_keys(HAIRPIN, &[key.repeat(2)]);
            for (map, chain) in ISOLATED.into_iter().zip(&new.chains) {
                let Some(chain) = chain else { continue };
                self.acquire(chain, batch);
                batch.add_elements(map, &[(key.as_slice(), &Value::Goto(chain.name.clone()))]);
            }
            self.subjects.insert(uid.clone(), new.clone());
        }
        // Only now, so that what old and new chains share stays.
        for chain in unused {
            self.release(&chain, batch);
        }
        // Last, so that the pods which make a policy too broad are never put into its sets.
        for filled in self.sets.values_mut() {
            if !std::mem::take(&mut filled.is_new) {
                filled.update(&left, &came, batch);
            }
        }
    }

    /// How many pods are isolated in each direction.
    pub(super) fn isolated(&self) -> [usize; 2] {
        [0, 1].map(|index| self.subjects.values().filter(|subject| subject.chains[index].is_some()).count())
    }

    /// Whether the next [`Self::describe`] begins with the first set.
    pub(super) fn is_between_checks(&self) -> bool {
        self.checked_sets == 0
    }

    /// Describes in `batch` how many rules the table has, and how many elements the maps and some of the sets have.
    pub(super) fn describe(&mut self, batch: &mut Batch) {
        let mut counts: BTreeMap<String, usize> =
            ISOLATED.map(str::to_owned).into_iter().zip(self.isolated()).collect_map();
        counts.insert(HAIRPIN.to_owned(), self.subjects.len());
        let start = self.checked_sets;
        self.checked_sets = Some(start + CHECKED_SETS_MAX).filter(|next| *next < self.sets.len()).unwrap_or(0);
        for filled in self.sets.values().skip(start).take(CHECKED_SETS_MAX) {
            let mut addresses: Vec<IpAddr> = filled.elements.keys().map(|(address, _)| *address).collect();
            if let Content::Ranges(ranges) = &filled.set.content {
                addresses.extend(ranges.iter().map(|(first, _)| *first));
            }
            for address in addresses {
                *counts.entry(filled.set.name_for(Family::of(address))).or_default() += 1;
            }
        }
        batch.expect(self.rules, counts);
    }

    fn acquire(&mut self, chain: &Chain, batch: &mut Batch) {
        if let Some(users) = self.chains.get_mut(&chain.name) {
            *users += 1;
            return;
        }
        self.chains.insert(chain.name.clone(), 1);
        for called in &chain.calls {
            self.acquire(called, batch);
        }
        for set in &chain.sets {
            let members = &self.members;
            let filled = self.sets.entry(set.name.clone()).or_insert_with(|| FilledSet::new(set, members, batch));
            filled.users += 1;
        }
        batch.add_chain(&chain.name);
        self.rules += chain.rules.len();
        for (family, steps) in &chain.rules {
            match family {
                Some(family) => batch.add_rule_for(*family, &chain.name, steps),
                None => batch.add_rule(&chain.name, steps),
            }
        }
    }

    fn release(&mut self, chain: &Chain, batch: &mut Batch) {
        let Some(users) = self.chains.get_mut(&chain.name) else { return };
        *users -= 1;
        if *users > 0 {
            return;
        }
        self.chains.remove(&chain.name);
        batch.delete_chain(&chain.name);
        self.rules -= chain.rules.len();
        for called in &chain.calls {
            self.release(called, batch);
        }
        for set in &chain.sets {
            let Some(filled) = self.sets.get_mut(&set.name) else { continue };
            filled.users -= 1;
            if filled.users == 0 {
                self.sets.remove(&set.name);
                Family::BOTH.into_iter().for_each(|family| batch.delete_set(&set.name_for(family)));
            }
        }
    }
}

impl FilledSet {
    fn new(set: &Arc<Set>, members: &HashMap<String, Member>, batch: &mut Batch) -> Self {
        for family in Family::BOTH {
            let name = set.name_for(family);
            match &set.content {
                Content::Pods(_) => batch.add_set_for(family, &name, &[Part::Address], &Values::None),
                Content::Port(..) => batch.add_set_for(family, &name, &[Part::Address, Part::Port], &Values::None),
                Content::Ranges(ranges) => {
                    batch.add_set_for(family, &name, &[Part::Address], &Values::Ranges);
                    let ranges: Vec<_> = ranges.iter().filter(|range| Family::of(range.0) == family).copied().collect();
                    batch.add_ranges(&name, &ranges);
                }
            }
        }
        let mut filled = Self { set: set.clone(), users: 0, is_new: true, elements: BTreeMap::new() };
        filled.update(&[], members.values(), batch);
        filled
    }

    fn update<'a>(&mut self, left: &[Member], came: impl IntoIterator<Item = &'a Member>, batch: &mut Batch) {
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        // Additions first: the count of an element that stays never reaches zero.
        for element in came.into_iter().flat_map(|member| self.set.elements(member)) {
            let count = self.elements.entry(element).or_default();
            *count += 1;
            if *count == 1 {
                added.push(element);
            }
        }
        for element in left.iter().flat_map(|member| self.set.elements(member)) {
            let Some(count) = self.elements.get_mut(&element) else { continue };
            *count -= 1;
            if *count == 0 {
                self.elements.remove(&element);
                removed.push(element);
            }
        }
        if added.is_empty() && removed.is_empty() {
            return;
        }
        for family in Family::BOTH {
            let name = self.set.name_for(family);
            batch.add_keys(&name, &keys(&added, family));
            batch.delete_elements(&name, &keys(&removed, family));
        }
    }
}

/// The keys of the elements of one family. A port fills the first half of a register.
fn keys(elements: &[Element], family: Family) -> Vec<Vec<u8>> {
    let key = |(address, port): &Element| {
        let mut key = octets(*address);
        key.extend(port.iter().copied().flat_map(port_octets));
        key
    };
    elements.iter().filter(|(address, _)| Family::of(*address) == family).map(key).collect()
}
