//! Tests of the built program that take minutes. `make test-slow` runs them; they need root.

mod acme;
mod alert_receiver;
mod alerts;
mod behind_nat;
mod chaos_applications;
mod chaos_clock;
mod chaos_cuts;
mod chaos_installed;
mod chaos_limits;
mod chaos_scenarios;
mod chaos_together;
mod chaos_traffic;
mod chaos_zones;
mod coredns;
mod csi_failover;
mod differential;
mod fairness;
mod flawed_applications;
mod guides;
mod gvisor;
mod harmless;
mod helm;
mod histories;
#[path = "../processes/real_machines/hosts.rs"]
mod hosts;
mod install;
mod kube_proxy;
mod latency;
mod leader_losses;
mod lost_site;
mod machines;
mod move_from_k3s;
#[path = "../processes/behind_nat/site.rs"]
mod nat_site;
mod overload;
mod pages;
mod real_software;
mod released;
mod restore_namespace;
mod roles;
mod rolling_upgrade;
mod rotation;
mod self_repair;
mod sick_machines;
mod slow_links;
mod stack;
mod tie_breaker;
mod unattended;
mod upgrade;
mod upgrade_command;
mod volume_pauses;
mod volume_restores;
#[path = "../volumes/steps.rs"]
mod volume_steps;
mod volumes;

/// Modules of the target `processes` that hold no tests.
#[allow(dead_code, reason = "the tests in `processes` use the rest")]
#[path = "../processes"]
mod shared {
    pub(crate) mod cgroups;
    pub(crate) mod dns_answers;
    pub(crate) mod flaws;
    pub(crate) mod gateway_kinds;
    pub(crate) mod helm_cluster;
    pub(crate) mod outside;
    pub(crate) mod packages;
    pub(crate) mod paths;
    pub(crate) mod pebble;
    pub(crate) mod s3;
    pub(crate) mod stored_master;
    pub(crate) mod traffic;
}

use std::path::Path;

use self::shared::{
    cgroups, dns_answers, flaws, gateway_kinds, helm_cluster, outside, packages, paths, pebble, s3, stored_master,
    traffic,
};

/// The program under test, of this very build.
pub(crate) fn program() -> &'static Path {
    let root = nix::unistd::geteuid().is_root();
    assert!(root, "these tests make network namespaces: run them as root (`sudo make test-slow`)");
    Path::new(env!("CARGO_BIN_EXE_kontiki-under-test"))
}
