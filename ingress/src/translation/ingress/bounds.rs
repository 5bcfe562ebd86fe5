//! Keeps the work on one Ingress within its namespace's budget, and a panic within the Ingress.

use std::collections::BTreeMap;

use super::annotations::{Canary, Options};
use super::{Builder, Ingress, guards, host};
use crate::route_table::Host;
use crate::translation::budget::{self, BYTE_STEPS, RULE_STEPS, STEPS_MAX};
use crate::translation::{Metadata, OBJECT_BYTES_MAX, checks, contained};

const CANARY_PATTERN: &str = "nginx.ingress.kubernetes.io/canary-by-header-pattern";

/// Each Ingress with its options, the oldest first and canaries last.
pub(super) fn with_options(ingresses: &[Ingress]) -> Vec<(&Ingress, Options)> {
    let mut by_age: Vec<&Ingress> = ingresses.iter().collect();
    by_age.sort_by_key(|ingress| ingress.metadata.seniority());
    let (mut all, mut steps) = (Vec::new(), BTreeMap::<&str, usize>::new());
    for ingress in by_age {
        let Metadata { namespace, annotations, .. } = &ingress.metadata;
        let is_too_much = annotations.get(CANARY_PATTERN).is_some_and(|pattern| {
            let taken = steps.entry(namespace).or_default();
            *taken += checks::regex_steps(pattern);
            *taken > STEPS_MAX
        });
        let options = if is_too_much { Err(budget::overwork(namespace)) } else { contained(|| options_of(ingress)) };
        let canary = || Options::is_canary(annotations).then(Canary::default);
        all.push((
            ingress,
            options.unwrap_or_else(|why| Options { refusals: vec![why], canary: canary(), ..Options::default() }),
        ));
    }
    all.sort_by_key(|(_, options)| options.canary.is_some());
    all
}

fn options_of(ingress: &Ingress) -> Options {
    let mut options = Options::read(&ingress.metadata.annotations);
    if options.passthrough {
        options.refusals.extend(guards::passthrough_refusal(ingress));
    }
    let rules: usize = ingress.spec.rules.iter().map(|rule| rule.paths().len() + 1).sum();
    if options.bytes.saturating_mul(rules) <= OBJECT_BYTES_MAX {
        return options;
    }
    let refusal = "its annotations, repeated for each path, exceed 4 MiB: split the Ingress".to_owned();
    Options { refusals: vec![refusal], canary: options.canary, shares: options.shares, ..Options::default() }
}

impl<'a> Builder<'a, '_> {
    /// After a panic, the namespace's routes at the Ingress's hosts refuse requests: one with a guard may be missing.
    pub(super) fn add_or_set_aside(&mut self, ingress: &'a Ingress, options: &Options) {
        let Err(why) = contained(|| self.add(ingress, options)) else { return };
        let about = &ingress.metadata;
        self.budget.pay(&about.namespace, self.resolver.take_cost());
        self.warnings.push(super::Warning {
            about,
            reason: "RouteRefused",
            message: format!("Requests get 503: {why}"),
        });
        for host in ingress.spec.rules.iter().map(|rule| host(&rule.host)) {
            if self.may_serve(about, &host) {
                self.incomplete.entry((host, &about.namespace)).or_insert(about);
            }
        }
    }

    /// Pays for building a rule, which may compile this pattern, before it is known whether the rule is used.
    pub(super) fn affords_rule(
        &mut self,
        about: &'a Metadata,
        options: &Options,
        host: &Host,
        pattern: Option<&str>,
    ) -> bool {
        let steps = RULE_STEPS + options.bytes * BYTE_STEPS + pattern.map_or(0, checks::regex_steps);
        let fits = self.budget.work(&about.namespace, steps);
        if !fits {
            self.leave_out(about, host);
        }
        fits
    }
}
