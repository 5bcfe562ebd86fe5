//! The enforcer's part of the agent's `/metrics`.

use client::exposition::Exposition;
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
    let Some(Figures { is_failing, load_failures, isolated }) = *FIGURES.lock() else {
        return String::new();
    };
    let mut out = Exposition::default();
    let help = "1 while this node cannot read NetworkPolicies or load their rules.";
    out.add("kontiki_network_policy_failing", help, &[], u8::from(is_failing));
    let help = "Attempts to load the rules that the kernel refused.";
    out.add("kontiki_network_policy_load_failures_total", help, &[], load_failures);
    let help = "Pods of this node that a NetworkPolicy isolates.";
    for (direction, pods) in ["ingress", "egress"].into_iter().zip(isolated) {
        out.add("kontiki_network_policy_isolated_pods", help, &[("direction", direction)], pods);
    }
    out.finish()
}
