//! Combines a starting master's flags with the settings that it shares with the others.

use std::sync::Arc;

use anyhow::{Result, ensure};
use kontiki_pki::identity::Master;
use kontiki_upgrade::settings::{
    Scope, Setting,
    flags::{self, Flags},
    keeper::Keeper,
};
use store::Store;

use crate::{args::ServerArgs, checks::check_flags, own_settings, settings::SharedSettings};

const INHERITED: &str =
    "this master cannot start with its flags and the cluster's settings, which `kontiki config` changes";

/// The arguments that this master runs with: its own flags, and the last settings that it had from its cluster.
pub(super) fn resolve(own: ServerArgs, keeper: &Keeper) -> Result<ServerArgs> {
    let flags = keeper.start(own_settings::of(&own))?;
    let mut args = match flags == keeper.own().flags {
        true => own,
        false => {
            let mut args: ServerArgs = flags::parse(&flags)?;
            args.backup.saved_flags = own.backup.saved_flags;
            args.analysis = own.analysis;
            args.dir = own.dir;
            args.tie_breaker = own.tie_breaker;
            args
        }
    };
    let is_inheriting = flags != keeper.own().flags;
    check_flags(&args).map_err(|error| if is_inheriting { error.context(INHERITED) } else { error })?;

    let running = keeper.running();
    let saved = &mut args.backup.saved_flags;
    for (key, words) in flags.into_iter().filter(|(key, _)| Scope::Masters.has(key)) {
        if running.get(&key).is_some_and(|setting| !setting.files.is_empty()) {
            saved.files.insert(key.clone(), words.concat().into());
        }
        saved.values.insert(key, words);
    }
    Ok(args)
}

/// This master's access to the cluster's settings. A new cluster takes those for its nodes from the master's configuration file.
pub(super) fn shared(
    store: &Store,
    master: &Master,
    master_key: [u8; 32],
    args: &ServerArgs,
    keeper: &Arc<Keeper>,
) -> SharedSettings {
    let is_new_cluster = master.first && !args.dir.join("tokens/node").exists();
    let saved = args.backup.saved_flags.values.iter().filter(|_| is_new_cluster);
    SharedSettings {
        store: store.clone(),
        dir: args.dir.clone(),
        master: master.clone(),
        master_key,
        keeper: keeper.clone(),
        of_first_machine: saved.map(|(key, words)| (key.clone(), Setting::of_words(words.clone()))).collect(),
        check_flags: check,
        refused: Default::default(),
    }
}

fn check(flags: &Flags, store: &Store) -> Result<()> {
    let mut args: ServerArgs = flags::parse(flags)?;
    // The configuration file may say otherwise, and a start ignores that.
    args.tie_breaker = false;

    // A store that is over its quota could not take the change back.
    let size = store.status().state_bytes;
    ensure!(size < args.quota_backend_bytes, "--quota-backend-bytes must exceed the store's size, {size} bytes");
    check_flags(&args)
}
