//! Stores which namespace claimed which host, so that the next leader decides as this one did.
//!
//! The claims are written before the table, and only those that have changed. A leader that dies between two writes has therefore
//! served nothing that its successor does not know.
//!
//! Until an upgrade is committed, the claims are in the ConfigMap of 0.2.0. It remains the only record, and is kept up to date, for
//! as long as it exists. HostClaims are written beside it, after the table, and it is deleted only when the cache shows that they
//! say the same. So there is one complete record at every moment, and a migration that fails holds up no route.

use std::collections::BTreeMap;

use ::ingress::route_table::parts::{self, Data, Kind};
use ::ingress::translation::ingress::{Claims, Ingress};
use apimachinery::collect::CollectMap as _;
use client::Key;
use jiff::Timestamp;
use kontiki_api::condition::{self, Condition, Status};
use kontiki_api::host_claim::{HostClaim, Role};
use serde_json::json;

use super::proxy::{Proxy, deletion};
use crate::compat::ingress_hosts::TextRecord;
use crate::framework::caches::resources::HOST_CLAIMS;
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Plan, PlannedRequest};
use crate::meta::at_revision;

/// The claims as they are stored.
pub(super) struct Record {
    pub(super) claims: Claims,
    text: TextRecord,
    /// The HostClaims by name, if the cluster can have any.
    objects: Option<BTreeMap<String, (Cached, HostClaim)>>,
    /// Whether `claims` come from the HostClaims.
    is_migrated: bool,
}

/// The writes that store new claims.
pub(super) struct Writes {
    pub(super) before_table: Vec<PlannedRequest>,
    pub(super) after_table: Vec<PlannedRequest>,
}

/// The stored claims.
pub(crate) fn claims(caches: &Caches) -> Claims {
    Record::stored(caches).claims
}

/// Without a record, each host belongs to the namespaces that the proxy serves it for.
fn served_claims(proxy: &Proxy<'_>, ingresses: &[Ingress]) -> Claims {
    let part = |index: usize| Some(proxy.secret(Kind::Routes, index)?.data.unwrap_or_default());
    let Some(first) = part(0) else { return Claims::default() };
    let all: Vec<Data> = (0..parts::count(&first).unwrap_or(1)).filter_map(part).collect();
    Claims::of_published(&all).unwrap_or_else(|| Claims::of_all(ingresses))
}

impl Record {
    fn stored(caches: &Caches) -> Self {
        let decode = |entry: Cached| {
            let object: HostClaim = entry.decode().ok()?;
            Some((object.metadata.name.clone()?, (entry, object)))
        };
        let objects: Option<BTreeMap<_, _>> = caches
            .has_kontiki_api()
            .then(|| caches.of(&HOST_CLAIMS).list().into_iter().filter_map(decode).collect_map());
        let text = TextRecord::of(caches);
        let written = text.claims();
        let is_migrated = objects.is_some() && written.is_none();
        let claims = written.unwrap_or_else(|| Claims::of_objects(objects.iter().flatten().map(|(_, (_, it))| it)));
        Self { claims, text, objects, is_migrated }
    }

    pub(super) fn of(proxy: &Proxy<'_>, ingresses: &[Ingress]) -> Self {
        let mut record = Self::stored(proxy.caches);
        if record.claims == Claims::default() && record.text.claims().is_none() {
            record.claims = served_claims(proxy, ingresses);
            // Once the first HostClaim exists, the table is not read again. So these claims pass through the ConfigMap.
            record.is_migrated &= record.claims == Claims::default();
        }
        record
    }

    /// The writes that store `claims`. Each fails if its object has changed since it was read.
    pub(super) fn update(&self, claims: &Claims) -> Writes {
        if self.is_migrated {
            return Writes { before_table: self.update_objects(claims), after_table: Vec::new() };
        }
        // The ConfigMap outlasts its last claim, or the HostClaims of an interrupted migration would count again.
        let outlasts = self.objects.is_some() && *claims == Claims::default();
        let update = self.text.update(claims).filter(|_| !outlasts);
        let mut after_table = Vec::new();
        if update.is_none() && self.objects.is_some() {
            after_table = self.update_objects(claims);
            after_table.extend(self.text.deletion().filter(|_| after_table.is_empty()).map(PlannedRequest::from));
        }
        Writes { before_table: update.into_iter().map(PlannedRequest::from).collect(), after_table }
    }

    fn update_objects(&self, claims: &Claims) -> Vec<PlannedRequest> {
        let mut surplus: BTreeMap<&String, &(Cached, HostClaim)> = self.objects.iter().flatten().collect_map();
        let mut requests: Vec<PlannedRequest> = Vec::new();
        for wanted in claims.objects() {
            match wanted.metadata.name.as_ref().and_then(|name| surplus.remove(name)) {
                None => requests.push(Action::Create { resource: HOST_CLAIMS, body: json!(wanted) }.into()),
                Some((entry, stored)) if stored.spec != wanted.spec => {
                    let patch = at_revision(json!({"spec": wanted.spec}), stored.metadata.resource_version.as_deref());
                    let key = Key::of(&entry.object);
                    requests.push(Action::Patch { resource: HOST_CLAIMS, key, subresource: "", patch }.into());
                }
                Some(_) => {}
            }
        }
        for (entry, stored) in surplus.into_values().filter(|(_, stored)| stored.is_well_named()) {
            if !entry.object.header().deleting {
                requests.push(deletion(&HOST_CLAIMS, entry, "no namespace claims its host"));
            } else if !stored.spec.claimants.is_empty() {
                // A finalizer must not keep the host for its last holder.
                let (key, patch) = (Key::of(&entry.object), json!({"spec": {"claimants": []}}));
                requests.push(Action::Patch { resource: HOST_CLAIMS, key, subresource: "", patch }.into());
            }
        }
        requests
    }
}

/// Keeps the condition of one HostClaim, which depends on nothing else.
pub(super) fn reconcile_status(caches: &Caches, key: &Key, now: Timestamp) -> Option<Plan> {
    let claim: HostClaim = caches.typed(&HOST_CLAIMS, key)?;
    let old = claim.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let mut conditions = old.to_vec();
    condition::set(&mut conditions, ready(&claim, now));
    let mut plan = Plan::default();
    if conditions != old {
        let patch = json!({"status": {"conditions": conditions}});
        plan.request(Action::Patch { resource: HOST_CLAIMS, key: key.clone(), subresource: "status", patch });
    }
    Some(plan)
}

fn ready(claim: &HostClaim, now: Timestamp) -> Condition {
    if !claim.is_well_named() {
        let (subject, name) = (claim.subject(), claim.subject().object_name());
        let message = format!(
            "This claim is ignored, since that for {subject} has the name {name}: delete it, and edit that one"
        );
        return Condition::ready(Status::False, "WrongName", &message, now);
    }
    let list = |words: &str, roles: &[Role]| {
        let having = claim.spec.claimants.iter().filter(|claimant| roles.contains(&claimant.role));
        let namespaces: Vec<&str> = having.map(|claimant| claimant.namespace.as_str()).collect();
        (!namespaces.is_empty()).then(|| format!("{words} {}", namespaces.join(", ")))
    };
    let held = list("Held by", &[Role::Holder]);
    let reason = if held.is_some() { "Held" } else { "NotHeld" };
    let others = [list("shared with", &[Role::Guest, Role::PermanentGuest]), list("awaited by", &[Role::Waiting])];
    let first = held.unwrap_or_else(|| "Reserved for the holder of its wildcard".to_owned());
    let message: Vec<String> = [first].into_iter().chain(others.into_iter().flatten()).collect();
    Condition::ready(Status::True, reason, &message.join("; "), now)
}
