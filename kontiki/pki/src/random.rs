//! Random IDs and bytes from the system.

use anyhow::Result;
use ring::rand::{SecureRandom, SystemRandom};

/// A new cluster or member id; never zero, which etcd's API reads as "none".
pub fn random_id() -> Result<u64> {
    Ok(u64::from_le_bytes(random()?).max(1))
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| anyhow::anyhow!("the system's random source failed"))?;
    Ok(bytes)
}
