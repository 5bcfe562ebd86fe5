//! Archives that change while the agent runs, and what `kontiki image` does with them.

use std::{collections::HashSet, fs};

use kontiki_api::image_sharing::Question;
use node_agent_runtime::image::{
    Config, Inventory,
    PullPolicy::{Always, IfNotPresent, Never},
};

use super::{
    archive,
    model::{Model, directory, mark, open},
};

#[tokio::test]
async fn a_replaced_archive_wins_and_a_local_builds_latest_needs_no_registry() {
    let dir = directory();
    let only_mirrors = |settings: &mut Config| settings.default_endpoint = false;
    let (model, images) = (Model::start().await, open(dir.path(), only_mirrors).await.unwrap());
    model.push("latest", "registry", "linux");
    model.push("1", "registry", "linux");
    let (latest, tagged) = ("app".to_owned(), format!("{}/app:1", model.host));
    let mirror = format!("mirrors: {{docker.io: {{endpoint: ['http://{}']}}}}", model.host);
    fs::write(dir.path().join("registries.yaml"), mirror).unwrap();
    let archives = dir.path().join("archives");
    fs::create_dir(&archives).unwrap();
    for version in ["one", "two"] {
        // The same length and the same time, as a reproducible build gives.
        let work = archives.join("work");
        fs::write(&work, archive(b"tool", version, &latest)).unwrap();
        fs::File::open(&work).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        fs::rename(work, archives.join("latest.tar")).unwrap();
        fs::write(archives.join(format!("{version}.tar")), archive(b"tool", version, &tagged)).unwrap();
        assert_eq!(mark(images.ensure(&latest, Always, &[]).await), version);
        assert_eq!(mark(images.ensure(&tagged, IfNotPresent, &[]).await), version);
    }
    assert!(model.requests().is_empty());
    // What was collected comes back from the newest archive that has it, and only when it is asked for.
    let images = open(dir.path(), only_mirrors).await.unwrap();
    images.collect(&HashSet::new()).await.unwrap();
    assert_eq!(mark(images.ensure(&tagged, Never, &[]).await), "two");
    assert_eq!(images.list().len(), 3, "with the two demo images");
    assert_eq!(mark(images.ensure(&tagged, Always, &[]).await), "registry");
    assert_eq!(mark(images.ensure(&latest, Always, &[]).await), "two");
    fs::remove_file(archives.join("latest.tar")).unwrap();
    assert_eq!(mark(images.ensure(&latest, Always, &[]).await), "registry");
}

#[tokio::test]
async fn an_imported_latest_stands_in_only_while_the_registry_in_its_name_lacks_it() {
    let dir = directory();
    let model = Model::start().await;
    let name = format!("{}/app:latest", model.host);
    fs::create_dir(dir.path().join("archives")).unwrap();
    fs::write(dir.path().join("archives/app.tar"), archive(b"tool", "imported", &name)).unwrap();
    let images = open(dir.path(), |_| {}).await.unwrap();

    assert_eq!(mark(images.ensure(&name, Always, &[]).await), "imported");
    assert!(images.pull(&name, Always, &[]).await.unwrap().registry_failure.is_some());

    model.push("latest", "registry", "linux");
    assert_eq!(mark(images.ensure(&name, IfNotPresent, &[]).await), "imported");
    assert_eq!(mark(images.ensure(&name, Always, &[]).await), "registry");
}

#[tokio::test]
async fn an_archive_that_cannot_be_looked_at_is_not_taken_for_deleted() {
    let dir = directory();
    let archives = dir.path().join("archives");
    fs::create_dir(&archives).unwrap();
    fs::write(archives.join("app.tar"), archive(b"tool", "imported", "app:1")).unwrap();
    let images = open(dir.path(), |_| {}).await.unwrap();
    let is_withdrawn = async || images.answer(Question::Name("app:1".to_owned())).await.is_withdrawn;

    fs::remove_dir_all(&archives).unwrap();
    std::os::unix::fs::symlink(&archives, &archives).unwrap();
    assert!(!is_withdrawn().await);
    fs::remove_file(&archives).unwrap();
    assert!(is_withdrawn().await);
}

#[tokio::test]
async fn what_another_process_adds_is_listed_and_usable_at_once() {
    let dir = directory();
    let images = open(dir.path(), |_| {}).await.unwrap();
    let inventory = || Inventory::read(&dir.path().join("images"), &dir.path().join("unused")).unwrap();
    for version in ["one", "two"] {
        let packed = zstd::bulk::compress(&archive(b"tool", version, "app:dev"), 1).unwrap();
        let added = inventory().add(packed.as_slice(), "app.tar.zst").unwrap();
        assert_eq!(inventory().list().0[0], added[0]);
        let ensured = images.ensure("app:dev", Never, &[]).await;
        let (listed, image) = (inventory().list().0.remove(0), ensured.clone().unwrap().image);
        assert_eq!((listed.id, listed.size), (Some(image.id.clone()), Some(image.size)));
        assert_eq!(mark(ensured), version);
    }
    inventory().add(archive(b"tool", "other", "other:1").as_slice(), "other.tar").unwrap();
    assert_eq!(mark(images.ensure("app:dev", Never, &[]).await), "two");
    assert_eq!(images.list().len(), 3, "nobody waits for the import of another image");
    let whole = archive(b"tool", "three", "app:dev");
    let mut damaged = whole.clone();
    damaged[1024] ^= 1;
    for (bytes, expected) in [
        (&[][..], "neither manifest.json"),
        (&b"no archive"[..], "tar archive"),
        (&whole[..1000], "truncated"),
        (&damaged, "the content is"),
        (&archive(b"tool", "x", "kontiki.io/demo:1"), "built in"),
        (&archive(b"tool", "x", "Upper"), "invalid image name"),
    ] {
        let error = inventory().add(bytes, "bad.tar").unwrap_err().to_string();
        assert!(error.contains("bad.tar") && error.contains(expected), "{error}");
    }
    assert_eq!(fs::read_dir(dir.path().join("archives")).unwrap().count(), 2);
    assert_eq!(mark(images.ensure("app:dev", Never, &[]).await), "two");
}
