//! Clusters that reach no registry and no name server, and the images that they run instead.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use nix::sched::{CloneFlags, unshare};

use crate::{Cluster, command::succeed};

/// The archive of an image that `tools/test-images` builds: `busybox`, `debian`, `nginx`, `redis`, `postgresql` or `perl`.
///
/// # Panics
/// When it has not been built.
pub fn image_archive(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../target/tools/images/{name}.tar"));
    assert!(path.exists(), "{} is missing: run tools/test-images", path.display());
    path
}

/// Moves the calling thread into a new network namespace that has only a loopback. Threads and processes that it starts follow.
///
/// # Panics
/// Without root.
pub fn close_network() {
    unshare(CloneFlags::CLONE_NEWNET).expect("making a network namespace needs root");
    succeed(Command::new("ip").args(["link", "set", "lo", "up"]));
}

/// Calls [`close_network`], then starts one master and the worker `w1`, with the images `busybox:1` and `debian:12`.
///
/// # Panics
/// When the cluster does not start.
pub fn one_node(program: impl Into<PathBuf>) -> Cluster {
    close_network();
    let cluster = Cluster::up(program, &["--masters", "1", "--workers", "1"]);
    for name in ["busybox", "debian"] {
        add_image(&cluster, name);
    }
    cluster
}

/// Gives all nodes the image of an [`image_archive`].
///
/// # Panics
/// When it has not been built.
pub fn add_image(cluster: &Cluster, name: &str) {
    let images = cluster.dir().join("images");
    fs::create_dir_all(&images).expect("the cluster's directory is writable");
    // The node must not see half an archive.
    let partial = cluster.dir().join("partial");
    fs::copy(image_archive(name), &partial).expect("the archive is copied");
    fs::rename(&partial, images.join(format!("{name}.tar"))).expect("the archive is moved");
}
