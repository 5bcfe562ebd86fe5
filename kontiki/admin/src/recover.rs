//! `kontiki recover`: forms a new Raft group from one surviving master after permanent quorum loss.
//!
//! Writes that only the lost masters had are lost. The command therefore refuses while a quorum could still form, shows
//! a dry run first, and keeps the survivor's whole log. The new group has the same CAs, keys and objects, but a new
//! cluster ID. A lost master that returns sees that ID in the survivor's certificate, and stops.
//!
//! ```text
//! <dir>/data.recovered          the new group's data, whole
//! <dir>/master.json.recovered   the master's new identity: from here on the recovery is finished after any crash
//! <dir>/data.before-recovery    the data as it was
//! ```

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use kontiki_access::{cluster::Cluster, target::Target};
use kontiki_host::files::{self, PathContext as _};
use kontiki_master::recovery::{BEFORE, IDENTITY, RECOVERED, finish};
use kontiki_pki::{identity::Master, random};
use store::{
    Member, Owner, View,
    restore::{self, Contents, LeftOut, Stopped},
    state_machine::Position,
};

use crate::local_credentials;

/// Flags of `kontiki recover`.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// The surviving master's directory; the master must be stopped
    #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
    pub(crate) dir: PathBuf,
    /// Perform the recovery; without this, only show what would happen
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Shows what a recovery would do, and does it with `--yes`.
pub async fn run(args: &RecoverArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let dir = &args.dir;
    // Before the lock, whose error would make somebody stop a tie-breaker for nothing.
    Master::load(dir)?.as_ref().map(Master::require_keys).transpose()?;
    let _lock = files::lock(dir).context("stop the master before a recovery")?;
    finish(dir)?;
    let master = Master::load(dir)?.with_context(|| format!("{} holds no master", dir.display()))?;
    let owner = Owner { cluster_id: master.settings.cluster_id, member_id: master.member_id };
    let stopped = restore::of_stopped_member(&dir.join("data"), owner).await?;
    let survey = Survey::make(dir, &master, &stopped).await?;
    say(&survey.text());
    survey.check()?;
    if !args.yes {
        say("Nothing was changed. To do this, run the same command with --yes.");
        return Ok(());
    }
    prepare(dir, &master, stopped.view).await?;
    finish(dir)?;
    if let Some(cluster) = Cluster::around(dir) {
        local_credentials::refresh(&cluster)?;
        say(&format!(
            "Recovered. `kontiki up --dir {}` starts this master and joins the others to it. The data of this master as it was is \
             in {}.",
            cluster.dir.display(),
            dir.join(BEFORE).display()
        ));
        return Ok(());
    }
    say(&format!(
        "Recovered. Start this master with `kontiki install server --dir {}`. Add --join and --token on the others, \
         which then set their data aside. The data of this master as it was is in {}.",
        dir.display(),
        dir.join(BEFORE).display()
    ));
    Ok(())
}

/// What is known of the group.
struct Survey<'a> {
    master: &'a Master,
    contents: &'a Contents,
    /// Why some of this master's log is missing, if so: it does not start as it is.
    damage: Option<&'a str>,
    /// What can be read of the log, and is of no use without what cannot.
    left_out: Option<LeftOut>,
    others: Vec<Other<'a>>,
    /// According to the most recent log: this master may have missed a change of the voters. In the middle of a change there
    /// are two sets, and a quorum is a majority of each.
    voter_sets: Vec<BTreeSet<u64>>,
}

/// Another member, and what it answers.
struct Other<'a> {
    member: &'a Member,
    /// `None` when it does not answer.
    log_end: Option<Position>,
    /// It gave an answer that only a quorum can give.
    has_quorum: bool,
}

impl<'a> Survey<'a> {
    async fn make(dir: &Path, master: &'a Master, stopped: &'a Stopped) -> Result<Self> {
        let contents = &stopped.contents;
        let access = &Target::of_master(dir, master)?.access;
        let others = contents.members.iter().filter(|member| member.id != master.member_id);
        let asked = others.map(|member| async move {
            let Some(url) = member.client_urls.first() else {
                return Other { member, log_end: None, has_quorum: false };
            };
            let (log_end, members) = tokio::join!(access.log_end(url), access.members(url, true));
            Other { member, log_end: log_end.ok(), has_quorum: members.is_ok() }
        });
        let others = futures_util::future::join_all(asked).await;

        let further_along = others.iter().filter(|other| other.log_end > Some(contents.position));
        let newest = further_along.max_by_key(|other| other.log_end);
        let mut voter_sets = contents.voter_sets.clone();
        if let Some(url) = newest.and_then(|other| other.member.client_urls.first()) {
            voter_sets = access.voter_sets(url).await.unwrap_or(voter_sets);
        }
        Ok(Self { master, contents, damage: stopped.damage.as_deref(), left_out: stopped.left_out, others, voter_sets })
    }

    fn text(&self) -> String {
        let Contents { position, revision, keys, .. } = self.contents;
        let mut text = format!(
            "{} has everything up to term {}, index {}: {keys} keys at revision {revision}.\n",
            self.master.name, position.term, position.index
        );
        if let Some(damage) = self.damage {
            text.push_str(&format!("Writes after that may be missing: {damage}.\n"));
        }
        if let Some(left) = self.left_out {
            text.push_str(&left_out(self.contents, left));
        }
        for Other { member, log_end, has_quorum } in &self.others {
            let votes = self.voter_sets.iter().any(|voters| voters.contains(&member.id));
            let role = if votes { "voter" } else { "learner" };
            let state = match log_end {
                None => "does not respond".to_owned(),
                Some(Position { term, index }) => {
                    let with = if *has_quorum { "with" } else { "without" };
                    format!("responds {with} a quorum, at term {term}, index {index}")
                }
            };
            text.push_str(&format!("{} ({role}, {}) {state}.\n", member.name, member.client_urls.join(", ")));
        }
        if let Some(Other { member, .. }) = self.further_along().find(|other| other.member.tie_breaker) {
            text.push_str(&format!(
                "The tie-breaker {} has more of the log, and no recovery can run there. To keep its writes, restore a snapshot \
                 of it instead: see docs/how-to/masters.md#a-tie-breaker.\n",
                member.name
            ));
        }
        text.push_str(&format!(
            "A recovery makes {} the only master of a new group. Writes that it does not have are lost \
             permanently; the other masters are refused, and must rejoin with a token.",
            self.master.name
        ));
        text
    }

    /// The members with a more recent log. As in an election, a longer log of an earlier term ends with entries that were never
    /// committed.
    fn further_along(&self) -> impl Iterator<Item = &Other<'a>> {
        self.others.iter().filter(|other| other.log_end > Some(self.contents.position))
    }

    /// Refuses what would lose more than is lost already.
    fn check(&self) -> Result<()> {
        if let Some(Other { member, .. }) = self.others.iter().find(|other| other.has_quorum) {
            bail!("{} answers with a quorum: start this master, there is nothing to recover", member.name);
        }

        let responding = self.others.iter().filter(|other| other.log_end.is_some());
        let mut reachable: BTreeSet<u64> = responding.map(|other| other.member.id).collect();
        reachable.extend(self.damage.is_none().then_some(self.master.member_id));
        let count = |voters: &BTreeSet<u64>| voters.intersection(&reachable).count();
        if let Some(voters) = self.voter_sets.last() {
            ensure!(
                self.voter_sets.iter().any(|voters| count(voters) <= voters.len() / 2),
                "{} of {} voters are reachable, which is a quorum: start this master instead",
                count(voters),
                voters.len()
            );
        }

        if let Some(Other { member, .. }) = self.further_along().find(|other| !other.member.tie_breaker) {
            bail!("{} has more of the log than this master: stop it, and recover there", member.name);
        }
        Ok(())
    }
}

/// Nobody knows what an entry would have done to a state without those before it, but each makes one revision at most.
fn left_out(contents: &Contents, LeftOut { entries, first, last }: LeftOut) -> String {
    let (index, revision) = (contents.position.index, contents.revision);
    let newest = revision.saturating_add_unsigned(last.saturating_sub(index));
    format!(
        "Left out: {entries} entries that can be read, from index {first} to {last}. The entries between index \
         {index} and them are unreadable, and no entry may be skipped. With all of them the revision would be \
         {newest} at most: if another master has more than index {index}, recover there.\n"
    )
}

/// Makes the new group's data and the master's new identity, beside what there is.
async fn prepare(dir: &Path, master: &Master, view: View) -> Result<()> {
    let settings = master.settings.succeeded(random::random_id()?);
    let new = Master::new(settings, random::random_id()?, master.name.clone(), master.address, master.ports, true);
    let data = dir.join(RECOVERED);
    let seed_member = crate::restore::seed_member(&new);
    if data.exists() {
        fs::remove_dir_all(&data).cannot("remove", &data)?;
    }
    let skip = restore::revisions_to_skip(view.revision(), apimachinery::clock::system_time());
    tokio::task::spawn_blocking(move || restore::plant(&data, &view, &seed_member, skip)).await??;
    new.save_as(&dir.join(IDENTITY))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents() -> Contents {
        Contents {
            owner: Owner { cluster_id: 1, member_id: 2 },
            position: Position { term: 3, index: 40 },
            revision: 25,
            compacted: 0,
            keys: 9,
            past: 0,
            leases: 0,
            bytes: 0,
            hash: 0,
            members: Vec::new(),
            voter_sets: Vec::new(),
        }
    }

    fn member(id: u64) -> Member {
        Member {
            id,
            name: format!("m{id}"),
            peer_urls: vec![],
            client_urls: vec![],
            learner: false,
            tie_breaker: id == 4,
        }
    }

    #[test]
    fn during_a_change_of_voters_a_quorum_is_a_majority_of_both_sets() {
        let master = Master::sample();
        let contents = Contents { members: (1..=5).map(member).collect(), ..contents() };
        let is_refused = |next: &[u64], responding: &[u64]| {
            let members = contents.members.iter().filter(|member| responding.contains(&member.id));
            let others = members.map(|member| Other { member, log_end: Some(contents.position), has_quorum: false });
            let survey = Survey {
                master: &master,
                contents: &contents,
                damage: None,
                left_out: None,
                others: others.collect(),
                voter_sets: vec![[1, 2, 3].into(), next.iter().copied().collect()],
            };
            survey.check().is_err()
        };

        // This master is member 2.
        assert!(!is_refused(&[1, 2, 3, 4, 5], &[4, 5]), "the previous voters have no majority");
        assert!(!is_refused(&[1, 2, 3, 4, 5], &[1]), "the next voters have no majority");
        assert!(is_refused(&[1, 2, 3, 4, 5], &[1, 5]));
        assert!(is_refused(&[1, 2, 5], &[1]), "two of the four are a majority of both");
    }

    #[test]
    fn the_survivor_with_the_later_term_has_more_however_long_the_logs_are() {
        let master = Master::sample();
        let contents = Contents { members: (1..=5).map(member).collect(), ..contents() };
        let cases = [(5, 3, 40, false), (5, 3, 41, true), (5, 4, 30, true), (5, 2, 50, false), (4, 4, 50, true)];
        for (id, term, index, has_more) in cases {
            let member = &contents.members[id - 1];
            let other = Other { member, log_end: Some(Position { term, index }), has_quorum: false };
            let survey = Survey {
                master: &master,
                contents: &contents,
                damage: None,
                left_out: None,
                others: vec![other],
                voter_sets: vec![(1..=5).collect()],
            };
            assert_eq!(survey.check().is_err(), has_more && !member.tie_breaker, "term {term}, index {index}");
            assert_eq!(survey.text().contains("The tie-breaker m4 has more"), member.tie_breaker);
        }
    }

    #[test]
    fn what_is_left_out_of_a_damaged_log_is_said_in_numbers() {
        let text = left_out(&contents(), LeftOut { entries: 12, first: 42, last: 53 });
        assert!(text.starts_with("Left out: 12 entries that can be read, from index 42 to 53."), "{text}");
        assert!(text.contains("the revision would be 38 at most"), "{text}");
    }
}
