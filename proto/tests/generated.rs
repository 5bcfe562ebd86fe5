//! Checks that `src/generated` is what the .proto files compile to. With `UPDATE_EXPECT` set, as by `make grpc`, rewrites it.

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::path::Path;
use std::{env, fs, io};

/// The messages that the agent keeps in its records, as JSON.
const STORED: [&str; 5] = [
    ".kubelet.device_plugin.Allocation",
    ".kubelet.device_plugin.CdiDevice",
    ".kubelet.device_plugin.DeviceFile",
    ".kubelet.device_plugin.HostMount",
    ".kubelet.dra.ClaimedDevice",
];
const SERDE: &str = r#"#[derive(serde::Serialize, serde::Deserialize)] #[serde(default, rename_all = "camelCase")]"#;

/// Compiles the protobuf definitions without protoc.
fn generate(directory: &Path) -> Result<(), Box<dyn Error>> {
    let files = [
        "etcd/kv.proto",
        "etcd/rpc.proto",
        "etcd/lock.proto",
        "etcd/election.proto",
        "grpc/health.proto",
        "kontiki/raft.proto",
        "kubelet/csi.proto",
        "kubelet/device_plugin.proto",
        "kubelet/dra.proto",
        "kubelet/pod_resources.proto",
        "kubelet/registration.proto",
    ];
    let descriptors = protox::compile(files, [concat!(env!("CARGO_MANIFEST_DIR"), "/proto")])?;
    let mut builder = tonic_prost_build::configure().bytes(".").btree_map(".kubelet");
    for message in STORED {
        builder = builder.type_attribute(message, SERDE);
    }
    Ok(builder.out_dir(directory).compile_fds(descriptors)?)
}

fn files(directory: &Path) -> io::Result<BTreeMap<OsString, String>> {
    let read = |entry: fs::DirEntry| Ok((entry.file_name(), fs::read_to_string(entry.path())?));
    fs::read_dir(directory)?.map(|entry| entry.and_then(read)).collect()
}

#[test]
fn the_generated_code_is_current() -> Result<(), Box<dyn Error>> {
    let (directory, scratch) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src/generated"), tempfile::tempdir()?);
    generate(scratch.path())?;
    let (fresh, committed) = (files(scratch.path())?, files(&directory)?);
    let mut stale = Vec::from_iter(fresh.keys().filter(|name| !committed.contains_key(*name)));
    stale.extend(committed.keys().filter(|name| fresh.get(*name) != committed.get(*name)));
    assert!(stale.is_empty() || env::var_os("UPDATE_EXPECT").is_some(), "{stale:?} are out of date: run `make grpc`");
    for name in stale {
        match fresh.get(name) {
            Some(text) => fs::write(directory.join(name), text)?,
            None => fs::remove_file(directory.join(name))?,
        }
    }
    Ok(())
}
