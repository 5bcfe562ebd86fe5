//! Compiles the contracts without protoc.

use tonic_prost_build::manual::{Builder, Method, Service};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let files = [
        "etcd/kv.proto",
        "etcd/rpc.proto",
        "etcd/lock.proto",
        "etcd/election.proto",
        "grpc/health.proto",
        "kontiki/raft.proto",
    ];
    let descriptors = protox::compile(files, ["proto"])?;
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;

    // The Watch service once more, for a server that encodes an event once for all who wait for it.
    let watch = Method::builder().name("watch").route_name("Watch").client_streaming().server_streaming();
    let watch = watch.input_type("crate::etcdserverpb::WatchRequest").output_type("crate::encoded::WatchAnswer");
    let service = Service::builder().name("Watch").package("etcdserverpb");
    let service = service.method(watch.codec_path("tonic_prost::ProstCodec").build()).build();
    Builder::new().build_client(false).compile(&[service]);
    Ok(())
}
