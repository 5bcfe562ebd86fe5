//! The gate's share of the comparison with kube-apiserver. `chaos-tests/differential/README.md` says what to do with a failure.

use crate::program;

#[test]
fn the_recorded_requests_get_the_verdicts_of_kubernetes() {
    let report = differential::replay(program()).unwrap();
    assert!(report.has_passed(), "{report}");
}

#[test]
fn tenants_stay_in_their_namespaces() {
    let report = differential::confine(program(), 1, 2000).unwrap();
    assert!(report.has_passed(), "{report}");
}
