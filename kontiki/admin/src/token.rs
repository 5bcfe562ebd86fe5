//! `kontiki token`: creates, lists and deletes join tokens.

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use jiff::Timestamp;
use kontiki_access::{
    admin::Admin,
    output::{List, OutputArgs, cell, keep_private},
};
use kontiki_host::text::align;
use kontiki_pki::{
    join::token::{self, Record, Role},
    records::{self, TOKENS},
};
use serde::Serialize;

use crate::master_dir::AdminArgs;

/// Flags of `kontiki token`.
#[derive(Args, Clone, Debug)]
pub struct TokenArgs {
    #[command(flatten)]
    pub(crate) target: AdminArgs,
    #[command(subcommand)]
    pub(crate) command: TokenCommand,
}

/// Subcommands of `kontiki token`.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum TokenCommand {
    /// Create a token; run it on a master
    Create {
        /// The role of the machines that may join with it
        #[arg(long, value_enum, default_value_t = Role::Node)]
        role: Role,
        /// Hours until it expires
        #[arg(long, default_value_t = 24)]
        hours: u32,
        /// How many machines may join with it
        #[arg(long, default_value_t = 1)]
        uses: u32,
    },
    /// List the tokens, without their secrets
    List(OutputArgs),
    /// Delete a token, so that nothing more joins with it
    Delete {
        /// Its ID, the whole token, or @FILE that holds it
        #[arg(allow_hyphen_values = true)]
        token: String,
    },
}

/// Runs one of the commands, and returns what to print.
pub async fn run(args: TokenArgs) -> Result<String> {
    let admin = args.target.connect().await?;
    match args.command {
        TokenCommand::Create { role, hours, uses } => {
            keep_private();
            Ok(admin.create_token(role, hours, uses).await?.to_string())
        }
        TokenCommand::List(output) => output.render(&list(&admin).await?, table),
        TokenCommand::Delete { token } => delete(&admin, &token).await,
    }
}

/// Of a damaged token, only the ID is known.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    id: String,
    role: Option<Role>,
    status: &'static str,
    uses_left: Option<u32>,
    expires: Option<Timestamp>,
}

async fn list(admin: &Admin) -> Result<List<Listed>> {
    let now = apimachinery::clock::since_epoch().as_secs();
    let mut items = Vec::new();
    for row in admin.range(records::all(TOKENS)).await? {
        let record = serde_json::from_slice::<Record>(&row.value).ok();
        let record = record.as_ref();
        let status = match record {
            None => "damaged",
            Some(record) if record.expires <= now => "expired",
            Some(record) if record.uses_left == 0 => "used up",
            Some(_) => "valid",
        };
        items.push(Listed {
            id: records::name_of(&row, TOKENS),
            role: record.map(|record| record.role),
            status,
            uses_left: record.map(|record| record.uses_left),
            expires: record.and_then(|record| Timestamp::from_second(record.expires.try_into().ok()?).ok()),
        });
    }
    Ok(List { items })
}

fn table(tokens: &List<Listed>) -> String {
    let mut rows = vec![["ID", "ROLE", "STATUS", "USES LEFT", "EXPIRES"].map(str::to_owned).to_vec()];
    for Listed { id, role, status, uses_left, expires } in &tokens.items {
        let expires = if role.is_some() && expires.is_none() { "never".to_owned() } else { cell(*expires) };
        rows.push(vec![id.clone(), cell(*role), (*status).to_owned(), cell(*uses_left), expires]);
    }
    align(&rows)
}

/// `given` is an ID, a whole token, or `@FILE` with one.
async fn delete(admin: &Admin, given: &str) -> Result<String> {
    let id = if given.contains(['.', '@']) { token::from_flag(given)?.id } else { given.to_owned() };
    let key = format!("{TOKENS}{id}");
    admin.get(&key).await?.with_context(|| format!("there is no token {id:?}: `kontiki token list` shows the IDs"))?;
    admin.write(vec![records::delete(records::one(&key))]).await?;
    Ok(format!("Token {} is deleted. Machines that joined with it stay in the cluster.", id.escape_debug()))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    #[test]
    fn token_commands_take_their_directory_anywhere_and_ids_that_begin_with_a_hyphen() {
        let command = TokenArgs::augment_args(clap::Command::new("token"));
        for line in ["create --dir d --role master --hours 1 --uses 2", "--dir d list", "delete -aB_c123 --dir d"] {
            let matches = command.clone().try_get_matches_from(format!("token {line}").split(' ')).unwrap();
            let args = TokenArgs::from_arg_matches(&matches).unwrap();
            assert_eq!(args.target.dir, Some("d".into()), "{line}");
        }
    }
}
