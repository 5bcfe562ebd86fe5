//! A rollback needs the former binary to read what the new one wrote, so formats change only with the feature level.

use std::fs;

use crate::{complain, root};

/// The formats that masters and agents write at feature level 2.
const FORMATS: &str = "
    apiserver/src/registry/storage/encryption.rs: const VERSION: u8 = 1;
    api/kontiki/src/revocation.rs: const FORMAT: u32 = 1;
    ingress/src/route_table/format.rs: const FORMAT: u32 = 14;
    ingress/src/table_watch/last_table.rs: const FORMAT: u32 = 3;
    kontiki/backup/src/archive.rs: const FORMAT: u32 = 4;
    kontiki/master/src/manifests/claims.rs: const FORMAT: u32 = 7;
    kontiki/pki/src/identity.rs: const FORMAT: u32 = 1;
    kontiki/pki/src/keys.rs: const ROW_FORMAT: u8 = 1;
    node-agent/network/src/network/firewall.rs: const FORMAT: u32 = 1;
    node-agent/network/src/network/gateway/forwarding.rs: const FORMAT: u32 = 1;
    node-agent/network/src/network/wireguard/keys.rs: const FORMAT: u32 = 6;
    node-agent/runtime/src/image/index.rs: const VERSION: u32 = 2;
    node-agent/shim/src/protocol.rs: const VERSION: u32 = 4;
    node-agent/src/base/checkpoint/file.rs: const FORMAT: u32 = 3;
    node-agent/src/devices/records.rs: const FORMAT: u32 = 9;
    node-agent/src/volumes/manager/records.rs: const VERSION: u32 = 1;
    store/src/config.rs: const DATA_DIR_FORMAT: u32 = 1;
    store/src/config.rs: const ROW_FORMAT: u32 = 1;
    store/src/storage/wal/segment.rs: const FORMAT: u32 = 1;
";

#[test]
fn the_formats_of_the_current_feature_level_stay() {
    let rows = FORMATS.lines().filter_map(|row| row.trim().split_once(": "));
    let has = |file: &str, line: &str| fs::read_to_string(root().join(file)).is_ok_and(|text| text.contains(line));
    let offences: Vec<_> =
        rows.filter(|(file, line)| !has(file, line)).map(|(file, it)| format!("{file}: {it}")).collect();
    complain("keep writing these until a higher feature level is committed (docs/decisions/0086)", &offences);
}
