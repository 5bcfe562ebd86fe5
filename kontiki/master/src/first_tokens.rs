//! The join tokens that the first master writes to its directory.

use std::path::Path;

use anyhow::{Context as _, Result};
use kontiki_host::files;
use kontiki_pki::{
    join::{
        service::JoinService,
        token::{Role, Token},
    },
    records,
};
use store::Proposal;

/// The tokens of a new cluster are good for this long and for this many machines.
const FIRST_TOKENS_HOURS: u32 = 24;
const FIRST_TOKENS_USES: u32 = 100;

/// A new cluster's tokens; their files come last, so that whoever waits for them finds a cluster that serves.
pub(crate) async fn first_tokens(dir: &Path, service: &JoinService) -> Result<()> {
    let folder = dir.join("tokens");
    files::private_folder(&folder)?;
    for (role, name) in [(Role::Master, "master"), (Role::Node, "node")] {
        let (token, put) = Token::create(&service.keys(), role, FIRST_TOKENS_HOURS, FIRST_TOKENS_USES)?;
        let stored = service.store.txn(records::txn(Vec::new(), vec![put]), Proposal::default()).await;
        stored.context("the token could not be stored")?;
        files::write_durably(&folder.join(name), format!("{token}\n").as_bytes(), 0o600)?;
    }
    Ok(())
}
