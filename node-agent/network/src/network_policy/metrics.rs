//! The enforcer's part of the agent's `/metrics`.

use parking_lot::Mutex;

/// `None` while no enforcer runs.
static FIGURES: Mutex<Option<Figures>> = Mutex::new(None);

/// What the enforcer reports.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Figures {
    pub(super) is_failing: bool,
    pub(super) load_failures: u64,
    /// For each direction.
    pub(super) isolated: [usize; 2],
}

pub(super) fn publish(figures: Figures) {
    *FIGURES.lock() = Some(figures);
}

/// In Prometheus' text format.
pub fn metrics_text() -> String {
    let Some(Figures { is_failing, load_failures, isolated: [ingress, egress] }) = *FIGURES.lock() else {
        return String::new();
    };
    format!(
        "# HELP kontiki_network_policy_failing 1 while this node cannot read NetworkPolicies or load their rules.\n\
         # TYPE kontiki_network_policy_failing gauge\nkontiki_network_policy_failing {}\n\
         # HELP kontiki_network_policy_load_failures_total Attempts to load the rules that the kernel refused.\n\
         # TYPE kontiki_network_policy_load_failures_total counter\n\
         kontiki_network_policy_load_failures_total {load_failures}\n\
         # HELP kontiki_network_policy_isolated_pods Pods of this node that a NetworkPolicy isolates.\n\
         # TYPE kontiki_network_policy_isolated_pods gauge\n\
         kontiki_network_policy_isolated_pods{{direction=\"ingress\"}} {ingress}\n\
         kontiki_network_policy_isolated_pods{{direction=\"egress\"}} {egress}\n",
        u8::from(is_failing)
    )
}
