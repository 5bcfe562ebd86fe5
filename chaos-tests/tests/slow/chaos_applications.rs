//! The faults without masters on a whole cluster, and sabotage from outside that their oracles must find.

use chaos_tests::{Cluster, chaos::is_whole, command::run};

use crate::program;

/// Each pair comes twice, and the agents find the stale run directory of an installed machine when they boot.
#[test]
fn applications_survive_repeated_pairs_of_faults() {
    let cluster = Cluster::up(program(), &[]);
    let said = run(cluster
        .chaos(&["run", "--faults", "applications", "--seed", "1", "--for", "24s", "--interval", "100ms"])
        .args(["--keep-run-dir", "--max-app-outage", "30s", "--max-boot", "30s"]));

    eprintln!("{}", said.out);
    assert!(said.success, "{}", said.all());
    assert!(said.out.lines().last().unwrap_or_default().ends_with("14 faults, all took effect"), "{}", said.all());
    is_whole(&cluster);
}

/// Empties the database, runs it twice, deletes a healthy pod, removes the checkpoint of w1 while that is off, and then
/// unplugs the other worker for 2 s.
const SABOTAGE: &str = r#"set -e
namespace=$(kubectl get namespaces -o name | sed -n 's|.*/\(kontiki-chaos-\)|\1|p')
k() { kubectl --namespace "$namespace" "$@"; }
k exec app-database-0 -- /demo write /data/records nothing
k run twin --image=kontiki.io/demo:1 --env="KONTIKI_CHAOS=$namespace/app-database"
k delete pods --selector kontiki-chaos-application=app-client --field-selector spec.nodeName=w2
agent=$KONTIKI_DIR/hosts/w1/agent
while test -d "$agent/run"; do sleep 0.05; done
rm -r "$agent/state/checkpoint"
until test -d "$agent/run"; do sleep 0.05; done
ip -n "$FABRIC" link set p-w2 down; sleep 2; ip -n "$FABRIC" link set p-w2 up
"#;

#[test]
fn each_oracle_of_the_applications_finds_its_sabotage() {
    let cluster = Cluster::up(program(), &["--masters", "1"]);
    let said = run(cluster
        .chaos(&["run", "--faults", "no-quorum-replaced", "--seed", "1", "--for", "22s", "--interval", "20s"])
        .args(["--workload", SABOTAGE])
        .env("FABRIC", format!("kontiki-{}-fabric", cluster.tag())));

    eprintln!("{}", said.out);
    assert_eq!(said.code, Some(1), "{}", said.all());
    for (promise, evidence) in [
        ("applications serve again without any master", "the web server on w1 does not respond"),
        ("outages of the Ingress, Services and DNS are short", "the Ingress failed for"),
        ("a rebooted worker serves soon after its agent starts", "not before the masters returned"),
        ("the database keeps every acknowledged write", "records are lost"),
        ("no healthy container of an application restarts", "app-client on w2 ended"),
        ("a StatefulSet's pod never runs twice", "app-database-0 ran on w1 and on"),
    ] {
        let broken = format!("BROKEN: {promise}: ");
        let is_found = said.out.lines().any(|line| line.starts_with(&broken) && line.contains(evidence));
        assert!(is_found, "{broken}{evidence}\n{}", said.all());
    }
}
