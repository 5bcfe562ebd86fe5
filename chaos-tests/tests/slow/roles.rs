//! Installed machines change their role, and take the repairs that their error messages advise. They keep their pods and volumes.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    volume_steps::{add_images, install, steps},
};

const SERVER_DIR: &str = "/var/lib/kontiki/server";
const REJOIN: &str = "kontiki install server --join";
const REJOINED: &str = "has rejoined as a new member";

/// The command that joins a machine as a `server` or an `agent`, through the master at this address.
fn join_line(master: &Host, address: &str, service: &str) -> String {
    let role = if service == "server" { "master" } else { "node" };
    let token = master.ok(&format!("kontiki token create --role {role}"));
    format!("kontiki install {service} --join https://{address}:6443 --token {}", token.trim())
}

/// Runs a command that must fail with this advice.
#[track_caller]
fn advises(host: &Host, command: &str, advice: &str) {
    let said = host.run(command);
    assert!(!said.success && said.err.contains(advice), "{command}:\n{}", said.all());
}

/// Two masters that both vote. The second has a pod with a note in its volume, and one in its container.
fn two_masters() -> (Host, Host) {
    let (m1, m2) = (Host::boot("m1", 0, 1), Host::boot("m2", 0, 2));
    install(&[&m1], "", &[]);
    add_images(&m2, &["busybox"]);
    m2.ok(&join_line(&m1, "10.0.0.1", "server"));
    steps(&m1, r#"claim data local; pod db data "$(on m2)"; up db; inside db 'echo kept | tee /v/note /note'"#);
    steps(&m1, "eventually eval 'kontiki store status | grep follower'");
    (m1, m2)
}

#[track_caller]
fn assert_pod_and_volume_are_kept(master: &Host) {
    steps(master, "eventually prints db 'cat /v/note /note' 'kept kept'");
}

fn role_of_m2(master: &Host) -> String {
    master.ok("kubectl get node m2 --no-headers | awk '{ printf $3 }'")
}

fn kill_master(host: &Host) {
    steps(host, &format!("kill -KILL {}; eventually flock --nonblock {SERVER_DIR}/lock true", host.pid("server")));
}

/// Removes `m2` while it is down, as an administrator does with a failed master.
fn remove_m2(m1: &Host, m2: &Host) {
    kill_master(m2);
    m1.ok("kontiki master remove m2");
}

/// The files of the master's directory that hold a private key.
fn private_keys(host: &Host) -> String {
    host.ok(&format!("grep -rl 'PRIVATE KEY' {SERVER_DIR} || true; find {SERVER_DIR} -name master.key"))
}

#[test]
fn a_master_becomes_a_worker_and_a_master_again() {
    close_network();
    let (m1, m2) = two_masters();
    let allocatable = || m1.ok("kubectl get node m2 -o 'jsonpath={.status.allocatable.cpu}'");
    let beside_master = allocatable();
    advises(&m2, "kontiki install agent", "kontiki leave");

    m2.ok("kontiki leave");
    assert_eq!((private_keys(&m2), role_of_m2(&m1)), (String::new(), "<none>".to_owned()));
    advises(&m2, "kontiki install server", "--join");
    advises(&m2, "kontiki install server --init", "--join");
    m2.ok("kontiki leave; kontiki install agent");
    steps(&m1, &format!("eventually eval '! has node/m2 .status.allocatable.cpu {beside_master}'"));
    assert_pod_and_volume_are_kept(&m1);

    m2.ok(&join_line(&m1, "10.0.0.1", "server"));
    assert_eq!(role_of_m2(&m2), "control-plane");
    steps(&m1, &format!("eventually has node/m2 .status.allocatable.cpu {beside_master}"));

    // The first master leaves too, although it leads.
    m1.ok("kontiki leave; kontiki install agent");
    advises(&m2, "kontiki leave", "only master");
    assert!(private_keys(&m2).contains("master.key"));
    assert_pod_and_volume_are_kept(&m2);
}

#[test]
fn a_removed_or_damaged_master_rejoins_or_becomes_a_worker() {
    close_network();
    let (m1, m2) = two_masters();
    let m3 = Host::boot("m3", 0, 3);
    m3.ok(&format!("unset KONTIKI_CGROUP_ROOT; {} --disable-agent", join_line(&m1, "10.0.0.1", "server")));
    steps(&m1, r#"eventually eval 'same "$(kontiki store status | grep -c follower)" 2'"#);

    remove_m2(&m1, &m2);
    advises(&m2, "kontiki install server", REJOIN);

    let line = join_line(&m1, "10.0.0.1", "server");
    assert!(m2.ok(&line).contains(REJOINED));
    assert!(m2.ok(&join_line(&m1, "10.0.0.1", "server")).contains("Master m2 is unchanged"));
    assert_pod_and_volume_are_kept(&m2);

    // The cluster still lists a master that has lost its data, and the addresses of the others with it.
    kill_master(&m2);
    m2.ok(&format!("rm -rf {SERVER_DIR}/data/wal {SERVER_DIR}/peers.json"));
    advises(&m2, "kontiki install server", REJOIN);
    advises(&m2, &line, "its data is unchanged");
    assert!(m2.ok(&join_line(&m1, "10.0.0.1", "server")).contains(REJOINED));
    steps(&m1, r#"eventually eval 'same "$(kontiki store status | grep -c " m2 ")" 1'"#);

    remove_m2(&m1, &m2);
    advises(&m2, "kontiki install server", "kontiki leave");
    m2.ok("kontiki leave; kontiki install agent");
    assert_eq!((private_keys(&m2), role_of_m2(&m1)), (String::new(), "<none>".to_owned()));
    assert_pod_and_volume_are_kept(&m1);
}

#[test]
fn a_survivor_rejoins_after_a_recovery() {
    close_network();
    let (m1, m2) = two_masters();
    [&m2, &m1].into_iter().for_each(kill_master);
    m2.ok("kontiki recover --yes; kontiki install server");
    assert!(m1.ok(&join_line(&m2, "10.0.0.2", "server")).contains(REJOINED));
    assert_pod_and_volume_are_kept(&m1);
}

/// A cluster of one master with these flags, and a restored copy at another address. Neither runs pods.
fn original_and_copy(flags: &str) -> (Host, Host) {
    let (m1, m2) = (Host::boot("m1", 0, 1), Host::boot("m2", 0, 2));
    m1.ok(&without_pods(&format!("kontiki install server --init {flags}")));
    let safe = tempfile::tempdir().expect("a directory");
    let safe = safe.path().display();
    m1.ok(&format!("kontiki snapshot save {safe}/snapshot; cp -a {SERVER_DIR}/{{master.*,pki}} {safe}"));

    m2.ok(&format!("kontiki snapshot restore {safe}/snapshot --keys-from {safe} --name m2"));
    m2.ok(&without_pods("kontiki install server"));
    (m1, m2)
}

fn without_pods(line: &str) -> String {
    format!("unset KONTIKI_CGROUP_ROOT; {line} --disable-agent")
}

/// Nothing tells the survivor, which runs on, that it has a successor at an address that it does not know.
#[test]
fn a_survivor_rejoins_a_restored_cluster_once_that_has_taken_over() {
    close_network();
    let (m1, m2) = original_and_copy("");
    let line = without_pods(&join_line(&m2, "10.0.0.2", "server"));
    advises(&m1, &line, "kontiki backup take-over");
    m1.ok("kubectl create configmap original");

    m2.ok("kontiki backup take-over; kubectl create configmap restored");
    advises(&m1, &line.replace("10.0.0.2", "10.0.0.9"), "check the address");
    advises(&m1, &line.replace("10.0.0.2", "10.0.0.1"), "a new token");
    advises(&m1, &line.replace(" --disable-agent", "x --disable-agent"), "a new token");

    assert!(m1.ok(&line).contains(REJOINED));
    assert!(m1.ok(&line).contains("Master m1 is unchanged"), "its token is used up");
    m1.ok("kubectl get configmap restored");
}

/// The original has the same CA, so it would accept the new node.
#[test]
fn the_node_of_a_restored_master_stays_away_from_a_survivor() {
    close_network();
    let (m1, m2) = (Host::boot("m1", 0, 1), Host::boot("m2", 0, 2));
    m1.ok(&without_pods("kontiki install server --init"));
    let safe = tempfile::tempdir().expect("a directory");
    let safe = safe.path().display();
    m1.ok(&format!("kontiki backup key >{safe}/key; kontiki backup save; cp {SERVER_DIR}/backups/*.tar.age {safe}"));

    add_images(&m2, &["busybox"]);
    m2.ok(&format!(
        "kontiki install server --restore {safe} --recovery-key {safe}/key --take-over --disable-agent=false"
    ));
    steps(&m2, "claim data local; pod db data; up db; inside db 'echo kept | tee /v/note /note'");

    let known = m2.ok("cd /var/lib/kontiki/agent; cat node.json masters.json || true");
    assert!(known.contains("10.0.0.2:6443") && !known.contains("10.0.0.1:6443"), "{known}");
    assert_eq!(m1.ok("kubectl get nodes -o name"), "");

    let line = format!("unset KONTIKI_CGROUP_ROOT; {}", join_line(&m2, "10.0.0.2", "server"));
    assert!(m1.ok(&line).contains(REJOINED));
    assert_pod_and_volume_are_kept(&m1);
}

/// Replaces `m2` with another machine of that name, and then runs the command on the old one.
fn assert_spares_namesake(command: &str) {
    close_network();
    let (m1, m2) = two_masters();
    let m3 = Host::boot("m3", 0, 3);
    m3.ok(&format!("unset KONTIKI_CGROUP_ROOT; {} --disable-agent", join_line(&m1, "10.0.0.1", "server")));
    steps(&m1, r#"eventually eval 'same "$(kontiki store status | grep -c follower)" 2'"#);
    steps(&m2, &format!("eventually grep 10.0.0.1 {SERVER_DIR}/peers.json"));

    remove_m2(&m1, &m2);
    m1.ok("kontiki revoke node m2");
    let new = Host::boot("new", 0, 4);
    new.ok(&format!("{} --name m2", join_line(&m1, "10.0.0.1", "server")));
    let uid = || m1.ok("kubectl get node m2 -o 'jsonpath={.metadata.uid}'");
    let before = uid();

    assert!(m2.ok(command).contains("has left"));

    assert_eq!((uid(), role_of_m2(&m1)), (before, "control-plane".to_owned()));
}

#[test]
fn a_replaced_master_that_leaves_spares_the_node_of_its_namesake() {
    assert_spares_namesake("kontiki leave");
}

#[test]
fn a_replaced_master_that_is_purged_spares_the_node_of_its_namesake() {
    assert_spares_namesake("kontiki uninstall --purge --delete-volumes --delete-keys");
}

#[test]
fn a_tie_breaker_becomes_a_full_master_as_leave_advises() {
    close_network();
    let (m1, m2, m3) = (Host::boot("m1", 0, 1), Host::boot("m2", 0, 2), Host::boot("m3", 0, 3));
    m1.ok(&without_pods("kontiki install server --init"));
    m2.ok(&without_pods(&join_line(&m1, "10.0.0.1", "server")));
    let token = m1.ok("kontiki token create --role tie-breaker");
    let join = format!("kontiki install server --join https://10.0.0.1:6443 --token {}", token.trim());
    m3.ok(&format!("unset KONTIKI_CGROUP_ROOT; {join} --tie-breaker"));
    steps(&m1, "eventually eval '! kontiki store status | grep learner'");

    assert!(m3.ok("kontiki leave").contains("kontiki install server --tie-breaker=false"));
    m3.ok(&format!("{} --tie-breaker=false", join_line(&m1, "10.0.0.1", "server")));

    assert!(private_keys(&m3).contains("master.key"));
    m3.ok("kubectl get node m3");
}

/// The signal arrives while the master stops, which its shutdown delay makes last.
#[test]
fn an_interrupted_rejoin_starts_the_master_again() {
    close_network();
    let (m1, m2) = original_and_copy("--shutdown-delay-duration 15s");
    m2.ok("kontiki backup take-over");
    let line = join_line(&m2, "10.0.0.2", "server");
    let before = m1.pid("server");

    let said = steps(
        &m1,
        &format!(
            "unset KONTIKI_CGROUP_ROOT
             {line} 2>&1 &
             eventually refused 'shutdown failed' kubectl get --raw /readyz
             kill -INT $!
             wait $! || true"
        ),
    );

    assert!(said.contains("interrupted") && said.contains("is started again"), "{said}");
    assert_ne!(m1.pid("server"), before);
    steps(&m1, "eventually kubectl get --raw /readyz");
}

#[test]
fn a_worker_with_expired_or_revoked_certificates_is_told_to_join_again() {
    close_network();
    let (m1, w1) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11));
    install(&[&m1, &w1], "", &["busybox"]);
    steps(&m1, r#"claim data local; pod db data "$(on w1)"; up db; inside db 'echo kept | tee /v/note /note'"#);

    let authority = m1.var_lib().join("kontiki/server/pki/cluster-ca");
    let authority = authority.display();
    w1.ok(&format!(
        "kill -KILL {}; cd /var/lib/kontiki/agent/pki
         openssl req -new -key client.key -subj /CN=system:node:w1/O=system:nodes |
             openssl x509 -req -CA {authority}.crt -CAkey {authority}.key -days 0 -out client.crt \
                 -extfile <(echo extendedKeyUsage=clientAuth)
         # It is valid for one second, in which an agent would renew it.
         sleep 2",
        w1.pid("agent")
    ));
    advises(&w1, "kontiki install agent", "they expired at");
    advises(&w1, "kontiki install agent", "kontiki install agent --join");
    w1.ok(&join_line(&m1, "10.0.0.1", "agent"));
    assert_pod_and_volume_are_kept(&m1);

    m1.ok("kontiki revoke node w1");
    advises(&w1, "kontiki install agent", "--join and --token");
    w1.ok(&join_line(&m1, "10.0.0.1", "agent"));
    assert_pod_and_volume_are_kept(&m1);
}

/// The delay is longer than the time after which `install` kills a service that has none.
#[test]
fn a_stopping_master_serves_for_its_whole_shutdown_delay() {
    close_network();
    let m1 = Host::boot("m1", 0, 1);
    m1.ok("unset KONTIKI_CGROUP_ROOT; kontiki install server --init --disable-agent --shutdown-delay-duration 40s");

    let served = steps(
        &m1,
        "began=$SECONDS
         kontiki uninstall >/dev/null &
         eventually refused 'shutdown failed' kubectl get --raw /readyz
         while kubectl label --overwrite namespace default at=$SECONDS >/dev/null; do last=$SECONDS; sleep 1; done
         wait $!
         echo $((last - began))",
    );

    let seconds: u32 = served.trim().parse().expect("a number");
    assert!(seconds > 32, "the last write was {seconds} s after the signal");
}

/// Three voters without pods.
fn three_masters() -> [Host; 3] {
    let hosts = [Host::boot("m1", 0, 1), Host::boot("m2", 0, 2), Host::boot("m3", 0, 3)];
    let [m1, others @ ..] = &hosts;
    m1.ok(&without_pods("kontiki install server --init"));
    for host in others {
        host.ok(&without_pods(&join_line(m1, "10.0.0.1", "server")));
    }
    steps(m1, r#"eventually eval 'same "$(kontiki store status | grep -c follower)" 2'"#);
    hosts
}

#[test]
fn a_purge_spares_a_master_that_the_quorum_needs() {
    close_network();
    let [m1, m2, m3] = three_masters();
    kill_master(&m3);
    steps(&m1, "eventually eval 'kontiki master list | grep \"does not respond\"'");
    assert!(m1.ok("kontiki master promote m3").contains("has a vote already, but"));

    advises(&m2, "kontiki leave", "First bring back or remove the masters that are down");
    advises(&m2, "kontiki uninstall --purge", "Nothing was deleted");
    m2.ok("kubectl create configmap after");

    // Without a quorum, nobody can say whether the cluster needs this master.
    m2.ok("kontiki uninstall");
    advises(&m2, "kontiki uninstall --purge", "add --force");
    m2.ok(&without_pods("kontiki install server"));
    steps(&m2, "eventually kubectl get configmap after");

    assert!(m2.ok("kontiki uninstall --purge --force").contains("could not leave its cluster"));
    m2.ok(&format!("test ! -e {SERVER_DIR}"));
}

/// The mark is what a `kontiki leave` leaves behind if it is killed before the cluster has responded.
#[test]
fn a_master_whose_leave_was_killed_stays_a_member_until_it_is_purged() {
    close_network();
    let [m1, m2, _m3] = three_masters();
    kill_master(&m2);
    m2.ok(&format!("touch {SERVER_DIR}/left"));

    m2.ok(&without_pods("kontiki install server"));
    steps(&m2, &format!("eventually test ! -e {SERVER_DIR}/left"));

    let purged = m2.ok(&format!("touch {SERVER_DIR}/left; kontiki uninstall --purge"));
    assert!(purged.contains("has left its cluster"), "{purged}");
    assert!(!m1.ok("kontiki store status").contains("m2"));
}

#[test]
fn the_name_of_a_running_master_is_refused() {
    close_network();
    let (m1, m2) = (Host::boot("m1", 0, 1), Host::boot("m2", 0, 2));
    m1.ok(&without_pods("kontiki install server --init"));
    let line = without_pods(&join_line(&m1, "10.0.0.1", "server"));

    advises(&m2, &format!("{line} --name m1"), "a master named m1 is running");
    m2.ok(&line);
}
