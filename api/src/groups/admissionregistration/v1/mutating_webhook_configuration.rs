//! `MutatingWebhookConfiguration`: webhooks that may mutate or reject requests.

use apimachinery::{
    schema::types,
    value::Struct,
    view::{View as _, admissionregistration::v1::MutatingWebhookConfiguration},
};

use super::webhook;
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "mutatingwebhookconfigurations",
    defaults,
    ..webhook::BASE.for_type(&types::ADMISSIONREGISTRATION_V1_MUTATING_WEBHOOK_CONFIGURATION)
};

fn defaults(configuration: &mut Struct) {
    webhook::defaults(configuration);
    for mut webhook in MutatingWebhookConfiguration::edit(configuration).webhooks().iter_mut() {
        webhook.reinvocation_policy().set_default("Never");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{created, errors};

    #[test]
    fn a_webhook_is_asked_once_unless_it_says_otherwise() {
        let webhook = |rest: &str| {
            format!(
                "webhooks: [{{name: a.b.c, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {{url: 'https://a'}}{rest}}}]"
            )
        };
        assert_eq!(created(&KIND, &webhook("")).str_at("webhooks.0.reinvocationPolicy"), "Never");
        assert_eq!(
            errors(&KIND, &webhook(", reinvocationPolicy: Often")),
            ["webhooks[0].reinvocationPolicy: Unsupported value: \"Often\": supported values: \"IfNeeded\", \"Never\""]
        );
    }
}
