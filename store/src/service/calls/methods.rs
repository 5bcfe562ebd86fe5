//! The methods of the client port, the most frequent first.

use super::{Method, UNARY};

const SERVER_STREAM: &str = "server_stream";
const BIDI_STREAM: &str = "bidi_stream";

pub(super) static METHODS: [Method; 51] = [
    Method::new("/etcdserverpb.KV/Range", UNARY),
    Method::new("/etcdserverpb.KV/RangeStream", SERVER_STREAM),
    Method::new("/etcdserverpb.KV/Put", UNARY),
    Method::new("/etcdserverpb.KV/DeleteRange", UNARY),
    Method::new("/etcdserverpb.KV/Txn", UNARY),
    Method::new("/etcdserverpb.KV/Compact", UNARY),
    Method::new("/etcdserverpb.Watch/Watch", BIDI_STREAM),
    Method::new("/etcdserverpb.Lease/LeaseGrant", UNARY),
    Method::new("/etcdserverpb.Lease/LeaseRevoke", UNARY),
    Method::new("/etcdserverpb.Lease/LeaseKeepAlive", BIDI_STREAM),
    Method::new("/etcdserverpb.Lease/LeaseTimeToLive", UNARY),
    Method::new("/etcdserverpb.Lease/LeaseLeases", UNARY),
    Method::new("/etcdserverpb.Cluster/MemberAdd", UNARY),
    Method::new("/etcdserverpb.Cluster/MemberRemove", UNARY),
    Method::new("/etcdserverpb.Cluster/MemberUpdate", UNARY),
    Method::new("/etcdserverpb.Cluster/MemberList", UNARY),
    Method::new("/etcdserverpb.Cluster/MemberPromote", UNARY),
    Method::new("/etcdserverpb.Maintenance/Alarm", UNARY),
    Method::new("/etcdserverpb.Maintenance/Status", UNARY),
    Method::new("/etcdserverpb.Maintenance/Defragment", UNARY),
    Method::new("/etcdserverpb.Maintenance/Hash", UNARY),
    Method::new("/etcdserverpb.Maintenance/HashKV", UNARY),
    Method::new("/etcdserverpb.Maintenance/Snapshot", SERVER_STREAM),
    Method::new("/etcdserverpb.Maintenance/MoveLeader", UNARY),
    Method::new("/etcdserverpb.Maintenance/Downgrade", UNARY),
    Method::new("/etcdserverpb.Auth/AuthEnable", UNARY),
    Method::new("/etcdserverpb.Auth/AuthDisable", UNARY),
    Method::new("/etcdserverpb.Auth/AuthStatus", UNARY),
    Method::new("/etcdserverpb.Auth/Authenticate", UNARY),
    Method::new("/etcdserverpb.Auth/UserAdd", UNARY),
    Method::new("/etcdserverpb.Auth/UserGet", UNARY),
    Method::new("/etcdserverpb.Auth/UserList", UNARY),
    Method::new("/etcdserverpb.Auth/UserDelete", UNARY),
    Method::new("/etcdserverpb.Auth/UserChangePassword", UNARY),
    Method::new("/etcdserverpb.Auth/UserGrantRole", UNARY),
    Method::new("/etcdserverpb.Auth/UserRevokeRole", UNARY),
    Method::new("/etcdserverpb.Auth/RoleAdd", UNARY),
    Method::new("/etcdserverpb.Auth/RoleGet", UNARY),
    Method::new("/etcdserverpb.Auth/RoleList", UNARY),
    Method::new("/etcdserverpb.Auth/RoleDelete", UNARY),
    Method::new("/etcdserverpb.Auth/RoleGrantPermission", UNARY),
    Method::new("/etcdserverpb.Auth/RoleRevokePermission", UNARY),
    Method::new("/v3lockpb.Lock/Lock", UNARY),
    Method::new("/v3lockpb.Lock/Unlock", UNARY),
    Method::new("/v3electionpb.Election/Campaign", UNARY),
    Method::new("/v3electionpb.Election/Proclaim", UNARY),
    Method::new("/v3electionpb.Election/Leader", UNARY),
    Method::new("/v3electionpb.Election/Observe", SERVER_STREAM),
    Method::new("/v3electionpb.Election/Resign", UNARY),
    Method::new("/grpc.health.v1.Health/Check", UNARY),
    Method::new("/grpc.health.v1.Health/Watch", SERVER_STREAM),
];

#[cfg(test)]
mod tests {
    use super::*;

    const CONTRACTS: [&str; 4] = [
        include_str!("../../../../proto/proto/etcd/rpc.proto"),
        include_str!("../../../../proto/proto/etcd/lock.proto"),
        include_str!("../../../../proto/proto/etcd/election.proto"),
        include_str!("../../../../proto/proto/grpc/health.proto"),
    ];

    #[test]
    fn no_method_of_the_contracts_is_missing() {
        let mut expected = Vec::new();
        for contract in CONTRACTS {
            let (mut package, mut service) = ("", "");
            for line in contract.lines().map(str::trim) {
                if let Some(name) = line.strip_prefix("package ") {
                    package = name.trim_end_matches(';');
                } else if let Some(name) = line.strip_prefix("service ") {
                    service = name.trim_end_matches(" {");
                } else if let Some((name, shape)) = line.strip_prefix("rpc ").and_then(|rpc| rpc.split_once('(')) {
                    let kind = match (shape.starts_with("stream "), shape.contains("(stream ")) {
                        (false, false) => UNARY,
                        (false, true) => SERVER_STREAM,
                        (true, _) => BIDI_STREAM,
                    };
                    expected.push((format!("/{package}.{service}/{name}"), kind));
                }
            }
        }
        let counted: Vec<_> = METHODS.iter().map(|method| (method.path.to_owned(), method.kind)).collect();
        assert_eq!(counted, expected);
    }
}
