//! `kontiki revoke`: revokes certificates on every master, and lists revocations.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use client::Kubeconfig;
use kontiki_access::{
    operation::{Operation, revocations::Revocation},
    output::{List, OutputArgs},
};
use kontiki_host::text::align;

use crate::{
    local_credentials,
    session::{ClusterArgs, Session},
};

/// Flags of `kontiki revoke`.
#[derive(Args, Clone, Debug)]
pub struct RevokeArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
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
    List(OutputArgs),
}

/// Runs one of the commands, and returns what to print.
pub async fn run(args: RevokeArgs) -> Result<String> {
    let session = args.target.connect().await?;
    let operation = match args.command {
        RevokeCommand::List(output) => {
            return output.render(&session.perform(Operation::ListRevocations).await?, table);
        }
        RevokeCommand::Node { name } => Operation::RevokeNode { name },
        RevokeCommand::User { name } => Operation::RevokeUser { name },
        RevokeCommand::Certificate { file } => Operation::RevokeCertificate { pem: read_certificate(&file)? },
        RevokeCommand::Master { name } => Operation::RevokeMaster { name },
    };
    let done = session.perform::<String>(operation).await;

    // A revocation by a wrong clock fails, and has taken effect all the same.
    let Session::Master(admin) = &session else { return done };
    let replaced = local_credentials::replace_revoked(admin).await;
    let done = done?;
    let replaced = replaced?.into_iter().map(|path| format!("\n{} has a new certificate.", path.display()));
    Ok(done + &replaced.collect::<String>())
}

/// A PEM file, or the one client certificate in a kubeconfig.
fn read_certificate(file: &Path) -> Result<String> {
    let shown = file.display();
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {shown}"))?;
    if let Some(block) = kontiki_pki::pem_blocks(&text).into_iter().find(|block| block.contains("BEGIN CERTIFICATE-")) {
        return Ok(block);
    }
    // The parser's error would quote the file, which may be a private key.
    let kubeconfig = Kubeconfig::read(file).ok();
    let accesses =
        kubeconfig.with_context(|| format!("{shown} is neither a PEM certificate nor a kubeconfig"))?.masters();
    let mut found: Vec<Vec<u8>> = accesses.into_iter().filter_map(|access| Some(access.identity?.0)).collect();
    found.dedup();
    ensure!(found.len() == 1, "{shown} must hold exactly one inline client certificate: name a PEM file instead");
    Ok(String::from_utf8(found.concat())?)
}

fn table(revocations: &List<Revocation>) -> String {
    let mut rows = vec![["KIND", "NAME", "REVOKED", "KEY"].map(str::to_owned).to_vec()];
    for Revocation { kind, name, revoked, key } in &revocations.items {
        let when = revoked.map_or_else(|| "Node deleted".to_owned(), |time| time.to_string());
        rows.push(vec![kind.clone(), name.clone(), when, key.as_deref().unwrap_or("all").to_owned()]);
    }
    align(&rows)
}
