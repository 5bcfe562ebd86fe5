//! `kontiki install --secret`: turns flags that are the same on every machine into `--init`, or into `--join` and `--token`.
//!
//! The master at the first address of `--join` creates the cluster, and only once every other master there reports that it has no
//! cluster either. Silence is no such report, so a first master with an empty disk cannot create a second cluster.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_access::admin::Admin;
use kontiki_config::Service;
use kontiki_host::machine;
use kontiki_master::ServerArgs;
use kontiki_pki::{
    identity::Master,
    join::{
        secret::Secret,
        token::{Role, Token},
    },
    records::{self, TOKENS},
};

use super::{
    Plan,
    args::{InstallArgs, SecretArgs},
};
use rendezvous::{Masters, Outcome, Part};

mod rendezvous;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The masters' secret yields all keys, and pods may be able to read it. The masters are waiting when its time begins.
const MASTER_HOURS: u32 = 1;
const NODE_HOURS: u32 = 24;
const NODE_USES: u32 = 100;
const HAS_CLUSTER: &str = "This machine stays in the cluster that it has";

/// The secrets for the two roles. A node need not have the masters' secret.
struct Secrets {
    master: Option<Secret>,
    node: Secret,
}

impl Secrets {
    /// Reads each flag once, since its file may be a pipe. Returns `None` if neither is given.
    fn read(flags: &SecretArgs) -> Result<Option<Self>> {
        let master = flags.secret.as_deref().map(Secret::from_flag).transpose().context("--secret")?;
        let agent = flags.agent_secret.as_deref().map(Secret::from_flag).transpose().context("--agent-secret")?;
        if let (Some(master), Some(agent)) = (&master, &agent) {
            ensure!(
                master.id(Role::Master) != agent.id(Role::Master),
                "--agent-secret equals --secret, so it would admit masters too: make another with `openssl rand -hex 32`"
            );
        }

        let node = agent.or_else(|| master.clone());
        Ok(node.map(|node| Self { master, node }))
    }
}

/// What the first master needs to admit the other machines.
pub(super) struct Unattended {
    master_secret: Secret,
    node_secret: Secret,
    other_masters: u32,
}

impl Unattended {
    /// Waits for the cluster if there is a secret, and rewrites `args`. Only the first master gets a result.
    pub(super) async fn prepare(args: &mut InstallArgs, say: &mut dyn FnMut(&str)) -> Result<Option<Self>> {
        let flags = args.secrets.clone();
        let Some(Secrets { master: master_secret, node: node_secret }) = Secrets::read(&flags)? else {
            let is_list = args.given.get("join").is_some_and(|join| join.contains(','));
            ensure!(!is_list, "several addresses in --join need --secret: with --token, give one");
            ensure!(flags.join_timeout.is_none(), "--join-timeout needs --secret: add that, or leave it out");
            return Ok(None);
        };
        let limit = flags.join_timeout.unwrap_or(DEFAULT_TIMEOUT);

        let (masters, plan) = take_masters(args)?;
        let Some(server) = plan.server.as_ref() else {
            if plan.dir(Service::Agent)?.join("node.json").exists() {
                say(HAS_CLUSTER);
            } else {
                masters.meet(Part::Node, &node_secret, limit, say).await?.apply(args);
            }
            return Ok(None);
        };

        let master_secret = master_secret.context("a master needs --secret: --agent-secret admits only nodes")?;
        kontiki_master::check_flags(server)?;
        let mut own = Vec::from_iter(machine::addresses().map(|(address, _)| address));
        own.retain(|address| !address.is_loopback());
        let part = masters.part_of(&[own.as_slice(), server.external_address.as_slice()].concat(), server)?;

        if Master::load(&server.dir)?.is_some() {
            say(HAS_CLUSTER);
        } else {
            masters.meet(part, &master_secret, limit, say).await?.apply(args);
            // The others have listed this address, which need not be that of the default route.
            let listed = part.address().filter(|address| own.contains(address));
            if let (Some(address), None) = (listed, server.master.advertise_address) {
                set(args, "advertise-address", address.to_string());
            }
        }

        let other_masters = u32::try_from(masters.count() - 1)?;
        Ok(matches!(part, Part::First(_)).then_some(Self { master_secret, node_secret, other_masters }))
    }

    /// Replaces the new cluster's random tokens with those of the secrets, so that none is printed to a log.
    ///
    /// That happens once: a repeated command renews nothing. It comes last, since nobody may join a cluster that can still be undone.
    pub(super) async fn admit_others(&self, server: &ServerArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
        let master = Master::load(&server.dir)?.context("the master's identity is gone")?;
        if !master.first || !master.settings.predecessors.is_empty() {
            return Ok(());
        }

        let row_of = |file: &str| -> Result<String> {
            let token: Token = fs::read_to_string(server.dir.join("tokens").join(file))?.parse()?;
            Ok(format!("{TOKENS}{}", token.id))
        };
        let first_rows = [row_of("master")?, row_of("node")?];
        let admin = Admin::connect(&[&server.dir]).await?;
        if admin.get(&first_rows[0]).await?.is_none() {
            return Ok(());
        }

        let authority = &admin.keys().for_masters().cluster.cert;
        let mut changes = Vec::from_iter(first_rows.iter().map(|row| records::delete(records::one(row))));
        let mut report = String::new();
        for (secret, role, hours, uses) in [
            (&self.master_secret, Role::Master, MASTER_HOURS, self.other_masters),
            (&self.node_secret, Role::Node, NODE_HOURS, NODE_USES),
        ] {
            changes.push(secret.register(authority, role, hours, uses)?);
            report.push_str(&format!("\n  {}: role {role}, {uses} uses within {hours} h", secret.id(role)));
        }
        admin.write(changes).await.context("the other machines cannot join yet: repeat this command")?;
        say(&format!("The secrets are now these join tokens:{report}"));
        Ok(())
    }
}

/// Removes `--join` from the flags. Returns its masters, and the plan of the remaining flags.
fn take_masters(args: &mut InstallArgs) -> Result<(Masters, Plan)> {
    const ALONE: &str =
        "a secret replaces --init and --token, and --join must be a flag: remove them, also from the settings";
    ensure!(args.given.get("token").is_none(), ALONE);
    let Some(join) = args.given.0.remove("join") else {
        bail!("a secret needs --join with all masters, like https://10.0.0.1,https://10.0.0.2,https://10.0.0.3");
    };

    let plan = Plan::new(args.clone())?;
    ensure!(["init", "join", "token"].iter().all(|key| plan.config.get(key).is_none()), ALONE);
    ensure!(plan.server.as_ref().is_none_or(|server| !server.init), ALONE);
    Ok((Masters::parse(&join.concat())?, plan))
}

fn set(args: &mut InstallArgs, key: &str, value: String) {
    args.given.0.insert(key.to_owned(), vec![value]);
}

impl Outcome {
    fn apply(self, args: &mut InstallArgs) {
        match self {
            Self::Create => set(args, "init", "true".to_owned()),
            Self::Join { url, token } => {
                set(args, "join", url);
                set(args, "token", token.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, os::fd::AsRawFd as _};

    use super::*;

    const SECRET: &str = "3f9c0b7e5a1d48c2b6e07f93d4a8215c";

    #[test]
    fn a_secret_from_a_pipe_serves_both_roles() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(SECRET.as_bytes()).unwrap();
        drop(writer);
        let secret = Some(format!("@/proc/self/fd/{}", reader.as_raw_fd()));

        let secrets = Secrets::read(&SecretArgs { secret, ..SecretArgs::default() }).unwrap().unwrap();

        assert_eq!(secrets.master.unwrap().id(Role::Node), secrets.node.id(Role::Node));
    }

    #[test]
    fn the_secret_for_nodes_must_differ_from_that_for_masters() {
        let flags = SecretArgs {
            secret: Some(SECRET.to_owned()),
            agent_secret: Some(SECRET.to_uppercase()),
            join_timeout: None,
        };
        let refusal = Secrets::read(&flags).err().expect("a refusal").to_string();
        assert!(refusal.contains("would admit masters") && !refusal.contains(SECRET), "{refusal}");
    }
}
