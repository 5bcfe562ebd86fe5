//! `kontiki master`: lists the masters, removes one, and moves a vote or leadership.

mod listing;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use bytes::Bytes;
use clap::{Args, Subcommand};
use http::Method;
use http_body_util::Empty;
use kontiki_access::{
    connection::{Connection, TargetArgs},
    culprits::GroupReport,
    output::OutputArgs,
    routes::MEMBERS_PATH,
    store_report::{MemberReport, Role},
    tolerance::Tolerance,
};
use kontiki_problems::list::listed;

use crate::any_master::AnyMaster;

/// A master tries for 10 s, and may then wait 5 s to see the change itself.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Subcommands of `kontiki master`.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// Show each master's role and zone, what may still fail, and the recent changes of role
    List {
        /// The cluster.
        #[command(flatten)]
        target: TargetArgs,
        /// The output format.
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Remove a master that is gone for good
    Remove {
        /// The master.
        #[command(flatten)]
        master: Chosen,
        /// Remove it although it responds
        #[arg(long)]
        force: bool,
    },
    /// Make a voter the leader
    Lead(Chosen),
    /// End a spare's wait for a vote that the cluster needs
    Promote(Chosen),
}

/// One master of a cluster.
#[derive(Args, Clone, Debug)]
pub struct Chosen {
    /// The master's name, or its ID
    name: String,
    #[command(flatten)]
    target: TargetArgs,
}

/// Carries the command out, and returns what to print.
pub async fn run(command: Command) -> Result<String> {
    match command {
        Command::List { target, output } => listing::run(&Connection::find(&target)?, output).await,
        Command::Remove { master, force } => remove(&master, force).await,
        Command::Lead(master) => lead(&master).await,
        Command::Promote(master) => promote(&master).await,
    }
}

async fn remove(chosen: &Chosen, force: bool) -> Result<String> {
    let cluster = Cluster::read(&chosen.target).await?;
    let members = &cluster.group.store.members;
    let member = find(members, &chosen.name, |member| member.role == Role::Silent)?;
    let name = printable(&member.name);
    ensure!(members.len() > 1, "{name} is the only master. `kontiki uninstall --purge` there deletes the cluster");
    ensure!(
        force || member.role == Role::Silent,
        "{name} responds, so nothing was removed. Run `kontiki leave` on it, which also deletes the cluster's keys there, or \
         add --force"
    );

    cluster.change(member, "remove").await.with_context(|| format!("cannot remove {name}"))?;

    let remaining = members.iter().filter(|other| other.id != member.id);
    let remaining = Vec::from_iter(remaining.map(|other| printable(&other.name)));
    let kept = if member.tie_breaker { "a key for the store" } else { "the cluster's keys" };
    Ok(format!(
        "Removed {name}. The masters are {}.\n\
         Its machine still has {kept}: run `kontiki leave` there, or see `kontiki rotate --help`.",
        listed(&remaining)
    ))
}

async fn lead(chosen: &Chosen) -> Result<String> {
    let cluster = Cluster::read(&chosen.target).await?;
    let member = find(&cluster.group.store.members, &chosen.name, |member| member.role != Role::Silent)?;
    let name = printable(&member.name);
    ensure!(!member.tie_breaker, "{name} is a tie-breaker, which runs no controllers: choose another voter");
    ensure!(member.voter, "{name} is a spare, and only a voter can lead: see `kontiki master list`");
    if let Some(problem) = cluster.group.problem(member) {
        bail!("{}: choose a healthy voter from `kontiki master list`", printable(&problem));
    }

    cluster.change(member, "lead").await.with_context(|| format!("cannot make {name} the leader"))?;
    Ok(format!("{name} leads."))
}

async fn promote(chosen: &Chosen) -> Result<String> {
    let cluster = Cluster::read(&chosen.target).await?;
    let member = find(&cluster.group.store.members, &chosen.name, |member| member.role != Role::Silent)?;
    let name = printable(&member.name);

    if let Some(problem) = cluster.group.problem(member).filter(|_| member.voter) {
        return Ok(format!("{name} has a vote already, but {}.", printable(&problem)));
    }

    cluster.change(member, "promote").await.with_context(|| format!("{name} stays a spare"))?;
    Ok(format!("{name} votes."))
}

/// A cluster that has a quorum.
struct Cluster {
    connection: Connection,
    group: GroupReport,
}

impl Cluster {
    async fn read(target: &TargetArgs) -> Result<Self> {
        let connection = Connection::find(target)?;
        let group = connection.store_report().await?;
        ensure!(
            Tolerance::of(&group.store.members).may_fail.is_some(),
            "the masters have no quorum, so no role can change: `kontiki why` names those to start. If they are lost for good, \
             see `kontiki recover --help`"
        );
        Ok(Self { connection, group })
    }

    async fn change(&self, member: &MemberReport, action: &str) -> Result<()> {
        let access = self.connection.api()?;
        let path = format!("{MEMBERS_PATH}/{}/{action}", member.id);
        let send = async |address| access.send(address, Method::POST, &path, Empty::<Bytes>::new(), TIMEOUT).await;
        AnyMaster::of(&access).await?.ask(send).await.map(drop)
    }
}

/// The member with this name or ID. A dead master and its replacement can share a name, and then `is_meant` decides.
fn find<'a>(
    members: &'a [MemberReport],
    name: &str,
    is_meant: impl Fn(&MemberReport) -> bool,
) -> Result<&'a MemberReport> {
    let named = Vec::from_iter(members.iter().filter(|member| member.name == name || member.id == name));
    let meant = Vec::from_iter(named.iter().copied().filter(|member| is_meant(member)));
    match (&named[..], &meant[..]) {
        ([member], _) | (_, [member]) => Ok(member),
        ([], _) => {
            let names = Vec::from_iter(members.iter().map(|member| printable(&member.name)));
            bail!("there is no master {name:?}: the masters are {}", listed(&names))
        }
        _ => bail!("several masters are called {name:?}: give the ID from `kontiki master list` instead"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_name_means_the_one_master_that_fits() {
        let member = |(id, name, role): (&str, &str, Role)| MemberReport {
            id: id.to_owned(),
            name: name.to_owned(),
            role,
            ..MemberReport::default()
        };
        let members =
            [("01", "m1", Role::Leader), ("02", "m2", Role::Follower), ("03", "m2", Role::Silent)].map(member);
        let found = |name, role| match find(&members, name, |member| member.role == role) {
            Ok(member) => member.id.clone(),
            Err(error) => error.to_string(),
        };

        assert_eq!(found("m1", Role::Silent), "01");
        assert_eq!(found("m2", Role::Silent), "03");
        assert_eq!(found("02", Role::Silent), "02");
        assert!(found("m2", Role::Leader).contains("give the ID"));
        assert!(found("M1", Role::Silent).contains("the masters are m1, m2"));
    }
}
