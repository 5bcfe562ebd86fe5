//! `ServiceAccount`: the identity of a pod.

use apimachinery::{
    object::Object,
    schema::types,
    validation::Path,
    view::{View as _, core::v1::ServiceAccount},
};

use crate::strategy::{Kind, Subresource};

/// What kept the pods of an account to the secrets that it names.
const OLD_LIMIT: (&str, &str) = (
    "kubernetes.io/enforce-mountable-secrets",
    "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets",
);

/// The kind.
pub static KIND: Kind = Kind {
    plural: "serviceaccounts",
    short_names: &["sa"],
    subresources: &[Subresource {
        name: "token",
        group: "authentication.k8s.io",
        version: "v1",
        kind: "TokenRequest",
        verbs: &["create"],
    }],
    returns_deleted: true,
    on_create: keep_only_secret_names,
    on_update: |new, _| keep_only_secret_names(new),
    warnings: |account, warnings| {
        warnings.annotations(account.annotations(), &[OLD_LIMIT], &Path::METADATA);
    },
    ..Kind::BASE.for_type(&types::CORE_V1_SERVICE_ACCOUNT)
};

/// A reference to a Secret is only a name. Anything else, such as a namespace, would mislead.
fn keep_only_secret_names(account: &mut Object) {
    for mut secret in ServiceAccount::edit(account).secrets().iter_mut() {
        for field in types::CORE_V1_OBJECT_REFERENCE.fields.iter().filter(|field| field.name != "name") {
            secret.member(field.name).unset();
        }
    }
}
