//! Whether the rules that a user holds cover those that they want to grant.
//!
//! Every combination of a rule's verbs, groups, resources and names must be held, by any one of the user's rules. A few
//! kilobytes describe billions of combinations, so none is stored, and the comparisons are counted.

use super::{PolicyRule, names};

/// About a tenth of a second. The largest roles of real software need a hundredth of it.
const COMPARISONS_MAX: usize = 10_000_000;

/// Why rules may not be granted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// The first combination that is not held.
    Rule(Box<PolicyRule>),
    /// The rules have too many combinations to check.
    TooWide,
}

pub(super) fn check(held: &[&PolicyRule], rules: &[PolicyRule]) -> Result<(), Missing> {
    let mut budget = Budget(COMPARISONS_MAX);
    rules.iter().try_for_each(|rule| check_rule(held, rule, &mut budget))
}

fn check_rule(held: &[&PolicyRule], rule: &PolicyRule, budget: &mut Budget) -> Result<(), Missing> {
    for verb in &rule.verbs {
        let missing = |rest| Err(Missing::Rule(Box::new(PolicyRule { verbs: vec![verb.clone()], ..rest })));
        let held = budget.narrow(held, verb, |own| &own.verbs, |own| own == "*" || own == verb)?;
        for url in &rule.non_resource_urls {
            let covers = |own: &str| own == url || own.strip_suffix('*').is_some_and(|prefix| url.starts_with(prefix));
            if budget.narrow(&held, url, |own| &own.non_resource_urls, covers)?.is_empty() {
                return missing(PolicyRule { non_resource_urls: vec![url.clone()], ..PolicyRule::default() });
            }
        }
        for group in &rule.api_groups {
            let held = budget.narrow(&held, group, |own| &own.api_groups, |own| own == "*" || own == group)?;
            if let Some(rest) = missing_resource(&held, rule, budget)? {
                return missing(PolicyRule { api_groups: vec![group.clone()], ..rest });
            }
        }
    }
    Ok(())
}

/// The first resource of `rule`, with a name if it has some, that none of `held` covers.
fn missing_resource(
    held: &[&PolicyRule],
    rule: &PolicyRule,
    budget: &mut Budget,
) -> Result<Option<PolicyRule>, Missing> {
    for asked in &rule.resources {
        let piece =
            |resource_names| PolicyRule { resources: vec![asked.clone()], resource_names, ..PolicyRule::default() };
        let (resource, subresource) = asked.split_once('/').unwrap_or((asked, ""));
        let covers = |own: &str| own == asked || names(own, resource, subresource);
        let held = budget.narrow(held, asked, |own| &own.resources, covers)?;
        if held.iter().any(|own| own.resource_names.is_empty()) {
            continue;
        }
        if rule.resource_names.is_empty() {
            return Ok(Some(piece(Vec::new())));
        }
        // A star is a name like any other here.
        for name in &rule.resource_names {
            if budget.narrow(&held, name, |own| &own.resource_names, |own| own == name)?.is_empty() {
                return Ok(Some(piece(vec![name.clone()])));
            }
        }
    }
    Ok(None)
}

/// The comparisons that are left.
struct Budget(usize);

impl Budget {
    /// The rules in whose `list` an item `covers` what is `asked`. Long texts count as several comparisons.
    fn narrow<'a>(
        &mut self,
        held: &[&'a PolicyRule],
        asked: &str,
        list: impl Fn(&PolicyRule) -> &Vec<String>,
        covers: impl Fn(&str) -> bool,
    ) -> Result<Vec<&'a PolicyRule>, Missing> {
        let cost = |text: &str| 1 + text.len() / 64;
        let items = held.iter().map(|own| 1 + list(own).iter().map(|item| cost(item)).sum::<usize>()).sum::<usize>();
        self.0 = self.0.checked_sub(items + 4 * cost(asked)).ok_or(Missing::TooWide)?;
        Ok(held.iter().copied().filter(|own| list(own).iter().any(|item| covers(item))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wide(count: usize) -> PolicyRule {
        let items: Vec<String> = (0..count).map(|number| format!("x{number}")).collect();
        PolicyRule { verbs: items.clone(), api_groups: items.clone(), resources: items, ..PolicyRule::default() }
    }

    #[test]
    fn a_wide_rule_is_refused_at_its_first_gap_or_for_its_size() {
        assert_eq!(check(&[], &[wide(500)]), Err(Missing::Rule(Box::new(wide(1)))));
        assert_eq!(check(&[&wide(500)], &[wide(500)]), Err(Missing::TooWide));
        assert_eq!(check(&[&wide(30)], &[wide(30)]), Ok(()));
    }
}
