//! An agent's directory that a released program wrote (testing/fixtures) keeps its images and its local volumes.

use std::fs;

use chaos_tests::{Cluster, cluster::TIMEOUT, offline::close_network};
use nix::sys::signal::Signal;
use testing::{eventually_blocking, fixtures::Release};

use crate::program;

#[test]
fn a_released_agent_directory_keeps_its_image_and_local_volumes() {
    close_network();
    for release in Release::WITH_AGENT {
        assert_runs_the_pod(*release);
    }
}

fn assert_runs_the_pod(release: Release) {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    cluster.signal("w1", "agent", Signal::SIGTERM);
    eventually_blocking(TIMEOUT, || (!cluster.runs("w1", "agent")).then_some(()).ok_or("the agent still runs"));

    // The node keeps its identity, because the released certificates belong to another cluster.
    let fixture = cluster.dir().join("fixture");
    fs::create_dir(&fixture).expect("a directory");
    release.unpack_agent(&fixture);
    let agent = cluster.host_dir("w1", "agent");
    for name in ["state", "log"] {
        fs::rename(agent.join(name), fixture.join(name)).expect("the new directory is moved away");
        fs::rename(fixture.join("agent").join(name), agent.join(name)).expect("the released one takes its place");
    }
    cluster.kontiki("up", &[]);

    // The pod's pull policy is Never, and there is no archive of its image.
    let kubectl = cluster.kubectl("kubectl");
    let read = |name: &str| fs::read_to_string(fixture.join(name)).expect("a file of the fixture");
    kubectl.with_input("create -f -", &read("objects.yaml"));
    kubectl.ok("wait pod/keeper --for=condition=Ready --timeout=60s");
    assert_eq!(kubectl.ok("get pod keeper -o jsonpath={.status.containerStatuses[0].imageID}"), read("image-id"));
    assert_eq!(kubectl.ok("exec keeper -- /demo cat /layers/lower /layers/upper"), "lower\nupper\n");
    let whiteout = kubectl.fails("exec keeper -- /demo cat /layers/deleted");
    assert!(whiteout.contains("No such file"), "{whiteout}");
    for path in ["/ext4/data", "/directory/data", "/dev/block"] {
        let data = kubectl.ok(&format!("exec keeper -- /demo cat {path}"));
        assert_eq!(data.trim_end_matches('\0'), format!("written-to-{path}"), "{release:?}");
    }
}
