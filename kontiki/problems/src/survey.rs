//! Runs every check of a cluster. A new check goes here, and so reaches `status`, `doctor`, `why` and the dashboard.

use std::time::Duration;

use anyhow::{Context as _, Result};
use apiserver::MemoryReport;
use kontiki_access::{
    api_access::ApiAccess,
    connection::{Connection, is_denied},
    culprits::{Culprit, GroupReport},
    store_report::{self, Role, StoreReport},
};
use kontiki_preflight::{Finding, Level};
use kontiki_upgrade::summary::Summary;

use crate::{backups, demotions, encryption, hosts, list::Problems, masters, memory_budget, nodes, notices, upgrade};

const TIMEOUTS: Timeouts = Timeouts { request: Duration::from_secs(10), total: Duration::from_secs(120) };

/// The results of all checks, and what they have read.
#[derive(Default)]
pub struct Survey {
    /// Of everything but the objects. A check is skipped only if it could not look.
    pub checks: Vec<Finding>,
    /// `None` if the objects were not analysed.
    pub objects: Option<Problems>,
    /// The use of the memory budget.
    pub memory: Option<MemoryReport>,
    /// The state of the latest upgrade.
    pub upgrade: Option<Summary>,
    /// The masters that keep crashing; `None` if they are not known.
    pub crashing: Option<Vec<String>>,
    /// The culprits among the masters and their links, without what the agents add.
    pub sick_masters: Vec<Culprit>,
    /// The masters that respond at their API ports.
    pub masters: Vec<hosts::Host>,
    /// `None` if the nodes are not known.
    pub agents: Option<nodes::Agents>,
}

/// How long a survey waits.
#[derive(Clone, Copy)]
pub struct Timeouts {
    /// For the response of a master or an agent.
    pub request: Duration,
    /// For all nodes, and for all objects.
    pub total: Duration,
}

/// Checks a cluster. `objects` analyses its objects, and is dropped if there is no quorum.
pub async fn find(connection: &Connection, objects: impl Future<Output = Result<Problems>>) -> Result<Problems> {
    let store = connection.store_report().await;
    Ok(Survey::of(connection, &store, Some(objects), TIMEOUTS).await?.problems())
}

/// The checks of [`Scope::Machines`](crate::list::Scope), for a master that has these reports. `nodes` analyses the Node objects.
pub async fn of_machines(
    kube: &kube::Client,
    group: &GroupReport,
    upgrade: Summary,
    nodes: impl Future<Output = Result<Problems>>,
) -> Problems {
    let (_, mut checks) = masters::judge(&group.store, &group.culprits);
    checks.extend(group.store.backup.iter().flat_map(|report| backups::judge(Some(report), false)));
    checks.push(upgrade::judge(upgrade));
    checks.extend(notices::check(kube, &group.store).await.1);

    let mut survey = Survey { checks, sick_masters: group.culprits.clone(), ..Survey::default() };
    match within(TIMEOUTS.request, nodes).await {
        Ok(objects) => survey.objects = Some(objects),
        Err(error) => survey.skip("nodes", "cannot check the nodes", &error),
    }
    survey.name_culprits();
    survey.problems()
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(limit, work).await.with_context(|| format!("it takes more than {} s", limit.as_secs()))?
}

impl Survey {
    /// Checks the cluster whose masters gave the report `store`. `objects` analyses its objects, if there is a quorum.
    pub async fn of(
        connection: &Connection,
        store: &Result<GroupReport>,
        objects: Option<impl Future<Output = Result<Problems>>>,
        timeouts: Timeouts,
    ) -> Result<Self> {
        let mut sick_masters = masters::wrong_clocks(connection, store).await;
        sick_masters.extend(store.iter().flat_map(|group| group.culprits.clone()));
        let (has_quorum, checks) = match store {
            Ok(group) => masters::judge(&group.store, &sick_masters),
            Err(error) if !sick_masters.is_empty() && !is_denied(error) => {
                (false, vec![Finding::skipped("masters", format!("{error:#}"))])
            }
            // A user who may not see the masters may still see the objects.
            Err(error) => (is_denied(error), vec![masters::unreachable(error)]),
        };
        let mut survey = Self { checks, sick_masters, ..Self::default() };
        let objects = async { Some(within(timeouts.total, objects.filter(|_| has_quorum)?).await) };
        let hosts = async {
            let Ok(GroupReport { store, .. }) = store else { return Ok(()) };
            Box::pin(survey.check_hosts(connection, store, has_quorum, timeouts)).await
        };
        let (objects, hosts) = tokio::join!(objects, hosts);
        hosts?;
        match objects.transpose() {
            Ok(objects) => survey.objects = objects,
            Err(error) => survey.skip("workloads", "cannot analyse the objects", &error),
        }
        if let Some(agents) = &survey.agents {
            survey.checks.extend(nodes::count(&agents.nodes, survey.objects.as_ref()));
        }
        survey.name_culprits();

        if has_quorum && let Ok(group) = store {
            let changes = Box::pin(demotions::changes(connection, group)).await;
            demotions::explain(&mut survey.checks, group, &changes);
        }
        Ok(survey)
    }

    /// Puts the sick machines and links first, and drops the nodes' problems that follow from them.
    fn name_culprits(&mut self) {
        let culprits = self.agents.as_ref().map_or(&self.sick_masters, |agents| &agents.culprits);
        let check = |it: &Culprit| if it.symptom == "clock" { "clocks" } else { "machines" };
        self.checks.retain(|done| done.status != Level::Ok || culprits.iter().all(|it| check(it) != done.check));
        let finding =
            |it: &Culprit| Finding::failed(check(it), &it.message, &it.fix).about(format!("impaired/{}", it.machine));
        self.checks.splice(..0, culprits.iter().map(finding));
        if let Some(objects) = &mut self.objects {
            let is_explained = |(from, to): &(String, String)| culprits.iter().any(|it| it.explains(from, to));
            objects.items.retain(|problem| problem.paths.is_empty() || !problem.paths.iter().all(is_explained));
        }
    }

    fn skip(&mut self, check: &'static str, what: &str, error: &anyhow::Error) {
        self.checks.push(Finding::skipped(check, format!("{what}: {}", nodes::refusal(error).1)));
    }

    async fn check_hosts(
        &mut self,
        connection: &Connection,
        store: &StoreReport,
        has_quorum: bool,
        timeouts: Timeouts,
    ) -> Result<()> {
        let access = connection.api()?;
        let current = access.current().await?;
        self.checks.extend(backups::judge(store.backup.as_ref(), matches!(connection, Connection::Local(..))));
        let serving = store.members.iter().filter(|member| !member.tie_breaker);
        // Requests to single masters avoid those that may hang.
        let (lost, well): (Vec<_>, Vec<_>) =
            serving.partition(|it| it.role == Role::Silent || masters::is_sick(it, &self.sick_masters));
        let mut direct = access.clone();
        direct.servers.retain(|url| lost.iter().all(|member| member.address != store_report::host(url)));
        let direct = if direct.servers.is_empty() { &access } else { &direct };
        let through_api = async {
            if has_quorum {
                return self.check_through_api(&access, store, timeouts).await;
            }
            self.checks.push(Finding::skipped("nodes", "without a quorum, nodes and workloads cannot be checked"));
            Ok(())
        };
        let (asked, memory, through_api) =
            tokio::join!(masters::ask(&current, &well), memory_budget::ask(direct, timeouts.request), through_api);
        let (masters, of_ports) = through_api.and(asked)?;
        self.checks.extend(of_ports);
        self.checks.extend(memory_budget::findings(memory.as_ref()));
        let hosts = Vec::from_iter(masters.iter().chain(self.agents.iter().flat_map(|agents| &agents.hosts)).cloned());
        let authority = hosts::expiry_of_pem(access.authority.as_bytes());
        let own = current.identity.as_ref().and_then(|pair| hosts::expiry_of_pem(pair.cert.as_bytes()));
        self.checks.extend(hosts::certificates(&hosts, authority, own, apimachinery::clock::now()));
        self.checks.extend(hosts::clocks(&hosts));
        self.checks.push(hosts::versions(&hosts));
        (self.masters, self.memory) = (masters, memory);
        Ok(())
    }

    /// The checks that need a quorum.
    async fn check_through_api(&mut self, access: &ApiAccess, store: &StoreReport, timeouts: Timeouts) -> Result<()> {
        let kube = access.client("kontiki-doctor").await?;
        let of_nodes = async {
            let objects = nodes::list(&kube).await?;
            let agents = nodes::ask_agents(&kube, &objects, &self.sick_masters, timeouts.request);
            Ok(tokio::join!(encryption::check(&kube, &objects), agents))
        };
        let ((crashing, of_notices), (upgrade, of_upgrade), of_rollout, of_nodes) = tokio::join!(
            notices::check(&kube, store),
            upgrade::check(&kube, store),
            upgrade::check_rollout(&kube),
            within(timeouts.total, of_nodes)
        );
        (self.crashing, self.upgrade) = (crashing, upgrade);
        self.checks.extend(of_notices);
        self.checks.push(of_upgrade);
        self.checks.extend(of_rollout);
        match of_nodes {
            Ok((of_encryption, mut agents)) => {
                self.checks.extend(of_encryption);
                self.checks.append(&mut agents.findings);
                self.agents = Some(agents);
            }
            Err(error) => self.skip("nodes", "cannot check the nodes", &error),
        }
        Ok(())
    }

    /// The one list of problems.
    pub fn problems(&self) -> Problems {
        self.objects.clone().unwrap_or_default().with_checks(&self.checks)
    }

    /// The same as checks of `doctor`, together with those that pass or only warn.
    pub fn findings(&self) -> Vec<Finding> {
        self.checks.iter().cloned().chain(self.objects.iter().flat_map(Problems::findings)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use anyhow::anyhow;
    use http::StatusCode;
    use kontiki_access::api_access::Refusal;
    use store::Symptom;

    use super::*;

    /// Without a report of the store, no request is sent.
    async fn survey(error: anyhow::Error, objects: impl Future<Output = Result<Problems>>) -> Survey {
        let access =
            ApiAccess { servers: Vec::new(), authority: String::new(), identity: None, token: None, plugin: None };
        let timeouts = Timeouts { request: Duration::ZERO, total: Duration::ZERO };
        Survey::of(&Connection::Remote(access), &Err(error), Some(objects), timeouts).await.unwrap()
    }

    #[tokio::test]
    async fn what_is_forbidden_late_or_unreadable_is_not_called_fine() {
        let forbidden = || anyhow!(Refusal::new(StatusCode::FORBIDDEN, "forbidden"));
        let (late, garbled) =
            (survey(forbidden(), pending()).await, survey(forbidden(), ready(Err(anyhow!("not JSON")))).await);
        for (survey, reason) in [(late, "takes more than 0 s"), (garbled, "not JSON")] {
            let unchecked = survey.problems().unchecked;
            assert!(unchecked[0].starts_with("masters: forbidden") && unchecked[1].contains(reason), "{unchecked:?}");
            assert!(survey.findings().iter().all(|finding| finding.status == Level::Skipped));
        }
    }

    #[test]
    fn a_culprit_comes_first_and_replaces_only_what_it_explains() {
        let mut objects = Problems::default();
        for (node, missed) in [("m1", &["m3"][..]), ("m2", &["m3", "w1"]), ("m3", &["m3"]), ("w1", &[])] {
            objects.add(crate::list::Topic::Network, String::new(), node.to_owned(), String::new());
            objects.items.last_mut().unwrap().paths = missed.iter().map(|to| (node.into(), (*to).into())).collect();
        }
        let checks = vec![Finding::failed("backups", "overdue", "make one")];
        let sick_masters = vec![Culprit::new("m3", None, Symptom::Late, None)];
        let mut survey = Survey { checks, sick_masters, objects: Some(objects), ..Survey::default() };
        survey.name_culprits();
        let messages = Vec::from_iter(survey.problems().items.into_iter().map(|it| it.message));
        assert_eq!(messages, ["machine m3 loses or delays packets", "overdue", "m2", "w1"]);
    }

    #[tokio::test]
    async fn masters_that_do_not_respond_are_the_problem() {
        let problems = survey(anyhow!("no master responds"), pending()).await.problems();
        assert_eq!(problems.summary().unwrap(), "Problems: 1. `kontiki why` explains them.\n  no master responds\n");
    }
}
