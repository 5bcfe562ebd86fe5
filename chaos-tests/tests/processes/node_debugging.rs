//! `kontiki node` works without a master, and `kontiki support-bundle` collects what responds, without a secret.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Stdio},
};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{Said, run, succeed},
    offline,
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::program;

/// Every planted value has this word.
const PLANTED: &str = "planted";
const OBJECTS: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {PASSWORD: planted-secret}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {COLOUR: planted-colour}
---
apiVersion: v1
kind: Pod
metadata: {name: talker, annotations: {note: planted-annotation}}
spec:
  containers:
  - name: shell
    image: busybox:1
    command: [sh, -c, 'trap "echo leaving; exit 7" TERM; echo $PASSWORD; sleep 600 & wait', planted-argument]
    env: [{name: PLAIN, value: planted-variable}]
    envFrom: [{secretRef: {name: login}}, {configMapRef: {name: settings}}]
    readinessProbe: {exec: {command: [sh, -c, 'echo planted-probe; exit 1']}}
---
apiVersion: v1
kind: Pod
metadata: {name: task}
spec:
  restartPolicy: Never
  containers:
  - {name: missing, image: 'busybox:1', command: [planted-command]}
  - {name: failing, image: 'busybox:1', command: [sh, -c, 'echo planted-exit; exit 1'], terminationMessagePolicy: FallbackToLogsOnError}
  - {name: private, image: '127.0.0.1:1/app:1'}
"#;

fn node_command(cluster: &Cluster, words: &[&str]) -> Command {
    let mut command = Command::new(program());
    command.args(["node", "--dir"]).arg(cluster.dir()).args(words);
    command
}

fn node(cluster: &Cluster, words: &str) -> Said {
    run(&mut node_command(cluster, &Vec::from_iter(words.split(' '))))
}

#[track_caller]
fn await_output(cluster: &Cluster, words: &str, wanted: &str) -> String {
    eventually_blocking(TIMEOUT, || {
        let said = node(cluster, words);
        if said.success && said.out.contains(wanted) { Ok(said.out) } else { Err(said.all()) }
    })
}

/// Plants secrets in objects, files and logs. Returns their common word, and the cluster's real keys and tokens.
fn plant(cluster: &Cluster) -> Vec<String> {
    let registries = "configs: {'127.0.0.1:1': {auth: {username: planted-user, password: planted-password}}}";
    fs::write(cluster.dir().join("registries.yaml"), registries).expect("the file is written");
    cluster.kubectl("kubectl").with_input("create -f -", OBJECTS);
    for state in ["Running", "StartError", "Pull"] {
        await_output(cluster, "pods -n default", state);
    }

    let server = cluster.host_dir("m1", "server");
    let token = fs::read_to_string(server.join("tokens/node")).expect("the first token").trim().to_owned();
    let error = format!("https://hooks.example/planted-path?planted-query refuses {token}");
    let fields = json!({ "message": "a test has written this", "error": error, "body": "planted-body" });
    let line = json!({ "timestamp": "2027-01-01T00:00:00Z", "level": "WARN", "target": "kontiki", "fields": fields });
    for log in ["hosts/m1/server.log", "hosts/w1/agent.log"] {
        let mut log = fs::File::options().append(true).open(cluster.dir().join(log)).expect("the log opens");
        log.write_all(format!("{line}\njoin with {token}\n").as_bytes()).expect("the log is written");
    }

    let join_secret = token.rsplit('.').next().expect("a token has parts").to_owned();
    let pod_token =
        await_output(cluster, "exec talker -- cat /var/run/secrets/kubernetes.io/serviceaccount/token", "ey");
    let mut secrets = vec![PLANTED.to_owned(), join_secret, pod_token];
    for dir in [server, cluster.host_dir("w1", "agent")] {
        let keys = succeed(Command::new("grep").args(["-rh", "-A1", "BEGIN.*PRIVATE KEY"]).arg(dir.join("pki")));
        secrets.extend(keys.lines().filter(|line| line.len() > 20).map(str::to_owned));
    }
    secrets
}

/// Makes a bundle, unpacks it, and searches it for the secrets. Returns a reader of its files.
fn bundle(flag: &str, target: &Path, secrets: &[String]) -> impl Fn(&str) -> String + use<> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("bundle.tar.gz");
    let mut command = Command::new(program());
    command.arg("support-bundle").arg(&file).arg(flag).arg(target);
    succeed(&mut command);
    assert_eq!(fs::metadata(&file).expect("the bundle").permissions().mode() & 0o777, 0o600);

    let again = run(&mut command);
    assert!(!again.success && again.err.contains("name a new file"), "{}", again.all());

    succeed(Command::new("tar").arg("-xf").arg(&file).arg("-C").arg(dir.path()));
    for secret in secrets {
        let found = run(Command::new("grep").args(["-rF", "-e", secret]).arg(dir.path().join("kontiki-support")));
        assert_eq!(found.code, Some(1), "{}", found.all());
    }
    move |name| fs::read_to_string(dir.path().join("kontiki-support").join(name)).expect(name)
}

fn exec_passes_streams_and_exit_code(cluster: &Cluster) {
    let mut input = tempfile::NamedTempFile::new().expect("a temporary file");
    input.write_all(b"one two").expect("the input is written");
    let mut exec = node_command(cluster, &["exec", "-i", "tal", "--", "sh", "-c", "cat; echo 'a&b' >&2; exit 3"]);
    let said = run(exec.stdin(input.reopen().expect("the input opens")));
    assert!(said.code == Some(3) && said.out == "one two" && said.err.starts_with("a&b\n"), "{said:?}");

    // This is more than all buffers on the way hold, so the input and the output have to flow at once.
    let large = "x".repeat(16 << 20);
    fs::write(input.path(), &large).expect("the input is written");
    let mut exec = node_command(cluster, &["exec", "-i", "talker", "--", "cat"]);
    let said = run(exec.stdin(input.reopen().expect("the input opens")));
    assert!(said.success && said.out == large, "{} bytes came back: {}", said.out.len(), said.err);

    // The terminal's size arrives after the program has started.
    let inner = r#"until [ "$(stty size)" = "43 132" ]; do sleep 0.1; done; echo resized"#;
    let exec = format!("'{}' node --dir '{}' exec -it talker", program().display(), cluster.dir().display());
    let line = format!("stty rows 43 cols 132; {exec} -- sh -c '{inner}'");
    let shown = succeed(Command::new("timeout").args(["60", "script", "-qec", &line, "/dev/null"]));
    assert!(shown.contains("resized"), "{shown}");
    assert!(node(cluster, "exec -it talker -- sh").err.contains("leave out -t"));
}

fn a_followed_log_ends_when_its_container_is_stopped(cluster: &Cluster) {
    let mut follow = node_command(cluster, &["logs", "-f", "talker"]);
    let mut follower = follow.stdout(Stdio::piped()).spawn().expect("the command starts");
    let mut output = BufReader::new(follower.stdout.take().expect("a pipe"));
    let mut log = String::new();
    output.read_line(&mut log).expect("the first line");

    let stopped = node(cluster, "stop talker");
    assert_eq!(stopped.all(), "default/talker/shell has exited with code 7\n");
    output.read_to_string(&mut log).expect("the rest of the log");
    assert!(follower.wait().expect("the command ends").success());
    assert_eq!(log, "planted-secret\nleaving\n");

    await_output(cluster, "exec talker -- echo restarted", "restarted");
    let previous = await_output(cluster, "logs talker --previous --tail 1", "leaving");
    assert_eq!(previous, "leaving\n");
}

#[test]
fn a_node_is_debugged_without_a_master_and_a_bundle_holds_no_secret() {
    offline::close_network();
    let flags = ["--server-arg=--helm-job-image=planted-flag:1", "--agent-arg=--node-label=note=planted-label"];
    let cluster = Cluster::up(program(), &[&["--masters", "1", "--workers", "1"][..], &flags].concat());
    offline::add_image(&cluster, "busybox");
    let secrets = plant(&cluster);
    let laptop = cluster.dir().join("laptop.yaml");
    fs::write(&laptop, cluster.kontiki("kubeconfig", &["--plain"])).unwrap();
    let socket = fs::metadata(cluster.host_dir("w1", "agent").join("state/agent.sock")).unwrap();
    assert_eq!(socket.permissions().mode() & 0o777, 0o600);
    assert!(node(&cluster, "stop ta").err.contains("default/talker, default/task"));

    let read = bundle("--kubeconfig", &laptop, &secrets);
    assert_eq!(read("missing.txt"), "");
    assert!(["m1/server.log", "w1/agent.log"].iter().all(|log| read(log).contains("https://hooks.example/[hidden]")));
    assert!(read("pods.txt").contains("talker") && read("doctor.txt").contains("quorum"));
    let settings: Value = serde_json::from_str(&read("m1/server.json")).unwrap();
    assert_eq!([&settings["name"][0], &settings["helm-job-image"][0]], ["m1", "[hidden]"]);

    cluster.signal("w1", "agent", Signal::SIGTERM);
    eventually_blocking(TIMEOUT, || if cluster.runs("w1", "agent") { Err("the agent runs") } else { Ok(()) });
    let refusal = node(&cluster, "pods").err;
    assert!(["does not run", "`kontiki up`", "hosts/w1/agent.log"].iter().all(|it| refusal.contains(it)), "{refusal}");
    assert!(bundle("--kubeconfig", &laptop, &secrets)("missing.txt").contains("node w1: "));

    cluster.power_off("m1");
    cluster.reboot("w1");
    await_output(&cluster, "exec talker -- echo started", "started");
    await_output(&cluster, "pods -n default", "Running");
    await_output(&cluster, "logs talker", "planted-secret");
    exec_passes_streams_and_exit_code(&cluster);
    a_followed_log_ends_when_its_container_is_stopped(&cluster);

    let read = bundle("--dir", &cluster.dir(), &secrets);
    assert!(read("missing.txt").contains("the cluster: "));
    assert!(read("m1/server.log").contains("serving") && read("w1/agent.log").contains("at root's request"));
    assert!(read("w1/pods.txt").contains("talker") && read("w1/agent.json").contains("cgroup-root"));
}
