//! `ServiceAccount`: the identity of a pod.

use jiff::Timestamp;

use crate::object::Object;
use crate::schema::types;
use crate::strategy::{Kind, Subresource};
use crate::table::{Row, age_column, column, name_column};
use crate::validation::Path;
use crate::view::View as _;
use crate::view::core::v1::ServiceAccount;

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
    columns: &[name_column(), column("Secrets", "How many secrets pods of the account may mount."), age_column()],
    row,
    warnings: |account, warnings| {
        warnings.annotations(account.annotations(), &[OLD_LIMIT], &Path::Root.field("metadata"));
    },
    ..Kind::BASE
};

fn row(account: &Object, now: Timestamp) -> Row {
    let secrets = i64::try_from(ServiceAccount::of(account).secrets().len()).unwrap_or(i64::MAX);
    Row::of([account.name().into(), secrets.into(), Row::age(account, now)])
}
