//! The gate's share of the comparison with Kubernetes' controllers. `chaos-tests/differential/README.md` says what to do with a failure.

use crate::program;

#[test]
fn the_recorded_histories_settle_as_in_kubernetes() {
    let report = differential::histories::replay(program()).unwrap();
    assert!(report.has_passed(), "{report}");
}
