//! End-to-end tests of the binary: real processes, real kubectl, and hosts in network namespaces.
//!
//! They need root. Each test has its own cluster in a temporary directory, and removes it completely.

mod access_webhooks;
mod admission_policy;
mod agent_formats;
mod availability;
mod backups;
mod behind_nat;
mod certificates;
mod cgroups;
mod chaos_applications;
mod chaos_command;
mod chaos_harmless;
mod chaos_verdicts;
mod cloud_provider;
mod crash_loop;
mod credentials;
mod csi;
mod devices;
mod differential;
mod disk_errors;
mod disk_full;
mod dns_answers;
mod dns_process;
mod dns_records;
mod doctor;
mod drain;
mod egress;
mod encrypted_backups;
mod encryption;
mod envtest;
mod expensive_bodies;
mod extensions;
mod external_addresses;
mod failover;
mod flaws;
mod formats;
mod gateway_kinds;
mod hardened;
mod helm;
mod helm_cluster;
mod histories;
mod history;
#[path = "real_machines/hosts.rs"]
mod hosts;
mod image_prune;
mod kept_client;
mod kube_apiserver;
mod kube_controller;
mod kube_rs;
mod kubectl_versions;
mod lasting_clusters;
mod load_balancer;
mod local_volumes;
mod lost_nodes;
mod machine;
mod machines;
mod manifests;
mod master_command;
mod memory_budget;
mod monitoring;
mod names;
#[path = "behind_nat/site.rs"]
mod nat_site;
mod network_policies;
mod node_debugging;
mod outside;
mod packages;
mod packaging;
mod packet_paths;
mod paths;
mod pebble;
mod pod_network;
mod problems;
mod proxies;
mod public_addresses;
mod python_client;
mod real_machines;
mod recovery;
mod rehearsal;
mod released_interface;
mod remote_access;
mod restore_namespace;
mod restored_copies;
mod rotation;
mod s3;
mod scheduler;
mod services;
mod shared_cluster;
mod shared_images;
mod shared_storage;
mod simulated_nodes;
mod smoke;
mod stateful_set;
mod stored_master;
mod streaming;
mod tie_breaker;
mod traffic;
mod up_and_down;
mod upgrade_command;
mod volume_restores;
#[path = "../volumes/steps.rs"]
mod volume_steps;
mod without_masters;
mod workloads;

use std::path::Path;

/// The program under test, of this very build.
pub(crate) fn program() -> &'static Path {
    let root = nix::unistd::geteuid().is_root();
    assert!(root, "these tests make network namespaces: run them as root (`sudo make test`)");
    Path::new(env!("CARGO_BIN_EXE_kontiki-under-test"))
}
