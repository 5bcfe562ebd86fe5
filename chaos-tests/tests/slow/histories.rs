//! Histories from a fresh seed, beside Kubernetes' controllers. `chaos-tests/differential/README.md` says what to do with a failure.

use differential::{
    fresh_seed,
    histories::{self, Draw},
};

use crate::program;

#[test]
fn generated_histories_settle_as_in_kubernetes() {
    let report = histories::compare(program(), &Draw { seed: fresh_seed(), count: 2000, family: None }, true).unwrap();
    eprintln!("{report}");
    assert!(report.has_passed());
}
