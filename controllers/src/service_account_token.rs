//! The token controller: fills in service account token Secrets, and deletes them with their account.
//!
//! The API server signs the token, in the write that annotates the Secret with the account's UID. References to deleted
//! Secrets are removed from the account. Secrets are never created automatically, because pods use projected tokens.

use std::collections::BTreeMap;

use client::Key;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ObjectReference, Secret, ServiceAccount};
use serde::Deserialize;
use serde_json::json;

use crate::framework::caches::resources::{SECRETS, SERVICE_ACCOUNTS};
use crate::framework::caches::{Cached, decode};
use crate::framework::plan::{Action, Deletion, Plan};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};

const TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "service_account_token",
    component: "serviceaccount-token-controller",
    workers: 2,
    watches: &[Watch::of(SECRETS, of_secret), Watch::of(SERVICE_ACCOUNTS, of_account)],
    reconcile,
};

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let Some(entry) = caches.get(&SECRETS, &item.key) else {
        let accounts = caches.of(&SERVICE_ACCOUNTS).in_namespace(&item.key.namespace);
        let accounts: Vec<ServiceAccount> = accounts.iter().filter_map(|account| decode(account)).collect();
        return Some(forget(&accounts, &item.key));
    };
    let secret: Secret = decode(&entry).filter(|_| is_for_token(&entry))?;
    let name = annotation(&secret, ACCOUNT).filter(|_| secret.metadata.deletion_timestamp.is_none())?;

    let key = Key::new(item.key.namespace.clone(), name);
    let uid = annotation(&secret, ACCOUNT_UID);
    let is_meant = |account: &ServiceAccount| uid.is_none() || account.metadata.uid.as_deref() == uid;
    if let Some(account) = caches.typed(&key).filter(is_meant) {
        return Some(Plan::of(complete(&secret, &account, &caches.options().root_ca_pem, item)));
    }

    let mut plan = Plan::of([Action::confirm_absent(SERVICE_ACCOUNTS, key, uid.map(str::to_owned))]);
    plan.request(Deletion::of(&secret, "its ServiceAccount is gone"));
    Some(plan)
}

fn annotation<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    secret.metadata.annotations.as_ref()?.get(key).map(String::as_str).filter(|value| !value.is_empty())
}

/// Adds what is missing, if anything is. What may not be changed stays as it was made.
fn complete(secret: &Secret, account: &ServiceAccount, root_ca_pem: &str, item: &Item) -> Option<Action> {
    let value = |key: &str| secret.data.as_ref()?.get(key).map(|value| value.0.as_slice());
    let present = |key: &str| value(key).unwrap_or_default();
    let mut missing = BTreeMap::new();
    if !root_ca_pem.is_empty() && present("ca.crt") != root_ca_pem.as_bytes() {
        missing.insert("ca.crt", ByteString(root_ca_pem.into()));
    }
    if present("namespace").is_empty() {
        missing.insert("namespace", ByteString(item.key.namespace.as_bytes().into()));
    }
    let is_complete = missing.is_empty() && !present("token").is_empty();
    if is_complete || secret.immutable == Some(true) {
        return None;
    }
    let patch = json!({ "data": missing, "metadata": { "annotations": { ACCOUNT_UID: account.metadata.uid } } });
    Some(Action::update(secret, patch))
}

/// Strikes a secret that is gone out of the accounts that name it.
fn forget(accounts: &[ServiceAccount], secret: &Key) -> Plan {
    let mut plan = Plan::default();
    let is_it = |reference: &ObjectReference| reference.name.as_deref() == Some(&*secret.name);
    let strike = |account: &ServiceAccount| {
        let named = account.secrets.as_ref().filter(|named| named.iter().any(is_it))?;
        let rest: Vec<&ObjectReference> = named.iter().filter(|reference| !is_it(reference)).collect();
        Some(Action::update(account, json!({ "secrets": rest })))
    };
    let patches: Vec<Action> = accounts.iter().filter_map(strike).collect();
    if !patches.is_empty() {
        plan.request(Action::confirm_absent(SECRETS, secret.clone(), None));
        plan.together(patches);
    }
    plan
}

/// The little of a secret that says what it is for.
#[derive(Deserialize)]
struct Typed {
    #[serde(rename = "type")]
    kind: Option<String>,
}

fn is_for_token(secret: &Cached) -> bool {
    serde_json::from_slice(secret.object.json()).is_ok_and(|secret: Typed| secret.kind.as_deref() == Some(TYPE))
}

fn of_secret(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.both().any(is_for_token) {
        itself(occurrence, wake);
    }
}

/// An account that goes, or makes room for another of its name, takes its secrets with it.
fn of_account(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let uid = |account: &Cached| account.object.header().uid.clone();
    if occurrence.before.is_none() || occurrence.before.map(uid) == occurrence.after.map(uid) {
        return;
    }
    for secret in occurrence.caches.of(&SECRETS).in_namespace(&occurrence.key.namespace) {
        if is_for_token(&secret) {
            wake.key(SECRETS, Key::of(&secret.object));
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::{CONTROLLER, TYPE};

    const ACCOUNT: &str = "\n---\n{apiVersion: v1, kind: ServiceAccount, metadata: {name: bot, namespace: a, uid: u1}}";

    #[track_caller]
    fn check(given: &str, expect: Expect) {
        crate::testing::check(&CONTROLLER, "secrets a/bot-token", given, expect);
    }

    /// A secret for a token of `bot`, with more annotations and more beside them.
    fn secret(annotations: &str, rest: &str) -> String {
        let annotations = format!("{{kubernetes.io/service-account.name: bot, {annotations}}}");
        let metadata = format!("{{name: bot-token, namespace: a, uid: s1, annotations: {annotations}}}");
        format!("{{apiVersion: v1, kind: Secret, metadata: {metadata}, type: {TYPE}, {rest}}}")
    }

    #[test]
    fn a_secret_gets_what_it_lacks() {
        check(
            &(secret("", "") + ACCOUNT),
            expect![[r#"
            patch secrets a/bot-token {"data":{"ca.crt":"UEVN","namespace":"YQ=="},"metadata":{"annotations":{"kubernetes.io/service-account.uid":"u1"},"resourceVersion":"10"}}
        "#]],
        );
        let full = "data: {ca.crt: UEVN, namespace: YQ==, token: eA==}";
        check(
            &(secret("", full) + ACCOUNT),
            expect![[r#"
            nothing to do
        "#]],
        );
        // The token alone: the account is named again, and the API server signs.
        check(
            &(secret("", "data: {ca.crt: UEVN, namespace: YQ==}") + ACCOUNT),
            expect![[r#"
            patch secrets a/bot-token {"data":{},"metadata":{"annotations":{"kubernetes.io/service-account.uid":"u1"},"resourceVersion":"10"}}
        "#]],
        );
        check(
            &(secret("", "immutable: true") + ACCOUNT),
            expect![[r#"
            nothing to do
        "#]],
        );
        check(
            &(secret("", "").replace(TYPE, "Opaque") + ACCOUNT),
            expect![[r#"
            nothing to do
        "#]],
        );
    }

    #[test]
    fn a_secret_goes_with_its_account() {
        check(
            &secret("", ""),
            expect![[r#"
            confirm serviceaccounts a/bot  is gone
            delete secrets a/bot-token
        "#]],
        );
        check(
            &(secret("kubernetes.io/service-account.uid: u0", "") + ACCOUNT),
            expect![[r#"
            confirm serviceaccounts a/bot u0 is gone
            delete secrets a/bot-token
        "#]],
        );
    }

    #[test]
    fn an_account_names_no_secret_that_is_gone() {
        let named = ACCOUNT.replace("}}", "}, secrets: [{name: bot-token}, {name: other}]}");
        check(
            &(named + &ACCOUNT.replace("bot", "calm")),
            expect![[r#"
            confirm secrets a/bot-token  is gone
            patch serviceaccounts a/bot {"metadata":{"resourceVersion":"10"},"secrets":[{"name":"other"}]}
        "#]],
        );
    }
}
