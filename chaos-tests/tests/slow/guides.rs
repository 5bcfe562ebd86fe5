//! Follows each tutorial and how-to page with its script in `../guides`, whose README has the rules.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use chaos_tests::offline::close_network;

use crate::{hosts::Host, program, s3};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/guides");

/// Boots the machines of the script's line `# Machines:`.
fn boot_machines(script: &'static str) -> Vec<Host> {
    let names = script.lines().find_map(|line| line.strip_prefix("# Machines:")).unwrap_or_default();
    let mut others = 21..;
    let boot = |name: &'static str| {
        let number = match name.as_bytes() {
            [b'm', digit @ b'1'..=b'9'] => digit - b'0',
            [b'w', digit @ b'1'..=b'9'] => digit - b'0' + 10,
            _ => others.next().expect("a free address"),
        };
        Host::boot(name, 0, number)
    };
    names.split_whitespace().map(boot).collect()
}

/// Writes a program with the machine's name, which runs its argument there as a script.
fn write_login(directory: &Path, machine: &Host) {
    let file = directory.join(machine.name);
    let arguments = machine.shell().join("' '");
    fs::write(&file, format!("#!/bin/sh\nexec env '{arguments}' \"cd /root; $1\"\n")).expect("the file is written");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).expect("the file is ours");
}

fn follow(test: &str) {
    close_network();
    let file = format!("{SCRIPTS}/{}.sh", test.replace('_', "-"));
    let script: &str = fs::read_to_string(&file).expect("the guide has a script").leak();

    let logins = tempfile::tempdir().expect("a directory");
    let machines = boot_machines(script);
    for machine in &machines {
        write_login(logins.path(), machine);
    }

    let bucket = tempfile::tempdir().expect("a directory");
    let _store = script.contains("$S3_ENDPOINT").then(|| s3::S3::start(bucket.path()));

    let work = tempfile::tempdir().expect("a directory");
    let mut bash = Command::new("bash");
    bash.current_dir(&work).env("KONTIKI", program()).env("MACHINES", logins.path()).env("S3_ENDPOINT", s3::ENDPOINT);
    let status = bash.arg("-c").arg(format!(". {SCRIPTS}/common.sh; . {file}")).status().expect("bash starts");
    assert!(status.success(), "{file} has failed");
}

macro_rules! guides {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            follow(stringify!($name));
        }
    )*};
}

guides! {
    access_webhooks
    admission_policies
    aggregated_apis
    audit
    autoscale
    back_up_and_restore
    behind_nat
    cloud_provider
    cni
    credentials
    custom_resources
    dashboard
    devices
    dns
    dual_stack
    dynamic_resource_allocation
    encryption
    envtest
    failover_in_ci
    five_minutes
    full_disk
    gateway_api
    helm_charts
    history
    https
    images
    ingress
    ingress_authentication
    inner_loop
    internal_ingress
    kubeconfig
    load_balancer
    local_clusters
    logs
    lost_nodes
    manifests
    masters
    monitoring
    move_from_k3s
    network_policies
    node_loss
    operate
    packages
    pod_network
    production
    readme
    real_machines
    rebalance
    restore_a_namespace
    runtime_classes
    shared_storage
    simulated_nodes
    static_pods
    storage
    test_failover
    test_sick_machines
    troubleshoot
    upgrade
    users_and_teams
    validation_rules
    webhooks
    why
}
