//! A master's `--external-address`, in a file of its directory, from which the agent on its machine inherits it.

use std::{fs, net::IpAddr, path::Path};

use anyhow::Result;
use kontiki_host::files;

const FILE: &str = "external-address";

/// What the master in `dir` was last started with.
pub fn read(dir: &Path) -> Option<IpAddr> {
    fs::read_to_string(dir.join(FILE)).ok()?.trim_end().parse().ok()
}

/// Writes or removes the file, if the address has changed.
pub fn write(dir: &Path, address: Option<IpAddr>) -> Result<()> {
    match address {
        _ if read(dir) == address => Ok(()),
        Some(address) => files::write_durably(&dir.join(FILE), format!("{address}\n").as_bytes(), 0o600),
        None => files::remove_durably(&dir.join(FILE)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_follows_the_flag() {
        let dir = tempfile::tempdir().unwrap();
        for address in [None, Some(IpAddr::from([203, 0, 113, 1])), Some(IpAddr::from([203, 0, 113, 2])), None] {
            write(dir.path(), address).unwrap();
            assert_eq!((read(dir.path()), dir.path().join(FILE).exists()), (address, address.is_some()));
        }
    }
}
