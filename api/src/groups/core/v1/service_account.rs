//! `ServiceAccount`: the identity of a pod.

use crate::schema::types;
use crate::strategy::{Kind, Subresource};
use crate::validation::Path;

/// What kept the pods of an account to the secrets that it names.
const OLD_LIMIT: (&str, &str) = (
    "kubernetes.io/enforce-mountable-secrets",
    "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets",
);

/// The kind.
pub static KIND: Kind = Kind {
    plural: "serviceaccounts",
    singular: "serviceaccount",
    kind: "ServiceAccount",
    short_names: &["sa"],
    subresources: &[Subresource {
        name: "token",
        group: "authentication.k8s.io",
        version: "v1",
        kind: "TokenRequest",
        verbs: &["create"],
    }],
    ty: &types::CORE_V1_SERVICE_ACCOUNT,
    returns_deleted: true,
    warnings: |account, warnings| {
        warnings.annotations(account.annotations(), &[OLD_LIMIT], &Path::Root.field("metadata"));
    },
    ..Kind::BASE
};
