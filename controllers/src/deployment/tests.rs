//! Rollouts by the Deployment and ReplicaSet controllers: scripts with golden output.
//!
//! A line with `>` is a command, and the lines below it are its output. `UPDATE_EXPECT=1 cargo test -p controllers`
//! regenerates the files. A model of the API server and the kubelet applies plans immediately. Pods start and stop, and
//! time passes, only when the script says so.

mod plans;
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

/// Runs commands, and then lets the controllers and the kubelet work until a rollout would be done. Returns all output.
fn roll_out(world: &mut World, commands: &[&str]) -> String {
    let rounds = ["settle", "kubelet"].repeat(8);
    commands.iter().chain(&rounds).map(|command| world.run(command)).collect()
}

#[test]
fn a_rollout_ends_although_a_webhook_changes_every_template() {
    for strategy in ["RollingUpdate", "Recreate"] {
        let mut world = World::new();
        let webhook = r#"webhook {"spec":{"template":{"spec":{"priorityClassName":"low"}}}}"#;
        let deployment = format!("deployment web replicas=2 deadline=60 history=0 strategy={strategy} image=a");
        for commands in [[webhook, &deployment], [webhook, "deployment web image=b"]] {
            let output = roll_out(&mut world, &commands);
            assert_eq!(output.matches("create replicasets").count(), 3, "{output}");
            assert!(output.contains("Warning ReplicaSetMutated"), "{output}");

            let state = world.run("show");
            assert!(state.contains("2 pods, 2 new, 2 ready") && state.contains("NewReplicaSetAvailable"), "{state}");
            assert_eq!(state.matches("asks for").count(), 3, "{state}");
        }
    }
}

#[test]
fn few_replica_sets_are_made_if_a_webhook_changes_their_labels_or_replicas() {
    for (mutation, created, reason) in [
        (r#"{"metadata":{"labels":{"app":"other"}}}"#, 3, "Progressing False ReplicaSetCreateError"),
        (r#"{"spec":{"replicas":1}}"#, 1, "Available False"),
    ] {
        let commands = [&format!("webhook {mutation}"), "deployment web replicas=2 deadline=60 image=a"];
        let mut world = World::new();
        let output = roll_out(&mut world, &commands);
        assert_eq!(output.matches("create replicasets").count(), created, "{output}");
        assert!(world.run("show").contains(reason), "{output}");
    }
}

#[test]
fn the_deadline_does_not_count_from_the_previous_rollout() {
    let mut world = World::new();
    roll_out(&mut world, &["deployment db replicas=1 deadline=60 strategy=Recreate image=a"]);

    let output = roll_out(&mut world, &["wait 600", "deployment db image=b", "step", "show"]);
    assert!(!output.contains("ProgressDeadlineExceeded"), "{output}");
}
