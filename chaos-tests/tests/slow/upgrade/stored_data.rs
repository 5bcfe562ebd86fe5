//! The directory and the backup of every release become three masters, which all stop and start on this program.
//!
//! The previous release adds the two other masters. It keeps the data's feature level and its old forms.

use std::{fs, path::Path};

use chaos_tests::{
    cluster::TIMEOUT,
    command::{run, succeed},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::{eventually_blocking, fixtures::Release};

use crate::{
    program,
    released::released,
    stored_master::{ADDRESS, Fixture, Master, RESTORED, WRITTEN, take_address},
};

#[test]
fn the_directory_of_every_release_opens_as_three_masters() {
    take_address();
    for release in Release::ALL {
        assert_opens_as_three(*release, WRITTEN);
    }
}

#[test]
fn the_backup_of_every_release_opens_as_three_masters() {
    take_address();
    for release in Release::ALL {
        assert_opens_as_three(*release, RESTORED);
    }
}

fn assert_opens_as_three(release: Release, first: &str) {
    let previous = released();
    let fixture = Fixture::unpack(release, &previous);
    let [m1, m2, m3] = grow_to_three(&fixture, &previous, first);

    stop(m3);
    if release.feature_level() == 1 {
        assert_cannot_start_alone(&fixture);
    }
    stop(m2);
    stop(m1);

    let masters = [(first, 6443), ("m2", 26443), ("m3", 36443)];
    let _running = masters.map(|(master, _)| fixture.start(program(), master, ""));
    await_three_voters(&fixture, program(), first);
    for (master, port) in masters {
        fixture.assert_serves(master, port);
    }
}

fn grow_to_three(fixture: &Fixture, program: &Path, first: &str) -> [Master; 3] {
    let m1 = fixture.start(program, first, "");
    let token = eventually_blocking(TIMEOUT, || {
        let said = run(&mut fixture.command(program, &format!("token create --role master --uses 2 --dir {first}")));
        if said.success { Ok(said.out) } else { Err(said.all() + &fixture.log()) }
    });

    let [m2, m3] = [2, 3].map(|number| {
        let join =
            format!("--join https://{ADDRESS}:6443 --token {token} --name m{number} --advertise-address {ADDRESS}");
        let ports = format!("--api-port {number}6443 --client-port {number}2379 --peer-port {number}2380");
        fixture.start(program, &format!("m{number}"), &format!("{join} {ports}"))
    });
    await_three_voters(fixture, program, first);

    eventually_blocking(TIMEOUT, || {
        let peers = fs::read_to_string(fixture.dir().join("m3/peers.json")).unwrap_or_default();
        if peers.contains(":6443") { Ok(()) } else { Err(format!("m3 does not know m1 yet: {peers}")) }
    });
    [m1, m2, m3]
}

fn await_three_voters(fixture: &Fixture, program: &Path, first: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut fixture.command(program, &format!("status --dir {first}")));
        if said.out.contains("Restart: safe") { Ok(()) } else { Err(said.all() + &fixture.log()) }
    });
}

/// Beside running masters whose last upgrade is not committed, this program ends without touching the data of m3.
fn assert_cannot_start_alone(fixture: &Fixture) {
    let list_data = || succeed(&mut fixture.command(Path::new("ls"), "-lR --full-time m3/data"));
    let before = list_data();

    let mut m3 = fixture.start(program(), "m3", "");
    let status = eventually_blocking(TIMEOUT, || m3.0.try_wait().expect("a child").ok_or("m3 runs"));
    assert!(!status.success());
    assert!(fixture.log().contains("the cluster's last upgrade is not committed"), "{}", fixture.log());
    assert_eq!(list_data(), before);
}

fn stop(mut master: Master) {
    kill(Pid::from_raw(master.0.id().cast_signed()), Signal::SIGTERM).expect("it runs");
    eventually_blocking(TIMEOUT, || master.0.try_wait().expect("a child").ok_or("it still runs"));
}
