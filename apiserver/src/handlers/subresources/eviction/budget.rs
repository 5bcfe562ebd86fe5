//! Charges an eviction to the PodDisruptionBudget before the pod is deleted, so that two evictions cannot use the same
//! allowance. The disruption controller refunds it if the pod is not deleted.

use api::{
    kind::Kind,
    status::{Cause, Reason, Status},
};
use apimachinery::{
    Object,
    selector::LabelSelector,
    view::{
        View as _,
        core::v1::Pod,
        meta::v1::Condition,
        policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatusMut},
    },
};
use jiff::Timestamp;

use crate::{
    error::{Error, Result},
    registry::storage::{Commit, Committed, Expected},
    response::encode,
    rest::context::RequestContext,
};

const ATTEMPTS: u32 = 6;
/// How many evicted pods a budget may still wait for.
const MAX_DISRUPTED: usize = 2000;
const REFUSED: &str = "Cannot evict pod as it would violate the pod's disruption budget.";
const AMBIGUOUS: &str =
    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
const CONDITION: &str = "DisruptionAllowed";

/// Whether budgets count the pod at all: one that does not run, or is going anyway, is nobody's loss.
pub(super) fn protects(pod: &Object) -> bool {
    !pod.is_deleting() && !matches!(Pod::of(pod).status().phase(), "Pending" | "Succeeded" | "Failed")
}

/// Takes a disruption from the budget of a pod, if it has one; refuses if there is none left.
pub(super) async fn spend(context: &RequestContext, pod: &Object, dry_run: bool) -> Result<()> {
    for _ in 0..ATTEMPTS {
        let mut budgets = budgets_of(context, pod)?;
        let Some((mut budget, revision)) = budgets.pop() else { return Ok(()) };
        if !budgets.is_empty() {
            return Err(Status::failure(Reason::InternalError, AMBIGUOUS).into());
        }
        if is_free(pod, &budget) {
            return Ok(());
        }
        take(&mut budget, pod.name(), context.env().now())?;
        if dry_run || write(context, budget, revision).await? {
            return Ok(());
        }
        context.server.storage.barrier().await?;
    }
    Err(Status::too_many_requests(REFUSED, 1).into())
}

/// The budgets that select a pod, each with its revision.
fn budgets_of(context: &RequestContext, pod: &Object) -> Result<Vec<(Object, i64)>> {
    let mut found = Vec::new();
    let storage = &context.server.storage;
    let Some(resource) = storage.resources().get("policy", "poddisruptionbudgets") else { return Ok(found) };
    for stored in storage.lookup_all("policy", "poddisruptionbudgets", context.namespace())? {
        let budget = encode::decode(&resource, &stored)?;
        if selects(&budget, pod) {
            found.push((budget, stored.revision()));
        }
    }
    Ok(found)
}

/// No selector selects nothing, an empty or malformed one everything.
fn selects(budget: &Object, pod: &Object) -> bool {
    let Some(selector) = PodDisruptionBudget::of(budget).spec().selector().as_node() else { return false };
    LabelSelector::from_object(selector).is_none_or(|selector| selector.matches(|key| pod.label(key)))
}

/// Whether the pod, which is not ready, is none of those that keep the budget.
fn is_free(pod: &Object, budget: &Object) -> bool {
    let conditions = Pod::of(pod).status().conditions();
    let ready = conditions.iter().any(|condition| condition.type_() == "Ready" && condition.status() == "True");
    let budget = PodDisruptionBudget::of(budget);
    let status = budget.status();
    let enough = status.desired_healthy() > 0 && status.current_healthy() >= status.desired_healthy();
    !ready && (enough || budget.spec().unhealthy_pod_eviction_policy() == Some("AlwaysAllow"))
}

fn refused(retry_after: u32, why: String) -> Error {
    let mut status = Status::too_many_requests(REFUSED, retry_after);
    let cause = Cause { reason: "DisruptionBudget".to_owned(), message: why, field: String::new() };
    status.details.get_or_insert_default().causes.push(cause);
    status.into()
}

/// Takes one disruption for a pod, or says why there is none.
fn take(budget: &mut Object, pod: &str, now: Timestamp) -> Result<()> {
    let name = budget.name().to_owned();
    let status = PodDisruptionBudget::of(&*budget).status();
    let forbidden = |why: &str| {
        Error::from(Status::forbidden(api::status::Grouped::new("policy", "poddisruptionbudget"), &name, why))
    };
    if status.observed_generation() < budget.generation() {
        return Err(refused(10, format!("The disruption budget {name} is still being processed by the server.")));
    }
    let allowed = status.disruptions_allowed();
    if allowed < 0 {
        return Err(forbidden("pdb disruptions allowed is negative"));
    }
    if status.disrupted_pods().len() > MAX_DISRUPTED {
        return Err(forbidden("DisruptedPods map too big - too many evictions not confirmed by PDB controller"));
    }
    if allowed == 0 {
        let healthy = status.current_healthy();
        let desired = status.desired_healthy();
        let failed = status.conditions().iter().find(|condition| {
            condition.type_() == CONDITION && condition.status() == "False" && condition.reason() == "SyncFailed"
        });
        let why = match failed {
            Some(condition) => format!(
                "The disruption budget {name} does not allow evicting pods currently because it failed sync: {}",
                condition.message()
            ),
            None => format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently"),
        };
        return Err(refused(0, why));
    }
    let mut budget = PodDisruptionBudget::edit(budget);
    budget.status().disruptions_allowed().set(allowed - 1);
    budget.status().disrupted_pods().insert(pod, apimachinery::time::format(now));
    if allowed == 1 {
        note_exhaustion(&mut budget.status(), now);
    }
    Ok(())
}

fn note_exhaustion(status: &mut PodDisruptionBudgetStatusMut<'_>, now: Timestamp) {
    let observed = status.view().observed_generation();
    status.conditions().retain(|known| Condition::of(known).type_() != CONDITION);
    status.conditions().push_with(|condition| {
        condition.type_().set(CONDITION);
        condition.status().set("False");
        condition.observed_generation().set(observed);
        condition.last_transition_time().set(apimachinery::time::format(now));
        condition.reason().set("InsufficientPods");
    });
}

/// Writes a budget as it was read at `revision`; false if somebody else changed it meanwhile.
async fn write(context: &RequestContext, mut budget: Object, revision: i64) -> Result<bool> {
    let storage = &context.server.storage;
    let missing = || Status::internal("disruption budgets are not served");
    let resource = storage.resources().get("policy", "poddisruptionbudgets").ok_or_else(missing)?;
    let kind: &'static Kind = resource.kind;
    let value = encode::value(kind, &mut budget);
    let key = resource.key(context.namespace(), budget.name());
    let commit = Commit {
        key: &key,
        expected: Expected::Revision(revision),
        value: Some(&value),
        fence: context.fence(),
        ..Commit::of(&resource)
    };
    Ok(matches!(storage.commit_or_rehearse(commit, false).await?, Committed::Done(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(allowed: i64, healthy: i64, desired: i64) -> Object {
        let mut budget = Object::of("policy/v1", "PodDisruptionBudget").unwrap();
        budget.set("metadata.name", "web");
        for (field, value) in
            [("disruptionsAllowed", allowed), ("currentHealthy", healthy), ("desiredHealthy", desired)]
        {
            budget.set(&format!("status.{field}"), value);
        }
        budget
    }

    #[test]
    fn the_last_disruption_is_taken_once() {
        let mut budget = budget(1, 3, 2);
        take(&mut budget, "web-0", Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(budget.body.i64_at("status.disruptionsAllowed"), Some(0));
        assert_eq!(budget.str_at("status.disruptedPods.web-0"), "1970-01-01T00:00:00Z");
        assert_eq!(budget.str_at("status.conditions.0.reason"), "InsufficientPods");
        let status = take(&mut budget, "web-1", Timestamp::UNIX_EPOCH).unwrap_err().0;
        let details = status.details.as_ref().unwrap();
        assert_eq!((status.code, &*status.message, &*details.causes[0].reason), (429, REFUSED, "DisruptionBudget"));
        assert_eq!(details.causes[0].message, "The disruption budget web needs 2 healthy pods and has 3 currently");
    }

    #[test]
    fn a_budget_that_nobody_looked_at_yet_refuses_for_a_while() {
        let mut budget = budget(1, 0, 0);
        budget.set("metadata.generation", 2_i64);
        let status = take(&mut budget, "web-0", Timestamp::UNIX_EPOCH).unwrap_err().0;
        assert_eq!((status.code, status.retry_after()), (429, Some(10)));
    }

    #[test]
    fn pods_that_are_not_ready_are_free_if_enough_others_are() {
        let mut pod = Object::of("v1", "Pod").unwrap();
        pod.set("status.phase", "Running");
        assert!(protects(&pod));
        assert!(
            is_free(&pod, &budget(0, 2, 2)) && !is_free(&pod, &budget(0, 1, 2)) && !is_free(&pod, &budget(0, 0, 0))
        );
        let mut lenient = budget(0, 1, 2);
        lenient.set("spec.unhealthyPodEvictionPolicy", "AlwaysAllow");
        assert!(is_free(&pod, &lenient));
        pod.set("status.phase", "Succeeded");
        assert!(!protects(&pod));
    }
}
