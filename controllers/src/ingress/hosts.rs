//! Stores which namespace claimed which host, so that the next leader decides as this one did.
//!
//! The claims are written before the table, and only those that have changed. A leader that dies between two writes has therefore
//! served nothing that its successor does not know. While a claim is refused, the table goes by the stored claims only.

use std::collections::BTreeMap;

use ::ingress::translation::ingress::Claims;
use apimachinery::collect::CollectMap as _;
use client::Key;
use jiff::Timestamp;
use kontiki_api::condition::{self, Condition, Status};
use kontiki_api::host_claim::{HostClaim, Role};
use serde_json::json;

use super::proxy::deletion;
use crate::framework::caches::resources::HOST_CLAIMS;
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Plan, PlannedRequest};

/// The claims as they are stored.
pub(crate) struct Record {
    pub(crate) claims: Claims,
    /// The HostClaims by name.
    objects: BTreeMap<String, (Cached, HostClaim)>,
}

impl Record {
    pub(crate) fn of(caches: &Caches) -> Self {
        let decode = |entry: Cached| {
            let object: HostClaim = entry.decode().ok()?;
            Some((object.metadata.name.clone()?, (entry, object)))
        };
        let objects: BTreeMap<_, _> = caches.of(&HOST_CLAIMS).list().into_iter().filter_map(decode).collect_map();
        Self { claims: Claims::of_objects(objects.values().map(|(_, object)| object)), objects }
    }

    /// The writes that store `claims`. Each fails if its object has changed since it was read.
    pub(crate) fn update(&self, claims: &Claims) -> Vec<PlannedRequest> {
        let mut surplus: BTreeMap<&String, &(Cached, HostClaim)> = self.objects.iter().collect_map();
        let mut requests: Vec<PlannedRequest> = Vec::new();
        for wanted in claims.objects() {
            match wanted.metadata.name.as_ref().and_then(|name| surplus.remove(name)) {
                None => requests.push(Action::create(&wanted).into()),
                Some((_, stored)) if stored.spec != wanted.spec => {
                    requests.push(Action::update(stored, json!({"spec": wanted.spec})).into());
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
                requests.push(Action::patch(HOST_CLAIMS, key, patch).into());
            }
        }
        requests
    }
}

/// Keeps the condition of one HostClaim, which depends on nothing else.
pub(super) fn reconcile_status(caches: &Caches, key: &Key, now: Timestamp) -> Option<Plan> {
    let claim: HostClaim = caches.typed(key)?;
    let old = claim.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let mut conditions = old.to_vec();
    condition::set(&mut conditions, ready(&claim, now));
    let mut plan = Plan::default();
    if conditions != old {
        let patch = json!({"status": {"conditions": conditions}});
        plan.request(Action::patch_status(HOST_CLAIMS, key.clone(), patch));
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
