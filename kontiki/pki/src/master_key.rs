//! The key encryption key for Secrets. All masters share it, and it is never in the store.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

/// The key's file in a master's directory.
pub fn path(dir: &Path) -> PathBuf {
    dir.join("master.key")
}

/// Reads it from a master's directory.
pub fn read(dir: &Path) -> Result<[u8; 32]> {
    let path = path(dir);
    let key =
        fs::read(&path).with_context(|| format!("cannot read {}: copy it from another master", path.display()))?;
    key.try_into().map_err(|_| anyhow::anyhow!("{} is damaged: copy it from another master", path.display()))
}
