//! PodDisruptionBudgets, as preemption sees them.

use client::Key;

use super::Placed;
use super::table::Table;
use crate::facts::Budget;
use crate::selectors::anchors;

#[derive(Clone, Debug, Default)]
pub(crate) struct Budgets(Table<Key, Budget>);

impl Budgets {
    pub(crate) fn set(&mut self, key: &Key, budget: Option<Budget>) {
        match budget {
            Some(budget) => self.0.insert(key.clone(), self.0.rarest(&budget.selector), budget),
            None => self.0.remove(key),
        }
    }

    /// The budgets that removing the pod would take from, with what each has left.
    pub(crate) fn covering(&self, name: &str, pod: &Placed) -> Vec<(&Key, i64)> {
        if self.0.len() == 0 {
            return Vec::new();
        }
        let covering = self.0.find(&anchors(pod)).filter(|(_, budget)| covers(budget, name, pod));
        covering.map(|(key, budget)| (key, budget.allowed)).collect()
    }

    /// Accounts for a victim until the budget's next status does. Otherwise the preemptions of a burst of pods would
    /// all spend the same allowance.
    pub(crate) fn spend(&mut self, name: &str, pod: &Placed) {
        self.0.update(&anchors(pod), |_, budget| {
            if covers(budget, name, pod) {
                budget.allowed -= 1;
                budget.disrupted.insert(name.into());
            }
        });
    }
}

fn covers(budget: &Budget, name: &str, pod: &Placed) -> bool {
    budget.selector.may_match(pod) && !budget.disrupted.contains(name)
}
