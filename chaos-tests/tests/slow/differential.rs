//! Requests from fresh seeds, beside kube-apiserver. `chaos-tests/differential/README.md` says what to do with a failure.

use differential::{Report, fresh_seed};

use crate::program;

/// One run uses one core, so there are two of them.
const REQUESTS_PER_RUN: usize = 100_000;

fn assert_passed(report: &Report) {
    eprintln!("{report}");
    assert!(report.has_passed());
}

#[test]
fn the_first_half_gets_the_verdicts_of_kubernetes() {
    assert_passed(&differential::compare(program(), fresh_seed(), REQUESTS_PER_RUN).unwrap());
}

#[test]
fn the_second_half_gets_the_verdicts_of_kubernetes() {
    assert_passed(&differential::compare(program(), fresh_seed(), REQUESTS_PER_RUN).unwrap());
}

#[test]
fn tenants_stay_in_their_namespaces() {
    assert_passed(&differential::confine(program(), fresh_seed(), 50_000).unwrap());
}
