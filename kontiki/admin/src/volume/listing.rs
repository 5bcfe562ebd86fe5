//! `kontiki volume backups`: lists backups from their repositories, also those of claims and namespaces that are gone.
//!
//! Only administrators may do that. Others get what the cluster has recorded of one claim.

use anyhow::{Context as _, Result};
use apimachinery::text::printable;
use apimachinery::view::metadata;
use clap::Args;
use kontiki_access::{
    connection::TargetArgs,
    output::{List, OutputArgs},
};
use kontiki_api::{
    build,
    condition::Time,
    node_storage::Owner,
    repository::{Backup, Listed, Repository},
    snapshot::Snapshot,
};
use kontiki_host::text::align;
use serde::Serialize;
use serde_json::Value;

use super::{
    backups::{self, age_of},
    catalog,
    cluster::{Cluster, claim_path, has_code},
    name,
};

#[derive(Args, Clone, Debug)]
pub(super) struct ListingArgs {
    /// The claim's name [default: all claims of the namespace, also those that are gone]
    claim: Option<String>,
    /// Its namespace
    #[arg(short, long, default_value = "default")]
    namespace: String,
    /// List the backups of all namespaces, also of those that are gone
    #[arg(short = 'A', long, conflicts_with_all = ["claim", "namespace"])]
    all_namespaces: bool,
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Whose data a backup holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Source {
    ThisClaim,
    EarlierClaim,
    EarlierNamespace,
    DeletedClaim,
    DeletedNamespace,
}

impl Source {
    fn of(snapshot: &Snapshot, namespace: Option<&Owner>, claim_uid: Option<&str>) -> Self {
        match (namespace, claim_uid) {
            (None, _) => Self::DeletedNamespace,
            (_, Some(uid)) if uid == snapshot.hostname => Self::ThisClaim,
            (Some(owner), _) if !snapshot.belongs_to(owner) => Self::EarlierNamespace,
            (_, Some(_)) => Self::EarlierClaim,
            (_, None) => Self::DeletedClaim,
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::ThisClaim => "this claim",
            Self::EarlierClaim => "an earlier claim",
            Self::EarlierNamespace => "an earlier namespace",
            Self::DeletedClaim => "a deleted claim",
            Self::DeletedNamespace => "a deleted namespace",
        }
    }
}

#[derive(Serialize)]
struct Item {
    #[serde(flatten)]
    backup: Backup,
    /// It is known only for a backup that was read from the repository.
    of: Option<Source>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Backups {
    claim: String,
    /// The newest is last.
    items: Vec<Item>,
    /// Why the backup that is due has not been made.
    error: Option<String>,
    /// Why the list may be incomplete or out of date.
    repository_error: Option<String>,
}

pub(super) async fn run(args: &ListingArgs) -> Result<String> {
    let cluster = Cluster::of(&args.target).await?;
    if let Some(claim) = &args.claim {
        return args.output.render(&of_claim(&cluster, name(&args.namespace, claim)?).await?, claim_table);
    }
    let namespace = (!args.all_namespaces).then_some(args.namespace.as_str());
    let listed = match catalog::fetch(&cluster, namespace, None).await {
        Err(error) if has_code(&error, 403) => Err(error).context("only administrators may leave the claim's name out"),
        listed => listed,
    };
    let mut items = Vec::new();
    for listed in listed?.items {
        items.push(describe(&cluster, listed).await?);
    }
    args.output.render(&List { items }, table)
}

async fn of_claim(cluster: &Cluster, name: Repository) -> Result<Backups> {
    let repository_error = match catalog::fetch(cluster, Some(&name.namespace), Some(&name.claim)).await {
        Ok(mut catalog) => match catalog.items.pop() {
            Some(listed) if listed.backups.is_empty() && listed.error.is_some() => listed.error,
            Some(listed) => return describe(cluster, listed).await,
            None => {
                let missing =
                    || format!("there is no claim {name}, and no backup of one: see `kontiki volume backups -A`");
                cluster.get(&claim_path(&name)).await?.with_context(missing)?;
                return describe(cluster, build!(Listed { repository: name })).await;
            }
        },
        Err(error) if has_code(&error, 403) => None,
        Err(error) => Some(format!("{error:#}")),
    };
    let recorded = backups::list(cluster, &name).await;
    let (backups, error) = recorded.map_err(|error| repository_error.clone().map_or(error, anyhow::Error::msg))?;
    let items = backups.into_iter().map(|backup| Item { backup, of: None }).collect();
    Ok(Backups { claim: name.to_string(), items, error, repository_error })
}

async fn describe(cluster: &Cluster, Listed { repository, backups, error, .. }: Listed) -> Result<Backups> {
    let uid = |object: &Value| metadata(object).uid().to_owned();
    let owner = cluster.get(&format!("/api/v1/namespaces/{}", repository.namespace)).await?.map(|namespace| {
        let since = metadata(&namespace).creation_timestamp().as_time().map(Time);
        build!(Owner { uid: uid(&namespace), since })
    });
    let claim_uid = cluster.get(&claim_path(&repository)).await?.as_ref().map(uid);
    let item =
        |it: &Snapshot| Item { backup: it.summary(), of: Some(Source::of(it, owner.as_ref(), claim_uid.as_deref())) };
    let failure = cluster.local_claim(&repository).await.ok().and_then(|(_, volume)| backups::state_of(&volume).error);
    let items = backups.iter().map(item).collect();
    Ok(Backups { claim: repository.to_string(), items, error: failure, repository_error: error })
}

fn cells(Item { backup, of }: &Item) -> Vec<String> {
    let always = [printable(&backup.id), format!("{:.0}", backup.time), age_of(backup.time)];
    always.into_iter().chain(of.map(|source| source.text().to_owned())).collect()
}

fn claim_table(Backups { claim, items, error, repository_error }: &Backups) -> String {
    let columns = if items.iter().any(|item| item.of.is_some()) { 4 } else { 3 };
    let heading = Vec::from_iter(["ID", "TIME", "AGE", "OF"].into_iter().take(columns).map(str::to_owned));
    let mut text = match items.is_empty() {
        true if repository_error.is_some() => format!("No backup of {claim} is known.\n"),
        true => format!("{claim} has no backup; `kontiki volume backup` makes one.\n"),
        false => align(&Vec::from_iter([heading].into_iter().chain(items.iter().map(cells)))),
    };
    text.extend(repository_error.iter().map(|why| format!("warning: {}\n", printable(why))));
    text.extend(error.iter().map(|why| format!("BACKUPS ARE FAILING: {}", printable(why))));
    text
}

fn table(all: &List<Backups>) -> String {
    let (mut rows, mut problems) = (vec![["CLAIM", "ID", "TIME", "AGE", "OF"].map(str::to_owned).to_vec()], Vec::new());
    for Backups { claim, items, error, repository_error } in &all.items {
        rows.extend(items.iter().map(|item| [vec![claim.clone()], cells(item)].concat()));
        problems.extend(repository_error.iter().map(|why| printable(&format!("warning for {claim}: {why}"))));
        problems.extend(error.iter().map(|why| printable(&format!("BACKUPS ARE FAILING for {claim}: {why}"))));
    }
    let text = if rows.len() > 1 { align(&rows) } else { "No backup was found.\n".to_owned() };
    text + &problems.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_of_the_claim_and_the_namespace_whose_uids_it_has() {
        let snapshot = build!(Snapshot { hostname: "c1".into(), tags: vec!["namespace=n1".into()] });
        let of = |namespace: Option<&str>, claim| {
            Source::of(&snapshot, namespace.map(|uid| build!(Owner { uid: uid.into() })).as_ref(), claim)
        };
        assert_eq!(of(Some("n1"), Some("c1")), Source::ThisClaim);
        assert_eq!(of(Some("n1"), Some("c2")), Source::EarlierClaim);
        assert_eq!(of(Some("n2"), Some("c2")), Source::EarlierNamespace);
        assert_eq!(of(Some("n1"), None), Source::DeletedClaim);
        assert_eq!(of(None, None), Source::DeletedNamespace);
    }
}
