//! Each namespace's share of a table and of the work on it, so that none can make it too large to publish or slow to build.

use std::collections::BTreeMap;

use super::Configuration;

/// The share of one namespace while there is room for all.
const SHARE_BYTES_MAX: usize = 16 << 20;
/// A table that does not fit with shares this small is not too large because of its routes.
const SHARE_BYTES_MIN: usize = 4 << 10;
/// Charges are estimates. Up to this sum, a table fits whatever their error.
const CERTAIN_BYTES: usize = 1 << 20;
/// The charge for a regular expression, which takes far more of a proxy's memory than of the table.
pub(super) const REGEX_BYTES: usize = 8 << 10;

/// The work that one namespace may cause in one translation, also for what is then refused. A step takes a few nanoseconds.
pub(super) const STEPS_MAX: usize = 256_000_000;
/// To build a rule, beside the texts that a user chose.
pub(super) const RULE_STEPS: usize = 2000;
/// To parse or copy a byte.
pub(super) const BYTE_STEPS: usize = 4;
/// To look at an item of a list.
pub(super) const ITEM_STEPS: usize = 32;

/// What something takes of both shares.
#[derive(Default)]
pub(super) struct Cost {
    pub(super) bytes: usize,
    pub(super) steps: usize,
}

/// What each namespace has put into a table: rules, endpoints and certificates, in bytes of JSON.
pub(super) struct Budget {
    share: usize,
    spent: BTreeMap<String, usize>,
    steps: BTreeMap<String, usize>,
}

impl Budget {
    /// Whether the bytes fit the namespace's share. After the first that do not, none do.
    pub(super) fn charge(&mut self, namespace: &str, bytes: usize) -> bool {
        let spent = self.spent.entry(namespace.to_owned()).or_default();
        *spent = spent.saturating_add(bytes);
        !self.is_spent(namespace)
    }

    /// As [`Self::charge`], for work.
    pub(super) fn work(&mut self, namespace: &str, steps: usize) -> bool {
        let taken = self.steps.entry(namespace.to_owned()).or_default();
        *taken = taken.saturating_add(steps);
        !self.is_spent(namespace)
    }

    pub(super) fn pay(&mut self, namespace: &str, Cost { bytes, steps }: Cost) -> bool {
        self.work(namespace, steps);
        self.charge(namespace, bytes)
    }

    fn is_overworked(&self, namespace: &str) -> bool {
        self.steps.get(namespace).is_some_and(|steps| *steps > STEPS_MAX)
    }

    pub(super) fn is_spent(&self, namespace: &str) -> bool {
        self.spent.get(namespace).is_some_and(|spent| *spent > self.share) || self.is_overworked(namespace)
    }

    /// Why something of this namespace is not served.
    pub(super) fn refusal(&self, namespace: &str) -> String {
        if self.is_overworked(namespace) {
            return overwork(namespace);
        }
        let share = self.share >> 10;
        format!(
            "namespace {namespace} exceeds its {share} KiB of the proxy's table: remove routes, long annotations or \
             certificates, or give them a Gateway of their own"
        )
    }
}

pub(super) fn overwork(namespace: &str) -> String {
    format!(
        "the routes of namespace {namespace} take too long to translate: remove routes, regular expressions, or \
         references to large Secrets and Services"
    )
}

/// Builds a table, and again with half the largest share for as long as it is too large. Smaller namespaces lose nothing.
pub(super) fn fit<T>(mut build: impl FnMut(&mut Budget) -> T, configuration: impl Fn(&T) -> &Configuration) -> T {
    let mut share = SHARE_BYTES_MAX;
    loop {
        let mut budget = Budget { share, spent: BTreeMap::new(), steps: BTreeMap::new() };
        let built = build(&mut budget);
        let used = || budget.spent.values().map(|spent| share.min(*spent));
        let largest = used().max().unwrap_or_default();
        if used().sum::<usize>() <= CERTAIN_BYTES || largest <= SHARE_BYTES_MIN || configuration(&built).fits() {
            return built;
        }
        share = largest / 2;
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::STANDARD};

    use super::*;
    use crate::route_table::Certificate;

    #[test]
    fn the_largest_namespaces_give_way_until_the_table_fits() {
        let mut state = 1_u64;
        let mut noise = || {
            let words = (0..(768 << 10) / 8).flat_map(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state ^ (state >> 32)).to_le_bytes()
            });
            STANDARD.encode(words.collect::<Vec<u8>>())
        };
        // Of 1 MiB each.
        let offered: Vec<(&str, String)> = [("a", 8), ("b", 8), ("small", 2)]
            .into_iter()
            .flat_map(|(namespace, count)| std::iter::repeat_n(namespace, count))
            .map(|namespace| (namespace, noise()))
            .collect();
        let build = |budget: &mut Budget| {
            let mut configuration = Configuration::default();
            for (index, (namespace, chain)) in offered.iter().enumerate() {
                if budget.charge(namespace, chain.len()) {
                    let certificate = Certificate { chain: chain.clone(), key: String::new() };
                    configuration.credentials.certificates.insert(format!("{namespace}/{index}"), certificate);
                }
            }
            configuration
        };
        let names: Vec<String> = fit(build, |built| built).credentials.certificates.into_keys().collect();
        assert_eq!(names.join(" "), "a/0 a/1 a/2 a/3 b/10 b/11 b/8 b/9 small/16 small/17");
    }
}
