//! The join tokens that the first master writes to its directory.

use std::path::Path;

use anyhow::{Context as _, Result};
use kontiki_host::files;
use kontiki_pki::{
    join::token::{Role, Token},
    records,
};

use crate::join::JoinService;

/// The tokens of a new cluster are good for this long.
const FIRST_TOKENS_HOURS: u32 = 24;
const FIRST_NODE_TOKEN_USES: u32 = 100;
/// How many masters a new cluster's token admits. It yields all keys, and stays in shell histories, so three masters use it up.
pub const FIRST_MASTER_TOKEN_USES: u32 = 2;

/// A new cluster's tokens; their files come last, so that whoever waits for them finds a cluster that serves.
pub(crate) async fn first_tokens(dir: &Path, service: &JoinService) -> Result<()> {
    let folder = dir.join("tokens");
    files::private_folder(&folder)?;
    for (role, name, uses) in
        [(Role::Master, "master", FIRST_MASTER_TOKEN_USES), (Role::Node, "node", FIRST_NODE_TOKEN_USES)]
    {
        let (token, put) = Token::create(&service.keys(), role, FIRST_TOKENS_HOURS, uses)?;
        records::write(&service.store, vec![put]).await.context("the token could not be stored")?;
        files::write_durably(&folder.join(name), format!("{token}\n").as_bytes(), 0o600)?;
    }
    Ok(())
}
