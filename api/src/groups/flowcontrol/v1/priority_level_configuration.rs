//! `PriorityLevelConfiguration`: a priority level's concurrency share and queuing.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        flowcontrol::v1::{LimitedPriorityLevelConfiguration, PriorityLevelConfiguration, QueuingConfiguration},
    },
};

use super::{conditions, fixed};
use crate::strategy::{Generation, Kind, Scope, Subresource};
use crate::table::{Cell, age_column, column, name_column};

const EXEMPT: &str = "exempt";
const V1BETA3_ANNOTATION: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";
const QUEUES_MAX: i64 = 10_000_000;
/// Bits of a hash that queues are dealt from.
const HASH_BITS_MAX: u32 = 60;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "prioritylevelconfigurations",
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        column("Type", "Whether the level is limited."),
        column("NominalConcurrencyShares", "The level's nominal concurrency shares."),
        column("Queues", "The number of queues."),
        column("HandSize", "The hand size for shuffle sharding."),
        column("QueueLengthLimit", "How many requests can wait in a queue."),
        age_column(),
    ],
    cells,
    generation: Generation::Spec,
    defaults,
    check,
    check_status_update: |new, _, errors| conditions::check(new, errors),
    ..Kind::BASE.for_type(&types::FLOWCONTROL_V1_PRIORITY_LEVEL_CONFIGURATION)
};

fn defaults(level: &mut Struct) {
    let mut level = PriorityLevelConfiguration::edit(level);
    let mut spec = level.spec();
    spec.make_struct();
    match spec.view().type_() {
        "Exempt" => {
            spec.exempt().nominal_concurrency_shares().set_default(0_i64);
            spec.exempt().lendable_percent().set_default(0_i64);
        }
        // What is not there at all has no defaults: it is missing.
        "Limited" if spec.view().limited().is_set() => {
            let mut limited = spec.limited();
            limited.nominal_concurrency_shares().set_default(30_i64);
            limited.lendable_percent().set_default(0_i64);
            let mut response = limited.limit_response();
            if response.view().queuing().is_set() {
                response.queuing().hand_size().set_default(8);
                response.queuing().queues().set_default(64);
                response.queuing().queue_length_limit().set_default(50);
            }
        }
        _ => {}
    }
}

fn cells(level: &Object) -> Vec<Cell> {
    let spec = PriorityLevelConfiguration::of(level).spec();
    let number = |number: Option<i64>| number.map_or_else(|| "<none>".to_owned(), |number| number.to_string());
    let nonzero = |value: i64| number((value != 0).then_some(value)).into();
    let queuing = spec.limited().limit_response().queuing();
    vec![
        spec.type_().into(),
        number(spec.limited().nominal_concurrency_shares()).into(),
        nonzero(queuing.queues()),
        nonzero(queuing.hand_size()),
        nonzero(queuing.queue_length_limit()),
    ]
}

fn check(level: &Object, errors: &mut Errors) {
    if level.annotation(V1BETA3_ANNOTATION).is_some() {
        let detail = format!("annotation '{V1BETA3_ANNOTATION}' is forbidden");
        errors.forbidden(&Path::METADATA.field("annotations"), detail);
    }

    let spec = PriorityLevelConfiguration::of(level).spec();
    let path = Path::SPEC;
    let kind = spec.type_();
    if (level.name() == EXEMPT) != (kind == "Exempt") {
        let detail = "must be 'Exempt' if and only if `name` is 'exempt'";
        errors.invalid(&path.field("type"), kind, detail);
    }
    let (exempt, limited) = (spec.exempt().present(), spec.limited().present());
    match kind {
        "Exempt" => {
            if limited.is_some() {
                errors.forbidden(&path.field("limited"), "must be nil if the type is not Limited");
            }
            if let Some(exempt) = exempt {
                check_nominal(exempt.nominal_concurrency_shares(), &path.field("exempt"), errors);
                check_lendable(exempt.lendable_percent(), &path.field("exempt"), errors);
            }
        }
        "Limited" => {
            if exempt.is_some() {
                errors.forbidden(&path.field("exempt"), "must be nil if the type is Limited");
            }
            match limited {
                Some(limited) => check_limited(limited, &path.field("limited"), errors),
                None => errors.required(&path.field("limited"), "must not be empty when type is Limited"),
            }
        }
        _ => errors.not_supported(&path.field("type"), kind, &["Exempt", "Limited"]),
    }
    conditions::check(level, errors);
    fixed::check(level, &fixed::LEVELS, errors);
}

fn check_nominal(shares: Option<i64>, path: &Path<'_>, errors: &mut Errors) {
    if let Some(nominal) = shares.filter(|nominal| *nominal < 0) {
        errors.invalid(&path.field("nominalConcurrencyShares"), nominal, "must be a non-negative integer");
    }
}

fn check_lendable(percent: Option<i64>, path: &Path<'_>, errors: &mut Errors) {
    if let Some(percent) = percent.filter(|percent| !(0..=100).contains(percent)) {
        errors.invalid(&path.field("lendablePercent"), percent, "must be between 0 and 100, inclusive");
    }
}

fn check_limited(limited: LimitedPriorityLevelConfiguration<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_nominal(limited.nominal_concurrency_shares(), path, errors);
    check_response(limited, &path.field("limitResponse"), errors);
    check_lendable(limited.lendable_percent(), path, errors);
    if let Some(percent) = limited.borrowing_limit_percent().filter(|percent| *percent < 0) {
        let detail = "if specified, must be a non-negative integer";
        errors.invalid(&path.field("borrowingLimitPercent"), percent, detail);
    }
}

fn check_response(limited: LimitedPriorityLevelConfiguration<'_>, path: &Path<'_>, errors: &mut Errors) {
    let queuing_path = path.field("queuing");
    match (limited.limit_response().type_(), limited.limit_response().queuing().present()) {
        ("Reject", Some(_)) => {
            errors.forbidden(&queuing_path, "must be nil if limited.limitResponse.type is not Limited");
        }
        ("Queue", None) => {
            errors.required(&queuing_path, "must not be empty if limited.limitResponse.type is Limited");
        }
        ("Queue", Some(queuing)) => check_queuing(queuing, &queuing_path, errors),
        ("Reject", None) => {}
        (other, _) => errors.not_supported(&path.field("type"), other, &["Queue", "Reject"]),
    }
}

fn check_queuing(queuing: QueuingConfiguration<'_>, path: &Path<'_>, errors: &mut Errors) {
    let limit = queuing.queue_length_limit();
    let queues = queuing.queues();
    let hand = queuing.hand_size();
    if limit <= 0 {
        errors.invalid(&path.field("queueLengthLimit"), limit, "must be positive");
    }
    if queues <= 0 {
        errors.invalid(&path.field("queues"), queues, "must be positive");
    } else if queues > QUEUES_MAX {
        errors.invalid(&path.field("queues"), queues, format!("must not be greater than {QUEUES_MAX}"));
    }
    if hand <= 0 {
        errors.invalid(&path.field("handSize"), hand, "must be positive");
    } else if hand > queues {
        let detail = format!("should not be greater than queues ({queues})");
        errors.invalid(&path.field("handSize"), hand, detail);
    } else if !fits_hash(queues, hand) {
        let detail = format!(
            "required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS_MAX}"
        );
        errors.invalid(&path.field("handSize"), hand, detail);
    }
}

/// Whether a hash has enough bits to choose among all queues, once for each card of a hand.
fn fits_hash(queues: i64, hand: i64) -> bool {
    let hands = u32::try_from(hand).ok().and_then(|hand| queues.checked_pow(hand));
    hands.is_some_and(|hands| hands <= 1 << HASH_BITS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, row};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        let queue = |queuing: &str| {
            format!("spec: {{type: Limited, limited: {{limitResponse: {{type: Queue, queuing: {{{queuing}}}}}}}}}")
        };
        check_all(&[
            (&KIND, "metadata: {name: exempt}\nspec: {type: Exempt}", &[]),
            (&KIND, &queue(""), &[]),
            (
                &KIND,
                "spec: {type: Exempt, limited: {}}",
                &[
                    "spec.type: Invalid value: \"Exempt\": must be 'Exempt' if and only if `name` is 'exempt'",
                    "spec.limited: Forbidden: must be nil if the type is not Limited",
                ],
            ),
            (
                &KIND,
                "spec: {type: Limited, limited: {lendablePercent: 101, borrowingLimitPercent: -1, limitResponse: {type: Wait}}}",
                &[
                    "spec.limited.limitResponse.type: Unsupported value: \"Wait\": supported values: \"Queue\", \"Reject\"",
                    "spec.limited.lendablePercent: Invalid value: 101: must be between 0 and 100, inclusive",
                    "spec.limited.borrowingLimitPercent: Invalid value: -1: if specified, must be a non-negative integer",
                ],
            ),
            (&KIND, "spec: {type: Limited}", &["spec.limited: Required value: must not be empty when type is Limited"]),
            (
                &KIND,
                "spec: {type: Limited, limited: {limitResponse: {type: Queue}}}",
                &[
                    "spec.limited.limitResponse.queuing: Required value: must not be empty if limited.limitResponse.type is Limited",
                ],
            ),
            (
                &KIND,
                &queue("queues: 4, handSize: 5, queueLengthLimit: -1"),
                &[
                    "spec.limited.limitResponse.queuing.queueLengthLimit: Invalid value: -1: must be positive",
                    "spec.limited.limitResponse.queuing.handSize: Invalid value: 5: should not be greater than queues (4)",
                ],
            ),
            (
                &KIND,
                &queue("queues: 1024, handSize: 7"),
                &[
                    "spec.limited.limitResponse.queuing.handSize: Invalid value: 7: required entropy bits of deckSize 1024 and handSize 7 should not be greater than 60",
                ],
            ),
        ]);
        assert!(fits_hash(1024, 6) && !fits_hash(16, 16));
    }

    #[test]
    fn what_a_level_leaves_out_is_known() {
        let made = created(&KIND, "spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {}}}}");
        assert_eq!(made.body.i64_at("spec.limited.nominalConcurrencyShares"), Some(30));
        assert_eq!(made.body.i64_at("spec.limited.limitResponse.queuing.queues"), Some(64));
        let yaml = "spec: {type: Limited, limited: {nominalConcurrencyShares: 5, limitResponse: {type: Reject}}}";
        assert_eq!(row(&KIND, yaml), "web | Limited | 5 | <none> | <none> | <none> | <unknown>");
    }
}
