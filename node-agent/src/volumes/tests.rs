//! Volumes from a pod's spec to the mounts of its container.

use std::fs;

use serde_json::{Value, json};

use super::*;
use crate::pod::ConfigError;

struct Fixture {
    dir: tempfile::TempDir,
    pod: Pod,
    directories: Directories,
}

impl Fixture {
    async fn new(mounts: Value) -> Self {
        let item = json!({ "path": "name", "fieldRef": { "fieldPath": "metadata.name" } });
        let pod: Pod = serde_json::from_value(json!({ "metadata": { "name": "web-0" }, "spec": {
            "containers": [{ "name": "a", "volumeMounts": mounts }],
            "volumes": [
                { "name": "data", "emptyDir": {} },
                { "name": "info", "downwardAPI": { "defaultUser": 1000, "items": [item] } },
                { "name": "tools", "image": { "reference": "tools:1" } },
                { "name": "unused", "nfs": { "server": "files", "path": "/" } },
            ]
        } }))
        .unwrap();
        let service = tower::service_fn(|_: http::Request<kube::client::Body>| {
            std::future::pending::<Result<http::Response<kube::client::Body>, io::Error>>()
        });
        let dir = tempfile::tempdir().unwrap();
        let kubelet_dir = Arc::new(KubeletDir::create(dir.path(), None).unwrap());
        let checkpoint = Checkpoint::open(dir.path(), None, "n1", crate::base::contact::Contact::default()).unwrap();
        let volumes =
            Volumes::new(kube::Client::new(service, "default"), checkpoint, kubelet_dir, dir.path().join("log"));
        let mut fixture = Self { dir, pod, directories: Directories::new() };
        for volume in in_use(&fixture.pod) {
            let directory = volumes.set_up(&fixture.pod, volume, fixture.dir.path(), &Facts::default()).await;
            fixture.directories.insert(volume.name.clone(), directory.unwrap());
        }
        fixture
    }

    fn mounts(&self) -> Result<mounts::Prepared, ConfigError> {
        let variables = [("EMPTY".to_owned(), String::new()), ("POD".to_owned(), "web-0".to_owned())];
        container_mounts(&self.pod, &crate::pod::containers(&self.pod)[0], &self.directories, &variables)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        linux::mount_point::unmount_below(self.dir.path()).unwrap();
    }
}

#[tokio::test]
async fn nested_mounts_get_their_mount_points() {
    let fixture = Fixture::new(json!([
        { "name": "data", "mountPath": "etc/app/cache/", "subPathExpr": "a/$(POD)" },
        { "name": "info", "mountPath": "/etc/app" },
        { "name": "info", "mountPath": "/etc/app/copy", "subPath": "name" },
        { "name": "info", "mountPath": "/etc/app/cache/deeper" },
        { "name": "tools", "mountPath": "/etc/x/../app/bin" },
    ]))
    .await;
    assert_eq!(Vec::from_iter(fixture.directories.keys()), ["data", "info"]);
    let prepared = fixture.mounts().unwrap();
    let targets = Vec::from_iter(prepared.mounts.iter().map(|mount| (mount.target.to_str().unwrap(), mount.read_only)));
    let expected =
        [("/etc/app/cache", false), ("/etc/app", true), ("/etc/app/copy", true), ("/etc/app/cache/deeper", true)];
    assert_eq!(targets, expected);
    let part = fixture.directories["data"].join("a/web-0").canonicalize().unwrap();
    assert_eq!(prepared.mounts[0].source.canonicalize().unwrap(), part);
    assert_eq!(fs::read_to_string(&prepared.mounts[2].source).unwrap(), "web-0");
    let info = &fixture.directories["info"];
    assert!(info.join("cache").is_dir() && info.join("bin").is_dir() && info.join("copy").is_file());
    assert!(!info.join("cache/deeper").exists(), "that mount point belongs in the emptyDir");
    assert_eq!(std::os::unix::fs::MetadataExt::uid(&fs::metadata(info.join("name")).unwrap()), 1000);
    assert_eq!(written_earlier(fixture.dir.path(), &declared(&fixture.pod)[1]).as_ref(), Some(info));
}

#[tokio::test]
async fn a_sub_path_that_is_not_the_container_s_own_is_refused() {
    for (expression, expected) in [
        ("$(UNSET)/$(EMPTY)/$(POD)", "missing value for EMPTY, UNSET"),
        ("/$(POD)", "subPath \"/web-0\" must be a relative path without '..'"),
        ("$(POD)/../..", "subPath \"web-0/../..\" must be a relative path without '..'"),
    ] {
        let fixture = Fixture::new(json!([{ "name": "data", "mountPath": "/d", "subPathExpr": expression }])).await;
        assert_eq!(fixture.mounts().unwrap_err().0, expected);
    }
}

#[test]
fn a_refusal_of_the_api_is_told_once_and_in_its_own_words() {
    let status = json!({ "status": "Failure", "message": "no pod uses it", "reason": "Forbidden", "code": 403 });
    let error = VolumeError::api("secret", "key")(kube::Error::Api(serde_json::from_value(status).unwrap()));
    assert_eq!(error.to_string(), "cannot read secret \"key\": no pod uses it");
    assert!(std::error::Error::source(&error).is_none(), "a FailedMount Event would append it");
}
