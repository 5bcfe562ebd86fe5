//! Lets a status promise the outcome of some writes, and still report it when they are refused.
//!
//! The status first waits for the writes, so it promises nothing that has not happened, and a new leader changes nothing before it
//! has tried. Once they have been refused, it no longer waits, and names the refusal instead.

use crate::framework::plan::{Dependence, Plan, Step, Work};
use crate::framework::{Context, Failure, Failures};

/// The reasons of failures that a retry usually ends. A webhook's denial may have any other reason, or none.
const TRANSIENT: [&str; 6] =
    ["AlreadyExists", "ServerTimeout", "ServiceUnavailable", "Timeout", "TooManyRequests", "Unreachable"];

/// Adds `writes` to the plan. The steps after them need them, unless the last plan's were refused. Returns that refusal.
pub(crate) fn attempt<'a>(context: &'a Context<'_>, plan: &mut Plan, writes: Plan) -> Option<&'a Failure> {
    let refusal = find(&writes.steps, &context.last_failures);
    match refusal {
        Some(_) => plan.branch(writes),
        None => plan.together([writes]),
    }
    refusal
}

/// The last refusal of a write without which these steps fail.
fn find<'a>(steps: &[Step], failures: &'a Failures) -> Option<&'a Failure> {
    let mut links = steps.iter().filter(|step| step.dependence == Dependence::Link);
    links.find_map(|step| match &step.work {
        Work::Parts(parts, _) => parts.iter().find_map(|part| find(part, failures)),
        Work::Request(request) => {
            let (verb, resource) = request.action.write()?;
            failures.of(verb, resource).filter(|failure| !TRANSIENT.contains(&failure.reason.as_str()))
        }
    })
}
