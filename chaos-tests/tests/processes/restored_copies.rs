//! What a restored or a new cluster may do with the backups of another.

use std::{fs, path::Path};

use chaos_tests::command::{Said, run, succeed};
use serde_json::Value;

use crate::{
    encrypted_backups::{ADDRESS, Site},
    program,
};

fn kontiki(site: &Site, words: &str) -> Said {
    run(&mut site.command(program(), words))
}

fn files_in(dir: &Path) -> Vec<String> {
    let names = fs::read_dir(dir).expect("a directory").flatten().map(|it| it.file_name().display().to_string());
    names.collect()
}

#[test]
fn a_copy_writes_to_the_originals_location_only_once_it_has_taken_over() {
    let mut site = Site::new();
    let [safe, alias, own] = ["safe", "alias", "own"].map(|name| site.dir.path().join(name));
    [&safe, &own].iter().for_each(|dir| fs::create_dir(dir).expect("a directory"));
    std::os::unix::fs::symlink(&safe, &alias).expect("a link");
    let backup_to = |dir: &Path| format!("--backup-to {}", dir.display());
    site.start("old", &format!("--init --name m1 --advertise-address {ADDRESS} {}", backup_to(&safe)));
    site.ok("backup save --dir old");
    site.stop();
    let (restored, originals) = (site.restore("safe", "old"), files_in(&safe));
    assert!(restored.success && restored.out.contains("kontiki backup take-over"), "{}", restored.all());

    site.start("new", &backup_to(&own));
    site.ok("backup save --dir new");
    site.start("new", &backup_to(&alias));
    let refused = kontiki(&site, "backup save --dir new");
    assert!(!refused.success && refused.err.contains("kontiki backup take-over"), "{}", refused.all());
    for command in ["status", "doctor"] {
        let said = kontiki(&site, &format!("{command} --dir new")).out;
        assert!(said.contains("is a restored copy") && said.contains("kontiki backup take-over"), "{said}");
    }
    assert_eq!(files_in(&safe), originals);

    assert!(site.ok("backup take-over --dir new").contains("has taken over:"));
    site.until(|| kontiki(&site, "status --dir new"), &format!(" old, in {}", alias.display()));
    assert!(site.ok("backup take-over --dir new").contains("Nothing was changed"));
    site.stop();

    // Taking over is not inherited, and can be part of the restore.
    for (dir, flag, may_write) in [("copy", "", false), ("successor", " --take-over", true)] {
        site.ok(&format!(
            "backup restore safe --recovery-key old --dir {dir} --name m3 --advertise-address {ADDRESS}{flag}"
        ));
        site.start(dir, &backup_to(&safe));
        assert_eq!(kontiki(&site, &format!("backup save --dir {dir}")).success, may_write, "{dir}");
    }
}

#[test]
fn a_new_cluster_lists_the_volume_backups_of_the_release_once_it_has_their_key() {
    let mut site = Site::new();
    let release = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/fixtures/8b1dca0d");
    succeed(&mut site.command(Path::new("tar"), &format!("-xf {release}/volumes.tar.xz")));
    let flags = format!("--init --name m1 --advertise-address {ADDRESS} --backup-to {}", site.dir.path().display());
    site.start("new", &flags);
    let locked = site.ok("volume backups -A --dir new");
    assert!(locked.contains("default/files") && locked.contains("kontiki backup add-key FILE"), "{locked}");

    for _ in 0..2 {
        site.ok(&format!("backup add-key {release}/recovery.key --dir new"));
    }
    let all: Value = serde_json::from_str(&site.ok("volume backups -A --dir new -o json")).expect("JSON");
    let claims = Vec::from_iter(all["items"].as_array().expect("a list").iter().map(|it| it["claim"].clone()));
    assert_eq!(claims, ["default/files", "default/raw"]);
    let id = all["items"][0]["items"][0]["id"].as_str().expect("a backup");
    let one = site.ok("volume backups files --dir new");
    assert!(one.contains(id) && one.contains("an earlier namespace"), "{one}");
    assert!(site.ok("volume backups -n other --dir new").contains("No backup was found"));
    assert!(kontiki(&site, "volume backups unknown --dir new").err.contains("there is no claim default/unknown"));

    assert!(site.kubectl("create clusterrolebinding viewer --clusterrole=view --user=viewer").success);
    for words in ["get --raw /kontiki-volume-backups/v1", "delete --raw /kontiki/v1/backups/recovery-keys"] {
        let refused = site.kubectl(&format!("--as=viewer {words}"));
        assert!(!refused.success && refused.err.contains("Forbidden"), "{}", refused.all());
    }
    site.ok("backup remove-keys --dir new");
    assert!(kontiki(&site, "volume backups files --dir new").all().contains("kontiki backup add-key FILE"));
}
