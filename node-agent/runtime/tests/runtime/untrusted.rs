//! Images whose users, account files and links are hostile.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::Arc,
};

use node_agent_runtime::runtime::{ContainerSpec, Mount, SandboxOptions, SandboxSpec};
use rustix::fs::{CWD, FileType, Mode};

use crate::harness::{Node, TIMEOUT, node};

/// The demo image with this `USER` and a further layer, which has only `/etc` so far.
pub(crate) async fn with_layer(node: &Node, name: &str, user: &str) -> (ContainerSpec, PathBuf) {
    let (mut spec, layer) = (node.spec(name, &["id"]).await, node.dir.path().join("layers").join(name));
    fs::create_dir_all(layer.join("etc")).unwrap();
    let image = Arc::make_mut(&mut spec.image);
    image.layers.push(layer.clone());
    user.clone_into(&mut image.config.user);
    spec.security.run_as_user = None;
    (spec, layer)
}

pub(crate) async fn assert_refused(node: &Node, spec: ContainerSpec, reason: &str, words: &str) {
    let error = node.runtime.start_container("p", spec).await.unwrap_err();
    assert!(error.reason() == reason && error.to_string().contains(words), "{}: {error}", error.reason());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_images_users_and_account_files_are_checked() {
    let node = node().await;
    node.pod("p").await;
    for (name, user) in [("number", "4294967295"), ("name", "marker")] {
        let (mut spec, layer) = with_layer(&node, name, user).await;
        fs::write(layer.join("etc/passwd"), "marker:x:4294967295:7::/:\n").unwrap();
        spec.security.run_as_non_root = true;
        assert_refused(&node, spec, "CreateContainerConfigError", "4294967295 is not between 0 and 2147483647").await;
    }
    for file in ["passwd", "group"] {
        let (spec, layer) = with_layer(&node, file, "7").await;
        let null = rustix::fs::makedev(1, 3);
        rustix::fs::mknodat(CWD, layer.join("etc").join(file), FileType::CharacterDevice, Mode::RUSR, null).unwrap();
        assert_refused(&node, spec, "CreateContainerConfigError", &format!("/etc/{file} is not a regular file")).await;
    }
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_cannot_send_a_volume_into_proc_or_over_the_root() {
    let node = node().await;
    node.pod("p").await;
    let volume = node.dir.path().join("volume");
    fs::create_dir(&volume).unwrap();
    for (name, to) in [("proc", "/proc"), ("settings", "../proc/sys/kernel"), ("root", "/")] {
        let (mut spec, layer) = with_layer(&node, name, "7").await;
        symlink(to, layer.join("data")).unwrap();
        spec.mounts = vec![Mount::new(&volume, "/data", false)];
        assert_refused(&node, spec, "CreateContainerError", "mount path /data leads to /proc or to the root").await;
    }
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_working_directory_outside_the_container_is_refused() {
    let node = node().await;
    let options = SandboxOptions { share_pid: true, ..SandboxOptions::default() };
    let sandbox = SandboxSpec { uid: "p".to_owned(), hostname: "p".to_owned(), ..SandboxSpec::default() };
    node.runtime.run_pod_sandbox(sandbox, options).await.unwrap();
    let mut spec = node.spec("main", &["sleep", "600"]).await;
    spec.working_dir = Some("/work".to_owned());
    let container = node.start("p", &spec).await;
    let work = Path::new("/proc").join(crate::harness::pid(&container).to_string()).join("root/work");
    fs::remove_dir(&work).unwrap();
    // The empty root of the pod's own first process.
    symlink("/proc/1/root", work).unwrap();
    let ran = node.runtime.exec_sync("p", &container.id, vec!["/demo".to_owned(), "id".to_owned()], TIMEOUT).await;
    assert!(ran.is_err_and(|error| error.to_string().contains("the working directory is outside the container")));
    node.finish().await;
}
