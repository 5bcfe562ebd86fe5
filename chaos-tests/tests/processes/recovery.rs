//! Recovery from quorum loss, and masters that leave and rejoin.

use std::{fs, path::Path, process::Command};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{Said, run, succeed},
};
use nix::sys::signal::Signal;
use proto::{
    etcdserverpb::PutRequest,
    raftpb::{self, command::Body},
};
use store::{Owner, checkpoint, env::RealDisk};
use testing::eventually_blocking;

use crate::program;

fn recover(dir: &Path, flags: &[&str]) -> Said {
    run(Command::new(program()).arg("recover").arg("--dir").arg(dir).args(flags))
}

fn until_silent(cluster: &Cluster, host: &str) {
    eventually_blocking(TIMEOUT, || {
        let table = cluster.kontiki_said("status", &[]).out;
        let silent = |line: &str| line.starts_with(&format!("{host} ")) && line.contains("silent");
        if table.lines().any(silent) { Ok(()) } else { Err(table) }
    });
}

/// Members of the store and how many of them vote, as the master in this directory knows.
fn members(dir: &Path) -> (usize, usize) {
    let said = run(Command::new(program()).args(["store", "status", "--dir"]).arg(dir));
    let rows: Vec<&str> = said.out.lines().skip(1).filter(|row| !row.is_empty()).collect();
    let votes = |row: &&&str| row.contains(" leader ") || row.contains(" follower ");
    (rows.len(), rows.iter().filter(votes).count())
}

pub(crate) fn until_members(dir: &Path, expected: (usize, usize)) {
    eventually_blocking(TIMEOUT, || {
        let found = members(dir);
        if found == expected { Ok(()) } else { Err(format!("members and voters: {found:?}, not {expected:?}")) }
    });
}

#[test]
fn one_survivor_of_three_becomes_a_new_group_and_the_old_members_are_fenced() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let kubectl = cluster.kubectl("kubectl");
    let address: std::collections::BTreeMap<String, String> = cluster.masters().into_iter().collect();
    kubectl.ok("create configmap before --from-literal=the=loss");
    let survivor = cluster.host_dir("m3", "server");

    let running = recover(&survivor, &["--yes"]);
    assert!(!running.success && running.err.contains("in use by a running master"), "{}", running.all());
    cluster.signal("m3", "server", Signal::SIGTERM);
    until_silent(&cluster, "m3");
    let quorum = recover(&survivor, &["--yes"]);
    assert!(!quorum.success && quorum.err.contains("answers with a quorum"), "{}", quorum.all());
    cluster.signal("m1", "server", Signal::SIGKILL);
    until_silent(&cluster, "m1");
    eventually_blocking(TIMEOUT, || {
        let could = recover(&survivor, &["--yes"]);
        if could.err.contains("start this master instead") { Ok(()) } else { Err(could.all()) }
    });
    cluster.signal("m2", "server", Signal::SIGKILL);
    until_silent(&cluster, "m2");
    let preview = recover(&survivor, &[]);
    assert!(preview.success && preview.out.contains("Nothing was changed"), "{}", preview.all());
    assert!(!survivor.join("data.before-recovery").exists());
    let done = recover(&survivor, &["--yes"]);
    assert!(done.success && done.out.contains("Recovered."), "{}", done.all());
    let _m3 = cluster.start_server("m3", &[]);
    let kubectl = kubectl.against("m3");
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command("get configmap before -o jsonpath={.data.the}"));
        if said.out == "loss" { Ok(()) } else { Err(said.all()) }
    });
    kubectl.ok("create configmap after --from-literal=the=recovery");
    until_members(&survivor, (1, 1));

    // One that comes back as it was meets the new group, and stops.
    let mut returning = cluster.start_server("m2", &[]);
    assert!(!returning.ended(), "{}", returning.log());
    assert!(returning.log().contains("was replaced by cluster"), "{}", returning.log());
    until_members(&survivor, (1, 1));

    // With a token it sets its data aside by itself; an emptied one joins as any other.
    let token = run(Command::new(program())
        .args(["token", "create", "--role", "master", "--uses", "2", "--dir"])
        .arg(&survivor));
    assert!(token.success, "{}", token.all());
    let join = [format!("--join=https://{}:6443", address["m3"]), format!("--token={}", token.out.trim())];
    let _m2 = cluster.start_server("m2", &[&join[0], &join[1]]);
    fs::remove_dir_all(cluster.host_dir("m1", "server")).expect("the lost master's folder");
    let named = ["--name=m1".to_owned(), format!("--advertise-address={}", address["m1"])];
    let _m1 = cluster.start_server("m1", &[&join[0], &join[1], &named[0], &named[1]]);
    until_members(&survivor, (3, 3));
    assert!(cluster.host_dir("m2", "server").join("data.set-aside").exists());
    for master in ["m1", "m2"] {
        let kubectl = kubectl.against(master);
        eventually_blocking(TIMEOUT, || {
            let said = run(&mut kubectl.command("get configmap after -o jsonpath={.data.the}"));
            if said.out == "recovery" { Ok(()) } else { Err(said.all()) }
        });
    }
}

#[test]
fn commands_do_not_go_by_the_voters_of_a_master_that_was_demoted_while_away() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "4"]);
    let members = cluster.etcdctl(&["member", "list"]);
    let rows = members.lines().map(|row| Vec::from_iter(row.split(", ")));
    let (spares, voters): (Vec<_>, Vec<_>) = rows.partition(|row| row.last() == Some(&"true"));
    let [demoted, survivor, lost] = [0, 1, 2].map(|at| voters[at][2]);
    let [spare_id, _, spare, ..] = spares[0][..] else { panic!("{members}") };

    // A promotion by hand swaps the two without the wait of 30 s.
    cluster.signal(demoted, "server", Signal::SIGKILL);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut cluster.etcdctl_command(&["member", "promote", spare_id]));
        let list = run(&mut cluster.etcdctl_command(&["member", "list"])).out;
        let has_swapped = list.lines().any(|row| row.contains(&format!(", {demoted}, ")) && row.ends_with("true"));
        if has_swapped { Ok(()) } else { Err(said.all()) }
    });
    // Only the survivor can complete the quorum for this write, so it has the change too.
    cluster.signal(lost, "server", Signal::SIGKILL);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut cluster.etcdctl_command(&["put", "/after", "the swap"]));
        if said.success { Ok(()) } else { Err(said.all()) }
    });
    cluster.signal(spare, "server", Signal::SIGKILL);
    until_silent(&cluster, spare);

    // By its own list, the demoted master and the survivor are a quorum.
    let dir = cluster.host_dir(demoted, "server");
    let refused = recover(&dir, &[]);
    assert!(refused.err.contains(&format!("{survivor} has more of the log")), "{}", refused.all());

    let _demoted = cluster.start_server(demoted, &[]);
    let missing = format!("start the others that vote: {}, {} (", lost.min(spare), lost.max(spare));
    eventually_blocking(TIMEOUT, || {
        let said = run(Command::new(program()).args(["why", "--dir"]).arg(&dir)).all();
        let is_back = !said.contains(&format!("{demoted} does not respond"));
        if is_back && said.contains(&missing) { Ok(()) } else { Err(said) }
    });
}

#[test]
fn a_master_that_leaves_stops_by_itself_and_does_not_come_back() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let leader = cluster.leader();
    let dir = cluster.host_dir(&leader, "server");
    let other = cluster.masters().into_iter().map(|(name, _)| name).find(|name| *name != leader).expect("another");
    let pid = cluster.pid(&leader, "server");
    let left = run(Command::new(program()).args(["leave", "--dir"]).arg(&dir));
    assert!(left.success && left.out.contains("has left; 2 masters remain"), "{}", left.all());
    eventually_blocking(TIMEOUT, || {
        // A process that has ended stays a zombie until its parent, which is gone, has waited for it.
        let state = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        if state.is_empty() || state.contains(") Z ") { Ok(()) } else { Err(state) }
    });
    let log = fs::read_to_string(dir.with_file_name("server.log")).expect("its log");
    assert!(log.contains("this master has left its cluster"), "{log}");
    until_members(&cluster.host_dir(&other, "server"), (2, 2));
    cluster.kubectl("kubectl").against(&other).ok("create configmap goes --from-literal=on=x");
    assert!(["master.key", "pki", "data"].iter().all(|name| !dir.join(name).exists()));
    let mut again = cluster.start_server(&leader, &["--init"]);
    assert!(!again.ended());
    assert!(again.log().contains("has left its cluster"), "{}", again.log());

    // The leader of two can leave, too. A refused or interrupted `leave` does not keep the last master from starting.
    let voter = cluster.leader();
    let last = cluster.masters().into_iter().map(|(name, _)| name).find(|name| *name != leader && *name != voter);
    let last = last.expect("the last one");
    let last_dir = cluster.host_dir(&last, "server");
    let left = run(Command::new(program()).args(["leave", "--dir"]).arg(cluster.host_dir(&voter, "server")));
    assert!(left.success, "{}", left.all());
    until_members(&last_dir, (1, 1));
    let refused = run(Command::new(program()).args(["leave", "--dir"]).arg(&last_dir));
    assert!(!refused.success && refused.err.contains("only master"), "{}", refused.all());
    cluster.signal(&last, "server", Signal::SIGTERM);
    eventually_blocking(TIMEOUT, || if cluster.runs(&last, "server") { Err("it runs on") } else { Ok(()) });
    fs::write(last_dir.join("left"), "").expect("the mark of a leaving that was cut short");
    let last_again = cluster.start_server(&last, &[]);
    let kubectl = cluster.kubectl("kubectl").against(&last);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command("get configmap goes"));
        if said.success { Ok(()) } else { Err(said.all() + &last_again.log()) }
    });
}

/// The bit is in the header, since damage that the checkpoint covers is tolerated. Doing it twice heals it.
fn flip_a_bit_of_the_log(dir: &Path) {
    let segment = fs::read_dir(dir.join("data/wal")).expect("the log").flatten().map(|entry| entry.path());
    let segment = segment.filter(|path| path.extension().is_some_and(|e| e == "wal")).min().expect("a segment");
    let mut bytes = fs::read(&segment).expect("the segment");
    bytes[40] ^= 4;
    fs::write(&segment, bytes).expect("a flipped bit");
}

#[test]
fn a_master_with_damaged_data_sets_it_aside_and_comes_back_by_itself() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let kubectl = cluster.kubectl("kubectl");
    for n in 0..20 {
        cluster.etcdctl(&["put", &format!("/key/{n}"), "value"]);
    }
    let survivor = cluster.host_dir("m1", "server");
    let dir = cluster.host_dir("m3", "server");
    eventually_blocking(TIMEOUT, || if dir.join("peers.json").exists() { Ok(()) } else { Err("no peers.json yet") });
    cluster.signal("m3", "server", Signal::SIGTERM);
    until_silent(&cluster, "m3");
    flip_a_bit_of_the_log(&dir);
    let mut m3 = cluster.start_server("m3", &[]);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.against("m3").command("get namespaces"));
        if said.success { Ok(()) } else { Err(said.all() + &m3.log()) }
    });
    assert!(m3.runs() && m3.log().contains("rejoined as a new member"), "{}", m3.log());
    assert!(dir.join("data.set-aside").exists());
    until_members(&survivor, (3, 3));
    let endpoint = cluster.masters().into_iter().find(|(name, _)| name == "m3").expect("m3").1;
    let keys = run(cluster
        .etcdctl_command(&["get", "/key/", "--prefix", "--keys-only", "--consistency=s"])
        .env("ETCDCTL_ENDPOINTS", format!("https://{endpoint}:2379")));
    assert_eq!(keys.out.lines().filter(|line| line.starts_with("/key/")).count(), 20, "{}", keys.all());
}

/// Gives a stopped master a key that no log holds, with every checksum right: what a bug or bad memory would leave.
fn slip_a_key_in(dir: &Path) {
    let stamp: serde_json::Value =
        serde_json::from_slice(&fs::read(dir.join("data/member.json")).expect("its stamp")).expect("JSON");
    let id = |name: &str| u64::from_str_radix(stamp[name].as_str().expect("an id"), 16).expect("in hex");
    let owner = Owner { cluster_id: id("cluster_id"), member_id: id("member_id") };
    let (state, mut checkpoint) = checkpoint::open(&RealDisk, &dir.join("data/state"), owner).expect("its checkpoint");
    let at = state.view().position().expect("a place in the log");
    let body = Some(Body::Put(PutRequest { key: "/odd".into(), ..PutRequest::default() }));
    state.apply(at.term, at.index + 1, &raftpb::Command { body, ..raftpb::Command::default() }).expect("a put");
    state.advance(at, None);
    checkpoint.write(&state.view()).expect("the changed checkpoint");
}

/// m1 and m2 acknowledge a write. Then m2 returns from an older copy and goes on with m3, and m1 comes back.
fn a_write_that_a_rollback_loses_is_kept_and_reported(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let until_it_says = |host: &str, command: &str, expected: &str| {
        eventually_blocking(TIMEOUT, || {
            let said = run(&mut kubectl.against(host).command(command)).all();
            if said.contains(expected) { Ok(()) } else { Err(said) }
        });
    };
    let (holder, data) = (cluster.host_dir("m1", "server"), cluster.host_dir("m2", "server").join("data"));
    let older = data.with_extension("older");
    until_members(&holder, (3, 3));
    eventually_blocking(TIMEOUT, || if holder.join("peers.json").exists() { Ok(()) } else { Err("no peers.json yet") });
    cluster.power_off("m3");
    cluster.power_off("m2");
    succeed(Command::new("cp").arg("-a").arg(&data).arg(&older));
    cluster.power_on("m2");
    // The second write records that the first is committed.
    until_it_says("m1", "create configmap lost", "already exists");
    until_it_says("m1", "create configmap later", "already exists");
    cluster.power_off("m1");
    cluster.power_off("m2");
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&older, &data)).expect("the older copy is put back");
    cluster.power_on("m2");
    cluster.power_on("m3");
    until_it_says("m3", "create configmap instead", "already exists");

    cluster.power_on("m1");
    until_it_says("m1", "get --raw /readyz?verbose", "readyz check passed");
    let lost = run(&mut kubectl.against("m1").command("get configmap lost")).all();
    assert!(lost.contains("NotFound"), "m1 is ready with another history: {lost}");
    let until_listed = |expected: bool| {
        eventually_blocking(TIMEOUT, || {
            let said = cluster.kontiki_said("why", &[]).all();
            if said.contains("master m1 had acknowledged writes") == expected { Ok(()) } else { Err(said) }
        });
    };
    until_listed(true);
    let mut files = fs::read_dir(&holder).expect("its directory").map(|file| file.expect("a file").path());
    let kept = files.find(|path| path.to_string_lossy().contains("data.diverged-")).expect("its data is kept");
    let list = fs::read_to_string(kept.join("writes-in-doubt.txt")).expect("the list");
    assert!(list.contains("configmaps/default/lost\n"), "{list}");
    succeed(Command::new(program()).args(["snapshot", "verify"]).arg(kept.join("diverged.snapshot")));
    until_members(&holder, (3, 3));
    fs::remove_dir_all(kept).expect("the operator removes the copy");
    until_listed(false);
}

#[test]
fn a_master_whose_state_differs_finds_that_out_and_gets_the_majoritys() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    a_write_that_a_rollback_loses_is_kept_and_reported(&cluster);
    let stop = |host: &str| {
        cluster.signal(host, "server", Signal::SIGTERM);
        eventually_blocking(TIMEOUT, || if cluster.runs(host, "server") { Err("it runs on") } else { Ok(()) });
    };
    let dir = cluster.host_dir("m3", "server");
    eventually_blocking(TIMEOUT, || if dir.join("peers.json").exists() { Ok(()) } else { Err("no peers.json yet") });
    stop("m3");
    slip_a_key_in(&dir);
    let m3 = cluster.start_server("m3", &[]);
    // Hashes are compared once a minute, and by each new leader: so it takes less long.
    until_members(&dir, (3, 3));
    let mut restarted = Vec::new();
    for host in ["m1", "m2"] {
        stop(host);
        restarted.push(cluster.start_server(host, &[]));
        until_members(&cluster.host_dir(host, "server"), (3, 3));
    }
    eventually_blocking(TIMEOUT * 3, || {
        if m3.log().contains("rejoined as a new member") { Ok(()) } else { Err(m3.log()) }
    });
    assert!(m3.log().contains("state differs") && dir.join("data.set-aside").exists(), "{}", m3.log());
    until_members(&dir, (3, 3));
    let endpoint = cluster.masters().into_iter().find(|(name, _)| name == "m3").expect("m3").1;
    let odd =
        run(cluster.etcdctl_command(&["get", "/odd"]).env("ETCDCTL_ENDPOINTS", format!("https://{endpoint}:2379")));
    assert!(odd.success && odd.out.is_empty(), "{}", odd.all());
}

#[test]
fn damaged_masters_keep_their_data_until_a_majority_admits_them() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    cluster.etcdctl(&["put", "/kept", "value"]);
    let masters = ["m1", "m2", "m3"];
    let dir = |master: &str| cluster.host_dir(master, "server");
    eventually_blocking(TIMEOUT, || {
        let known = masters.iter().all(|master| dir(master).join("peers.json").exists());
        if known { Ok(()) } else { Err("not everybody knows the others yet") }
    });
    for master in masters {
        cluster.signal(master, "server", Signal::SIGKILL);
    }
    eventually_blocking(TIMEOUT, || {
        if masters.iter().any(|master| cluster.runs(master, "server")) { Err("they run on") } else { Ok(()) }
    });
    flip_a_bit_of_the_log(&dir("m2"));
    flip_a_bit_of_the_log(&dir("m3"));

    // They are there before anybody else, and one healthy master is no majority either.
    let [m2, mut m3] = ["m2", "m3"].map(|master| cluster.start_server(master, &[]));
    for waiting in [&m2, &m3] {
        eventually_blocking(TIMEOUT, || {
            let log = waiting.log();
            if log.contains("waits until a majority") { Ok(()) } else { Err(log) }
        });
    }
    let _m1 = cluster.start_server("m1", &[]);
    m3.signal(Signal::SIGTERM);
    assert!(m3.ended(), "{}", m3.log());
    for master in ["m2", "m3"] {
        assert!(dir(master).join("data/wal").exists() && !dir(master).join("data.set-aside").exists());
    }

    // What was kept is good for a majority again, and that one admits the other.
    flip_a_bit_of_the_log(&dir("m3"));
    let _m3 = cluster.start_server("m3", &[]);
    eventually_blocking(TIMEOUT, || {
        let log = m2.log();
        if log.contains("rejoined as a new member") { Ok(()) } else { Err(log) }
    });
    until_members(&dir("m1"), (3, 3));
    assert_eq!(cluster.etcdctl(&["get", "/kept", "--print-value-only"]).trim(), "value");
}

#[test]
fn the_only_master_with_a_damaged_log_goes_on_with_what_can_be_read() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "1"]);
    let (kubectl, dir) = (cluster.kubectl("kubectl").against("m1"), cluster.host_dir("m1", "server"));
    kubectl.ok("create configmap before --from-literal=the=damage");
    cluster.signal("m1", "server", Signal::SIGTERM);
    until_silent(&cluster, "m1");
    flip_a_bit_of_the_log(&dir);
    let mut damaged = cluster.start_server("m1", &[]);
    assert!(!damaged.ended());
    assert!(damaged.log().contains("kontiki recover --dir"), "{}", damaged.log());

    let preview = recover(&dir, &[]);
    assert!(preview.success && preview.out.contains("Writes after that may be missing"), "{}", preview.all());
    let done = recover(&dir, &["--yes"]);
    assert!(done.success && done.out.contains("Recovered."), "{}", done.all());
    let _m1 = cluster.start_server("m1", &[]);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command("get configmap before -o jsonpath={.data.the}"));
        if said.out == "damage" { Ok(()) } else { Err(said.all()) }
    });
}

/// With an empty log in place of the lost one it would vote again where it has voted; the first master would even begin a cluster.
#[test]
fn a_master_whose_data_is_gone_comes_back_as_a_new_member() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let dir = cluster.host_dir("m1", "server");
    eventually_blocking(TIMEOUT, || if dir.join("peers.json").exists() { Ok(()) } else { Err("no peers.json yet") });
    let before = cluster.etcdctl(&["member", "list"]);
    cluster.etcdctl(&["put", "/kept", "value"]);
    cluster.signal("m1", "server", Signal::SIGKILL);
    eventually_blocking(TIMEOUT, || if cluster.runs("m1", "server") { Err("it runs on") } else { Ok(()) });
    fs::remove_dir_all(dir.join("data")).expect("its data");
    let m1 = cluster.start_server("m1", &[]);
    eventually_blocking(TIMEOUT, || if m1.log().contains("rejoined as a new member") { Ok(()) } else { Err(m1.log()) });
    assert!(m1.log().contains("is gone"), "{}", m1.log());
    until_members(&cluster.host_dir("m2", "server"), (3, 3));
    let id = |list: &str| {
        list.lines().find(|row| row.contains(", m1, ")).and_then(|row| Some(row.split_once(',')?.0.to_owned()))
    };
    let after = cluster.etcdctl(&["member", "list"]);
    assert_ne!(id(&before), id(&after), "an id is never used again");
    assert_eq!(cluster.etcdctl(&["get", "/kept", "--print-value-only"]).trim(), "value");
}

#[test]
fn a_master_that_was_removed_while_away_comes_back_with_a_token_and_not_without() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let address: std::collections::BTreeMap<String, String> = cluster.masters().into_iter().collect();
    cluster.signal("m2", "server", Signal::SIGKILL);
    until_silent(&cluster, "m2");
    let list = cluster.etcdctl(&["member", "list"]);
    let row = list.lines().find(|row| row.contains(", m2, ")).expect("m2 is a member");
    let id = row.split(',').next().expect("an id");
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut cluster.etcdctl_command(&["member", "remove", id]));
        if said.success || said.all().contains("not found") { Ok(()) } else { Err(said.all()) }
    });
    let survivor = cluster.host_dir("m1", "server");
    until_members(&survivor, (2, 2));
    let mut without = cluster.start_server("m2", &[]);
    assert!(!without.ended());
    assert!(without.log().contains("was removed from its cluster"), "{}", without.log());
    let token = run(Command::new(program())
        .args(["token", "create", "--role", "master", "--uses", "1", "--dir"])
        .arg(&survivor));
    let join = [format!("--join=https://{}:6443", address["m1"]), format!("--token={}", token.out.trim())];
    let _with = cluster.start_server("m2", &[&join[0], &join[1]]);
    until_members(&survivor, (3, 3));
    assert!(cluster.host_dir("m2", "server").join("data.set-aside").exists());
}

#[test]
fn a_master_moves_to_another_address() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let old = cluster.masters().into_iter().find(|(name, _)| name == "m3").expect("m3").1;
    let new = format!("{}.77", old.rsplit_once('.').expect("four numbers").0);
    let netns = format!("kontiki-{}-m3", cluster.tag());
    cluster.signal("m3", "server", Signal::SIGTERM);
    until_silent(&cluster, "m3");
    let addresses = succeed(Command::new("ip").args(["-n", &netns, "-o", "-4", "addr"]));
    let row = addresses.lines().find(|row| row.contains(&old)).expect("its address is on an interface");
    let interface = row.split_whitespace().nth(1).expect("a name");
    succeed(Command::new("ip").args(["-n", &netns, "addr", "add", &format!("{new}/24"), "dev", interface]));
    let _m3 = cluster.start_server("m3", &[&format!("--advertise-address={new}")]);
    eventually_blocking(TIMEOUT, || {
        let list = cluster.etcdctl(&["member", "list"]);
        if list.contains(&format!("https://{new}:2380")) && !list.contains(&old) { Ok(()) } else { Err(list) }
    });
    let endpoint = format!("https://{new}:2379");
    eventually_blocking(TIMEOUT, || {
        let said =
            run(cluster.etcdctl_command(&["put", "/from", "the new address"]).env("ETCDCTL_ENDPOINTS", &endpoint));
        if said.success { Ok(()) } else { Err(said.all()) }
    });
    until_members(&cluster.host_dir("m1", "server"), (3, 3));
}

#[test]
fn a_master_with_a_wrong_master_key_says_so_and_ends() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "1"]);
    let (kubectl, dir) = (cluster.kubectl("kubectl").against("m1"), cluster.host_dir("m1", "server"));
    kubectl.ok("create secret generic kept --from-literal=the=secret");
    cluster.signal("m1", "server", Signal::SIGTERM);
    until_silent(&cluster, "m1");
    let path = dir.join("master.key");
    let key = fs::read(&path).expect("its key");
    fs::write(&path, [7; 32]).expect("another key");
    let mut wrong = cluster.start_server("m1", &[]);
    assert!(!wrong.ended());
    assert!(wrong.log().contains("Copy it from another master"), "{}", wrong.log());

    fs::write(&path, key).expect("the right key");
    let _m1 = cluster.start_server("m1", &[]);
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut kubectl.command("get secret kept -o jsonpath={.data.the}"));
        if said.out == "c2VjcmV0" { Ok(()) } else { Err(said.all()) }
    });
}
