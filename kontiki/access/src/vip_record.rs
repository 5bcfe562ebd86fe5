//! The row in which each master publishes its `--api-vip`.

use std::net::IpAddr;

use kontiki_host::files::Format;
use serde::{Deserialize, Serialize};

/// The prefix of the rows: one for each master that has the flag, by member ID.
pub(crate) const ROWS: &str = "/kontiki/api-vip/";

#[derive(Serialize, Deserialize)]
struct Record {
    format: Format,
    address: IpAddr,
}

/// The key of a master's row.
pub fn row(member_id: u64) -> String {
    format!("{ROWS}{member_id:016x}")
}

/// The address in a row.
pub fn decode(value: &[u8]) -> Option<IpAddr> {
    serde_json::from_slice::<Record>(value).ok().map(|record| record.address)
}

/// The value of a row with this address.
pub fn encode(address: IpAddr) -> Option<Vec<u8>> {
    serde_json::to_vec(&Record { format: Format, address }).ok()
}
