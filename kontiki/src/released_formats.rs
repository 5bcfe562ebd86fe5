//! The files of local clusters and nodes that the released programs wrote (testing/fixtures) are read whole.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use kontiki_access::cluster::Cluster;
use kontiki_admin::local_credentials::contexts;
use kontiki_local_cluster::up::Settings;
use kontiki_pki::identity::Node;
use serde::{Deserialize, Serialize};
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
    let published = Release::WITH_FORMATS_TO_25.iter().map(|release| release.dir().join("published"));
    let plain = Release::WITH_NUMBERED_FORMATS.iter().map(|release| release.dir());
    for released in plain.chain(of_machines).chain(published) {
        assert_read_whole(&released, "settings.json", |dir| Settings::load(dir).map(Some));
    }
}

#[derive(Deserialize)]
struct Lasting {
    dir: PathBuf,
    #[serde(rename = "used-by.json")]
    used_by: Value,
}

#[test]
fn a_context_that_a_release_added_is_removed() {
    for release in Release::WITH_FORMATS_TO_25 {
        let written: Lasting = serde_json::from_value(release.json("lasting-cluster.json")).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let cluster = Cluster::plan(dir.path().to_owned(), 7, 40_000, 1, 0, true);
        let config = dir.path().join("config");
        fs::write(&config, format!("current-context: {}", contexts::name_of(&cluster))).unwrap();
        let released_dir = written.dir.parent().unwrap().to_str().unwrap();
        let used_by = written.used_by.to_string().replace(released_dir, dir.path().to_str().unwrap());
        fs::write(dir.path().join("used-by.json"), used_by).unwrap();

        contexts::remove(&cluster).unwrap();
        assert!(!fs::read_to_string(config).unwrap().contains("kontiki@"));
    }
}
