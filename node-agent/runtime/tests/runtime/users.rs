//! Containers that do not run as root.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
};

use node_agent_runtime::runtime::{ContainerSpec, Mount, Security};

use crate::harness::{Node, node, pid, status_field};

async fn as_user(node: &Node, name: &str, words: &[&str]) -> ContainerSpec {
    let security = Security { run_as_user: Some(1000), run_as_group: Some(3000), ..Security::default() };
    ContainerSpec { security, ..node.spec(name, words).await }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_runtime_creates_is_usable_by_any_user() {
    let node = node().await;
    node.pod("p").await;
    let (volume, file) = (node.dir.path().join("volume"), node.dir.path().join("file"));
    fs::create_dir(&volume).unwrap();
    fs::write(&file, "").unwrap();
    let mut spec = as_user(&node, "main", &["sleep", "600"]).await;
    spec.working_dir = Some("/work/here".to_owned());
    spec.mounts = vec![Mount::new(&file, "/new/deep/inner/file", true), Mount::new(&volume, "/new/deep", false)];
    let pid = pid(&node.start("p", &spec).await);
    for path in ["", "new", "new/deep/inner", "work", "work/here", "dev"] {
        let found = fs::metadata(format!("/proc/{pid}/root/{path}")).unwrap();
        assert_eq!((found.mode() & 0o7777, found.uid(), found.gid()), (0o755, 0, 0), "/{path}");
    }
    for (name, path) in [("out", "/dev/stdout"), ("err", "/dev/stderr"), ("shm", "/dev/shm/a"), ("null", "/dev/null")] {
        let (exit, text) = node.run("p", &as_user(&node, name, &["write", path, "written\n"]).await).await;
        assert_eq!((exit.code, text.is_empty()), (0, !path.contains("std")), "{path}: {text}");
    }
    let mut spec = as_user(&node, "home", &["env"]).await;
    spec.env = vec![("HOME".to_owned(), String::new())];
    assert!(node.run("p", &spec).await.1.contains("HOME=/\n"));
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_the_image_that_a_volume_hides_does_not_block_a_mount_below_it() {
    let node = node().await;
    node.pod("p").await;
    let [outer, inner] = ["outer", "inner"].map(|name| node.dir.path().join(name));
    fs::create_dir(&outer).unwrap();
    fs::write(&inner, "found\n").unwrap();
    let mut spec = as_user(&node, "main", &["cat", "/etc/passwd/inner"]).await;
    spec.mounts = vec![Mount::new(&inner, "/etc/passwd/inner", true), Mount::new(&outer, "/etc", false)];
    assert_eq!(node.run("p", &spec).await.1, "found\n");
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_capability_is_granted_within_the_pods_capabilities_and_no_other() {
    let node = node().await;
    node.pod("p").await;
    let program = node.dir.path().join("program");
    fs::copy(node.spec("x", &[]).await.image.layers[0].join("demo"), &program).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    // Revision 2 with the effective bit; CAP_NET_BIND_SERVICE is permitted.
    let value: Vec<u8> = [0x0200_0001_u32, 0x400, 0, 0, 0].into_iter().flat_map(u32::to_le_bytes).collect();
    rustix::fs::setxattr(&program, "security.capability", &value, rustix::fs::XattrFlags::empty()).unwrap();
    for (name, command, escalation, expected) in [
        ("a", "/capable", false, 0x400),
        ("b", "/capable", true, 0x400),
        ("c", "/demo", false, 0),
        ("d", "/demo", true, 0),
    ] {
        let mut spec = as_user(&node, name, &["id"]).await;
        spec.command = vec![command.to_owned()];
        spec.mounts = vec![Mount::new(&program, "/capable", true)];
        spec.security.allow_privilege_escalation = escalation;
        let (_, status) = node.run("p", &spec).await;
        for set in ["CapPrm", "CapEff"] {
            assert_eq!(status_field(&status, set), format!("{expected:016x}"), "{set} of {name}");
        }
    }
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_primary_group_and_mount_options_are_applied() {
    let node = node().await;
    node.pod("p").await;
    let mut spec = as_user(&node, "main", &["cat", "/proc/self/status", "/proc/self/mounts"]).await;
    spec.security.supplemental_groups = vec![2000];
    spec.mounts = vec![Mount::new(node.dir.path().join("images"), "/data", true)];
    spec.keep_primary_group = true;
    spec.mount_options.insert("/data".into(), ["noexec", "nodev", "nosuid"].map(str::to_owned).into());
    let (_, text) = node.run("p", &spec).await;
    assert_eq!(status_field(&text, "Groups"), "2000 3000");
    assert!(text.lines().any(|line| line.contains(" /data ") && line.contains("nosuid,nodev,noexec")), "{text}");
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_may_have_many_layers_and_one_of_them_twice() {
    let node = node().await;
    node.pod("p").await;
    let mut spec = as_user(&node, "main", &["cat", "/0", "/126", "/last"]).await;
    let mut image = (*spec.image).clone();
    for number in (0..127).chain([5]) {
        let layer = node.dir.path().join(format!("layers/{number}"));
        fs::create_dir_all(&layer).unwrap();
        for file in [number.to_string(), "last".to_owned()] {
            fs::write(layer.join(file), format!("{number}\n")).unwrap();
        }
        image.layers.push(layer);
    }
    spec.image = image.into();
    assert_eq!(node.run("p", &spec).await.1, "0\n126\n5\n");
    node.finish().await;
}
