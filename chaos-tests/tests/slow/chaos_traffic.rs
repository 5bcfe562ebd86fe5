//! Requests from outside, through a LoadBalancer and an Ingress, under power cuts, a rollout and changes of routes.

use chaos_tests::{Cluster, chaos::is_whole, command::run};

use crate::program;

#[test]
fn requests_from_outside_survive_power_cuts_a_rollout_and_route_changes() {
    let cluster = Cluster::up(program(), &[]);
    let said =
        run(&mut cluster.chaos(&["run", "--seed", "1", "--for", "16s", "--interval", "1s", "--faults", "traffic"]));

    eprintln!("{}", said.out);
    assert!(said.success, "{}", said.all());
    assert!(said.out.lines().last().unwrap_or_default().ends_with("4 faults, all took effect"), "{}", said.all());
    assert!(said.out.contains("\nLoadBalancer: ") && said.out.contains("; Ingress: "), "{}", said.all());
    is_whole(&cluster);
}
