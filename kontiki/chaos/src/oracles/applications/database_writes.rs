//! The database on the claim has every record that it acknowledged.

use super::NOT_CHECKED;
use crate::oracles::{Evidence, some};

pub(crate) fn check(evidence: &Evidence) -> Result<String, String> {
    let Some(seen) = &evidence.applications else { return Ok(NOT_CHECKED.into()) };
    let stored = seen.stored.as_ref().map_err(|why| format!("it cannot be read: {why}"))?;
    let lost: Vec<String> = seen.acknowledged.difference(stored).map(u64::to_string).collect();
    match seen.acknowledged.len() {
        0 => Err("it acknowledged nothing".into()),
        all if lost.is_empty() => Ok(format!("{all} records")),
        all => Err(format!("{} of {all} records are lost: {}", lost.len(), some(&lost))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::applications::sample::{observed, rebooted};

    #[test]
    fn a_lost_record_and_an_unreadable_database_are_named() {
        let mut evidence = rebooted();
        assert_eq!(check(&evidence).unwrap(), "49 records");
        observed(&mut evidence).stored.as_mut().unwrap().remove(&30);
        assert_eq!(check(&evidence).unwrap_err(), "1 of 49 records are lost: 30");
        observed(&mut evidence).stored = Err("refused".into());
        assert_eq!(check(&evidence).unwrap_err(), "it cannot be read: refused");
    }
}
