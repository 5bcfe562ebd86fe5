//! Flags of the commands that manage tokens, certificates and keys.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::join::token::Role;

/// Whose keys a command uses.
#[derive(Args, Clone, Debug)]
pub(crate) struct AdminArgs {
    /// A master's directory, or that of a cluster of `kontiki up` [default: /var/lib/kontiki/server, or else .kontiki]
    #[arg(long, global = true, env = "KONTIKI_SERVER_DIR")]
    pub(crate) dir: Option<PathBuf>,
}

/// Flags of `kontiki token`.
#[derive(Args, Clone, Debug)]
pub(crate) struct TokenArgs {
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
    List,
    /// Delete a token, so that nothing more joins with it
    Delete {
        /// Its ID, the whole token, or @FILE that holds it
        #[arg(allow_hyphen_values = true)]
        token: String,
    },
}

/// Flags of `kontiki revoke`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    pub(crate) target: AdminArgs,
    #[command(subcommand)]
    pub(crate) command: RevokeCommand,
}

/// What can be revoked.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum RevokeCommand {
    /// All certificates of a node; its Node object stays
    Node {
        /// The node's name
        name: String,
    },
    /// All certificates issued to a user of the API so far
    User {
        /// The common name; kubernetes-admin is the administrator
        name: String,
    },
    /// One client certificate of the API or of etcd's API, and its renewals
    Certificate {
        /// A PEM file, or a kubeconfig
        file: PathBuf,
    },
    /// A master's client certificates: admin, kubelet-client and etcd-client
    Master {
        /// The master's name
        name: String,
    },
    /// List what is revoked
    List,
}

/// Flags of `kontiki rotate`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RotateArgs {
    #[command(flatten)]
    pub(crate) target: AdminArgs,
    #[command(subcommand)]
    pub(crate) command: RotateCommand,
}

/// What can be rotated. Each command is safe to interrupt and repeat.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum RotateCommand {
    /// Encrypt all Secrets with a new key, and retire the old one
    SecretsKey,
    /// Sign service account tokens with a new key; old tokens stay valid until --retire
    ServiceAccountKey(RetireArgs),
    /// Move to three new CAs; the old ones stay trusted until --retire
    Ca(RetireArgs),
}

/// The last step of a rotation.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct RetireArgs {
    /// Finish the rotation in progress by dropping the old key, unless something still depends on it
    #[arg(long)]
    pub(crate) retire: bool,
    /// Drop it even so
    #[arg(long, requires = "retire")]
    pub(crate) force: bool,
}
