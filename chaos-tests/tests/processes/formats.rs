//! A master's directory and the backups that a released program wrote (testing/fixtures) serve the same cluster.

use std::fs;

use chaos_tests::offline::close_network;
use jiff::{SignedDuration, Timestamp};
use testing::fixtures::Release;

use crate::{
    hosts::Host,
    program,
    stored_master::{Fixture, RESTORED, WRITTEN, take_address},
    volume_steps::{add_images, steps},
};

/// The age of the fixture on the master's clock, at least.
const AGE: SignedDuration = SignedDuration::from_hours(5 * 366 * 24);

#[test]
fn the_released_master_directory_and_backup_keep_secrets_and_tokens_after_five_years() {
    take_address();
    for release in Release::ALL {
        assert_opens(*release);
    }
}

#[test]
fn the_released_encrypted_backup_gives_back_the_cluster_and_its_volumes() {
    close_network();
    for (release, number) in Release::WITH_NUMBERED_FORMATS.iter().zip(1..) {
        let host = Host::boot(format!("m{number}").leak(), 0, number);
        add_images(&host, &["busybox"]);
        host.ok(&format!(
            "cd '{}'; mkdir /var/lib/safe; tar -xf volumes.tar.xz -C /var/lib/safe
            kontiki install server --restore backup.tar.age --recovery-key recovery.key --backup-to /var/lib/safe",
            release.dir().display()
        ));
        steps(&host, "restore_the_fixture; has secret/kept .data.password aW4tcGxhaW4tc2lnaHQ=");
    }
}

fn assert_opens(release: Release) {
    let fixture = Fixture::unpack(release, program());
    let created = fs::read_to_string(fixture.dir().join("created")).expect("a file");
    let created: Timestamp = created.parse().expect("a time");
    let ahead = (created + AGE).duration_since(Timestamp::now()).max(SignedDuration::ZERO);
    fs::write(fixture.dir().join("clock"), ahead.as_millis().to_string()).expect("the clock's file");

    for master in [WRITTEN, RESTORED] {
        let _running = fixture.start(program(), master, "--clock-ahead clock");
        fixture.assert_serves(master, 6443);
    }
}
