//! The service account controller: creates the account `default` in every active namespace.

use client::Key;
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::framework::caches::resources::{NAMESPACES, SERVICE_ACCOUNTS};
use crate::framework::plan::{Action, Plan};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};
use crate::namespace::is_active;

const NAME: &str = "default";

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "service_account",
    component: "serviceaccount-controller",
    workers: 1,
    watches: &[Watch::of(NAMESPACES, itself), Watch::of(SERVICE_ACCOUNTS, of_deleted)],
    reconcile,
};

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let namespace: Namespace = context.caches.typed(&item.key).filter(is_active)?;
    if context.caches.get(&SERVICE_ACCOUNTS, &Key::new(item.key.name.clone(), NAME)).is_some() {
        return None;
    }

    let metadata =
        ObjectMeta { name: Some(NAME.to_owned()), namespace: namespace.metadata.name, ..ObjectMeta::default() };
    Some(Plan::of([Action::create(&ServiceAccount { metadata, ..ServiceAccount::default() })]))
}

fn of_deleted(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.after.is_none() && &*occurrence.key.name == NAME {
        wake.named(NAMESPACES, occurrence.key.namespace.clone());
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::CONTROLLER;
    use crate::testing::check;

    #[test]
    fn a_namespace_gets_its_default_account() {
        let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: a}, status: {phase: Active}}";
        check(
            &CONTROLLER,
            "namespaces a",
            namespace,
            expect![[r#"
            create serviceaccounts a/default
        "#]],
        );
        let account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: a}}";
        check(
            &CONTROLLER,
            "namespaces a",
            &format!("{namespace}\n---\n{account}"),
            expect![[r#"
            nothing to do
        "#]],
        );
    }

    #[test]
    fn a_terminating_namespace_gets_none() {
        let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: a}, status: {phase: Terminating}}";
        check(
            &CONTROLLER,
            "namespaces a",
            namespace,
            expect![[r#"
            nothing to do
        "#]],
        );
    }
}
