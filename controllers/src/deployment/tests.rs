//! Rollouts by the Deployment and ReplicaSet controllers: scripts with golden output.
//!
//! A line with `>` is a command, and the lines below it are its output. `UPDATE_EXPECT=1 cargo test -p controllers`
//! regenerates the files. A model of the API server and the kubelet applies plans immediately. Pods start and stop, and
//! time passes, only when the script says so.

mod world;

use expect_test::expect_file;
use world::World;

fn play(name: &str) {
    let path = format!("{}/src/deployment/tests/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    let script = std::fs::read_to_string(&path).unwrap();
    let mut world = World::new();
    let mut actual = String::new();
    for line in script.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            actual.push_str(&format!("> {command}\n{}\n", world.run(command)));
        } else if line.starts_with('#') {
            actual.push_str(line);
            actual.push('\n');
        }
    }
    expect_file![path].assert_eq(&actual);
}

#[test]
fn a_rolling_update_keeps_pods_available() {
    play("rolling_update");
}

#[test]
fn a_recreate_ends_the_old_before_the_new() {
    play("recreate");
}

#[test]
fn a_rollout_that_does_not_get_ready_is_reported_and_undone() {
    play("stuck");
}
