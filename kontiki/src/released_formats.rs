//! The `cluster.json`, `node.json` and `settings.json` that the released programs wrote (testing/fixtures) are read whole.

use std::{fs, path::Path};

use anyhow::Result;
use kontiki_access::cluster::Cluster;
use kontiki_local_cluster::up::Settings;
use kontiki_pki::identity::Node;
use serde::Serialize;
use serde_json::Value;
use testing::fixtures::Release;

fn assert_read_whole<T: Serialize>(released: &Path, name: &str, load: fn(&Path) -> Result<Option<T>>) {
    let mut written: Value = serde_json::from_slice(&fs::read(released.join(name)).unwrap()).unwrap();
    let read = serde_json::to_value(load(released).unwrap().unwrap()).unwrap();
    for (field, value) in written.as_object().unwrap().iter().filter(|(field, _)| *field != "format") {
        assert_eq!(&read[field], value, "{field}");
    }

    let dir = tempfile::tempdir().unwrap();
    for unknown in [0, 1000] {
        written["format"] = unknown.into();
        fs::write(dir.path().join(name), written.to_string()).unwrap();
        let refusal = load(dir.path()).err().unwrap().to_string();
        assert!(refusal.contains(&format!("has format {unknown}")), "{refusal}");
    }
}

#[test]
fn the_released_cluster_file_is_read_and_an_unknown_format_is_refused() {
    for release in Release::ALL {
        assert_read_whole(&release.dir(), "cluster.json", Cluster::load);
    }
}

#[test]
fn the_released_node_file_is_read_and_an_unknown_format_is_refused() {
    for release in Release::ALL {
        assert_read_whole(&release.dir(), "node.json", Node::load);
    }
}

#[test]
fn the_released_settings_are_read_and_an_unknown_format_is_refused() {
    let of_machines = Release::WITH_FORMATS_TO_20.iter().map(|release| release.dir().join("machines"));
    for released in Release::WITH_NUMBERED_FORMATS.iter().map(|release| release.dir()).chain(of_machines) {
        assert_read_whole(&released, "settings.json", |dir| Settings::load(dir).map(Some));
    }
}
