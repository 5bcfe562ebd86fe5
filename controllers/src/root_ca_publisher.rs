//! The root CA publisher: maintains the ConfigMap `kube-root-ca.crt` in every active namespace.

use std::collections::BTreeMap;

use client::Key;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;

use crate::framework::caches::resources::{CONFIG_MAPS, NAMESPACES};
use crate::framework::plan::{Action, Plan, merge_diff};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};
use crate::namespace::is_active;

const NAME: &str = "kube-root-ca.crt";
const FILE: &str = "ca.crt";
const DESCRIPTION: (&str, &str) = (
    "kubernetes.io/description",
    "Contains the certificate authority by which pods verify the API server at its usual internal addresses. \
     No other use is guaranteed.",
);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "root_ca_publisher",
    component: "root-ca-certificate-publisher",
    workers: 1,
    watches: &[Watch::of(NAMESPACES, itself), Watch::of(CONFIG_MAPS, of_config_map)],
    reconcile,
};

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let namespace: Namespace = context.caches.typed(&item.key).filter(is_active)?;
    let root_ca_pem = &context.caches.options().root_ca_pem;
    if root_ca_pem.is_empty() {
        return None;
    }

    let present = context.caches.typed::<ConfigMap>(&Key::new(item.key.name.clone(), NAME));
    let metadata =
        ObjectMeta { name: Some(NAME.to_owned()), namespace: namespace.metadata.name, ..ObjectMeta::default() };
    let mut wanted = present.clone().unwrap_or(ConfigMap { metadata, ..ConfigMap::default() });
    wanted.data = Some(BTreeMap::from([(FILE.to_owned(), root_ca_pem.clone())]));
    let (name, text) = DESCRIPTION;
    if wanted.annotations().get(name).is_none_or(String::is_empty) {
        wanted.annotations_mut().insert(name.to_owned(), text.to_owned());
    }

    let action = match present {
        Some(present) => Action::update(&present, merge_diff::between(&present, &wanted)?),
        None => Action::create(&wanted),
    };
    Some(action.into())
}

fn of_config_map(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if &*occurrence.key.name == NAME {
        wake.named(NAMESPACES, occurrence.key.namespace.clone());
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::CONTROLLER;
    use crate::testing::{check, check_lines};

    const NAMESPACE: &str = "{apiVersion: v1, kind: Namespace, metadata: {name: a}, status: {phase: Active}}";

    #[test]
    fn the_authority_is_published_and_repaired() {
        let with = |data: &str| {
            let metadata =
                "metadata: {name: kube-root-ca.crt, namespace: a, annotations: {kubernetes.io/description: CA}}";
            format!("{NAMESPACE}\n---\n{{apiVersion: v1, kind: ConfigMap, {metadata}, data: {data}}}")
        };
        check(
            &CONTROLLER,
            "namespaces a",
            &with("{ca.crt: other, extra: x}"),
            expect![[r#"
            patch configmaps a/kube-root-ca.crt {"data":{"ca.crt":"PEM","extra":null},"metadata":{"resourceVersion":"10"}}
        "#]],
        );
        check(
            &CONTROLLER,
            "namespaces a",
            &with("{ca.crt: PEM}"),
            expect![[r#"
            nothing to do
        "#]],
        );

        let undescribed = with("{ca.crt: PEM}").replace("description: CA", "description: ''");
        check_lines(&CONTROLLER, "namespaces a", &[undescribed], &["patch configmaps…Contains the certificate"]);
    }
}
