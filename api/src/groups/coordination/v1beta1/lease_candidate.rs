//! `LeaseCandidate`: a candidate for coordinated leader election.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, coordination::v1beta1::LeaseCandidate},
};

use crate::groups::immutable;
use crate::strategy::Kind;
use crate::table::{Cell, age_column, column, name_column};

/// The strategy that looks at what candidates behave like.
const OLDEST_EMULATION: &str = "OldestEmulationVersion";

/// The kind.
pub static KIND: Kind = Kind {
    plural: "leasecandidates",
    columns: &[
        name_column(),
        column("LeaseName", "The lease that the candidate competes for."),
        column("BinaryVersion", "The candidate's binary version."),
        column("EmulationVersion", "The candidate's emulation version."),
        age_column(),
    ],
    cells,
    served_by_default: false,
    check,
    check_update,
    ..Kind::BASE.for_type(&types::COORDINATION_V1BETA1_LEASE_CANDIDATE)
};

fn cells(candidate: &Object) -> Vec<Cell> {
    let spec = LeaseCandidate::of(candidate).spec();
    vec![spec.lease_name().into(), spec.binary_version().into(), spec.emulation_version().into()]
}

fn check(candidate: &Object, errors: &mut Errors) {
    let spec = LeaseCandidate::of(candidate).spec();
    let path = Path::SPEC;
    errors.check_not_empty(&path.field("leaseName"), spec.lease_name());
    errors.check_not_empty(&path.field("binaryVersion"), spec.binary_version());
    errors.check_not_empty(&path.field("strategy"), spec.strategy());
    if spec.strategy() == OLDEST_EMULATION && spec.emulation_version().is_empty() {
        errors.required(&path.field("emulationVersion"), "must be specified when strategy is 'OldestEmulationVersion'");
    }
    for (field, version) in [("binaryVersion", spec.binary_version()), ("emulationVersion", spec.emulation_version())] {
        if !version.is_empty() && !names::is_semantic_version(version) {
            errors.invalid(&path.field(field), version, "must be a string compatible with semver.org spec 2.0.0");
        }
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let [new, old] = [new, old].map(|candidate| LeaseCandidate::of(candidate).spec().lease_name());
    immutable::check_text(new, old, &Path::SPEC.field("leaseName"), errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row, update_errors};

    const GOOD: &str =
        "spec: {leaseName: leader, binaryVersion: 1.37.0, emulationVersion: 1.36.0, strategy: OldestEmulationVersion}";

    #[test]
    fn a_candidate_says_what_it_contends_for_and_what_it_is() {
        check_all(&[
            (&KIND, GOOD, &[]),
            (
                &KIND,
                "spec: {leaseName: leader}",
                &["spec.binaryVersion: Required value", "spec.strategy: Required value"],
            ),
            (
                &KIND,
                "spec: {leaseName: leader, binaryVersion: v1.37, strategy: OldestEmulationVersion}",
                &[
                    "spec.emulationVersion: Required value: must be specified when strategy is 'OldestEmulationVersion'",
                    "spec.binaryVersion: Invalid value: \"v1.37\": must be a string compatible with semver.org spec 2.0.0",
                ],
            ),
        ]);
        let refused = ["spec.leaseName: Invalid value: \"follower\": field is immutable"];
        assert_eq!(update_errors(&KIND, GOOD, &GOOD.replace("leader", "follower")), refused);
        assert_eq!(row(&KIND, GOOD), "web | leader | 1.37.0 | 1.36.0 | <unknown>");
    }
}
