//! Every acknowledged write is present at the end. A rollback may lose only those that were made while it was under way.

use super::{Evidence, some};

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    let (acknowledged, gone) = evidence.acknowledged_and_lost();
    let mut lost = Vec::new();
    for writer in &evidence.writers {
        let promised = writer
            .lost()
            .filter(|write| evidence.rollback().is_none_or(|one| !(one.began..one.healed).contains(&write.ended)));
        lost.extend(promised.map(|write| format!("{} through the {}", write.name, writer.name)));
    }
    if acknowledged == 0 {
        return Err("no write was acknowledged: nothing is proven".into());
    }
    match gone {
        0 => Ok(format!("{acknowledged} writes, all there")),
        _ if lost.is_empty() => Ok(format!("{acknowledged} writes, all there but {gone} that were rolled back")),
        _ => Err(some(&lost)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::evidence::sample::evidence;

    #[test]
    fn a_write_that_was_acknowledged_and_is_gone_is_named() {
        let mut evidence = evidence();
        evidence.writers[1].found.remove("write-00000031");
        let broken = check(&evidence).unwrap_err();
        assert_eq!(broken, "write-00000031 through the Kubernetes API");
    }

    #[test]
    fn a_rollback_may_lose_no_earlier_or_later_write() {
        for (write, may) in [("write-00000029", false), ("write-00000040", true), ("write-00000051", false)] {
            let mut evidence = evidence();
            evidence.injected[0].planned.fault = crate::faults::find("machines-old-snapshot").unwrap();
            evidence.writers[1].found.remove(write);
            assert_eq!(check(&evidence).is_ok(), may, "{write}");
        }
    }

    #[test]
    fn a_run_without_a_write_proves_nothing() {
        let mut evidence = evidence();
        evidence.writers.clear();
        assert!(check(&evidence).is_err());
    }
}
