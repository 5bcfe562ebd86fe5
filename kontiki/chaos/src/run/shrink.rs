//! `kontiki chaos shrink`: drops steps of a scenario for as long as the same check fails.

use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use kontiki_access::output::counted;
use kontiki_host::shutdown;

use super::{execute, plan::Plan, start_from};
use crate::{
    args::ShrinkArgs,
    faults::{Fault, step::Step},
    scenario::Scenario,
    usage::{self, Usage},
};

pub(crate) async fn shrink(args: &ShrinkArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let whole = Scenario::read(&args.file).map_err(Usage::of)?;
    let (cluster, stop) = (usage::cluster(&args.folder.dir)?, shutdown::on_signal());
    let plan = |scenario| Plan::of(scenario, 0, Some(&cluster), Fault::machine_lacks);
    let failures = async |plan: &Plan| {
        start_from(args.from.as_deref(), &cluster)?;
        let failed = execute(plan, &cluster, false, &mut |_| {}, |report, _| Ok(report.failed_checks())).await;
        ensure!(!stop.is_cancelled(), "it was interrupted");
        failed
    };
    let whole = plan(whole)?;
    say(&format!("Running the whole scenario of {}.", counted(whole.schedule.len(), "step")));
    let check = failures(&whole).await??.into_iter().next();
    let check = check.context("no check fails, so there is nothing to shrink: `kontiki chaos run` shows more")?;
    let comments = [format!("{check:?} fails under these steps.")];
    whole.scenario.save(&args.save, &comments)?;
    let steps = minimize(whole.scenario.steps.clone(), async |steps| {
        let fewer = plan(Scenario { steps: steps.to_vec(), ..whole.scenario.clone() })?;
        let fails =
            failures(&fewer).await?.inspect_err(|why| say(&why.to_string())).is_ok_and(|it| it.contains(&check));
        let names = Vec::from_iter(steps.iter().map(|step| step.fault.name)).join(", ");
        say(&format!("{check:?} {} with [{names}]", if fails { "fails" } else { "does not fail" }));
        ensure!(
            !fails || !steps.is_empty(),
            "it fails without any fault: give --from a state of `kontiki save`, or reset the application in a check `when: before`"
        );
        if fails {
            fewer.scenario.save(&args.save, &comments)?;
        }
        Ok(fails)
    });
    let left = steps.await?.len();
    say(&format!("{left} of {} steps are left in {}.", whole.schedule.len(), args.save.display()));
    Ok(())
}

/// Tries to drop halves, then quarters, and at last single steps.
async fn minimize(mut steps: Vec<Step>, mut fails: impl AsyncFnMut(&[Step]) -> Result<bool>) -> Result<Vec<Step>> {
    let mut size = steps.len();
    loop {
        size = size.min(steps.len()).div_ceil(2);
        let mut start = 0;
        while start < steps.len() {
            let fewer = without(&steps, start..steps.len().min(start + size));
            if (size == 1 || !fewer.is_empty()) && fails(&fewer).await? { steps = fewer } else { start += size }
        }
        if size <= 1 {
            return Ok(steps);
        }
    }
}

/// A step that loses the beginning of its round begins a round itself.
fn without(steps: &[Step], dropped: Range<usize>) -> Vec<Step> {
    let mut rest = [&steps[..dropped.start], &steps[dropped.end..]].concat();
    if let Some(next) = rest.get_mut(dropped.start) {
        next.beside &= steps[dropped].iter().all(|step| step.beside);
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps() -> Vec<Step> {
        let step = Step::new(crate::faults::find("pause").unwrap(), None, None);
        (0..10).map(|pick| Step { pick: Some(pick), beside: pick % 2 == 1, ..step.clone() }).collect()
    }

    #[tokio::test]
    async fn exactly_the_steps_that_the_failure_needs_are_left() {
        let picks = |steps: &[Step]| Vec::from_iter(steps.iter().filter_map(|step| step.pick));
        for needed in [&[0][..], &[9], &[4, 5], &[1, 6, 8]] {
            let left = minimize(steps(), async |steps| Ok(needed.iter().all(|pick| picks(steps).contains(pick))));
            assert_eq!(picks(&left.await.unwrap()), needed);
        }
    }

    #[test]
    fn dropping_steps_makes_no_others_overlap() {
        assert!(!without(&steps(), 0..1)[0].beside && !without(&steps(), 1..3)[1].beside);
        assert!(without(&steps(), 0..2)[1].beside);
    }
}
