//! `kontiki token`: creates, lists and deletes join tokens.

use anyhow::Result;
use clap::{Args, Subcommand};
use kontiki_access::{
    operation::{Operation, tokens::Listed},
    output::{List, OutputArgs, cell, keep_private},
};
use kontiki_host::text::align;
use kontiki_pki::join::token::{self, Role};

use crate::session::ClusterArgs;

/// Flags of `kontiki token`.
#[derive(Args, Clone, Debug)]
pub struct TokenArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    #[command(subcommand)]
    pub(crate) command: TokenCommand,
}

/// Subcommands of `kontiki token`.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum TokenCommand {
    /// Create a token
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
    let session = args.target.connect().await?;
    match args.command {
        TokenCommand::Create { role, hours, uses } => {
            keep_private();
            session.perform(Operation::CreateToken { role, hours, uses }).await
        }
        TokenCommand::List(output) => output.render(&session.perform(Operation::ListTokens).await?, table),
        TokenCommand::Delete { token } => {
            let id = if token.contains(['.', '@']) { token::from_flag(&token)?.id } else { token };
            session.perform(Operation::DeleteToken { id }).await
        }
    }
}

fn table(tokens: &List<Listed>) -> String {
    let mut rows = vec![["ID", "ROLE", "STATUS", "USES LEFT", "EXPIRES"].map(str::to_owned).to_vec()];
    for Listed { id, role, status, uses_left, expires } in &tokens.items {
        let expires = if role.is_some() && expires.is_none() { "never".to_owned() } else { cell(*expires) };
        rows.push(vec![id.clone(), cell(*role), status.clone(), cell(*uses_left), expires]);
    }
    align(&rows)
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
