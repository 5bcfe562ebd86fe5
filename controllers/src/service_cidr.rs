//! ServiceCIDRs: marks an added range Ready, and keeps a deleted one while a Service has an address that only it covers.
//!
//! The object `kubernetes` only shows the masters' configured ranges, which cannot be removed, and is left alone.

use std::net::IpAddr;
use std::time::Duration;

use apimachinery::cidr::Cidr;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use serde_json::{Value, json};

use crate::framework::caches::resources::{SERVICE_CIDRS, SERVICES};
use crate::framework::plan::{Action, Plan};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};
use crate::shared::wall_clock;

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// Every master has seen a deletion after this time, and so gives out no further addresses.
const GRACE: SignedDuration = SignedDuration::from_secs(10);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "service_cidr",
    component: "service-cidr-controller",
    workers: 1,
    watches: &[
        Watch::of(SERVICE_CIDRS, itself),
        Watch::of(SERVICE_CIDRS, terminating),
        Watch::of(SERVICES, terminating),
    ],
    reconcile,
};

fn terminating(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.all(
        SERVICE_CIDRS,
        occurrence.caches.of(&SERVICE_CIDRS).list().iter().filter(|entry| entry.object.header().deleting),
    );
}

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let object: ServiceCIDR = context.caches.typed(&item.key).filter(|_| &*item.key.name != "kubernetes")?;
    let mut finalizers = object.metadata.finalizers.clone().unwrap_or_default();
    let is_kept = finalizers.iter().any(|finalizer| finalizer == FINALIZER);

    let mut plan = Plan::default();
    let status = match &object.metadata.deletion_timestamp {
        None if !is_kept => {
            finalizers.push(FINALIZER.to_owned());
            plan.request(Action::update(&object, json!({ "metadata": { "finalizers": finalizers } })));
            None
        }
        None => ready(context, &object, "True", "", "Kubernetes Service CIDR is ready"),
        Some(_) if !is_kept => None,
        Some(deleted) => {
            let user = first_user(context, &object);
            match Duration::try_from(GRACE - wall_clock::age(deleted.0, context.now)) {
                _ if user.is_some() => {}
                Ok(left) if !left.is_zero() => plan.wake(left),
                _ => {
                    finalizers.retain(|finalizer| finalizer != FINALIZER);
                    plan.request(Action::update(&object, json!({ "metadata": { "finalizers": finalizers } })));
                }
            }
            let message =
                |user| format!("Service {user} has an address in this range: delete it, or add a range that covers it");
            user.and_then(|user| ready(context, &object, "False", "Terminating", &message(user)))
        }
    };
    if let Some(status) = status {
        plan.request(Action::update_status(&object, status));
    }
    Some(plan)
}

/// The patch that sets the condition `Ready`, unless it says this already.
fn ready(context: &Context<'_>, object: &ServiceCIDR, status: &str, reason: &str, message: &str) -> Option<Value> {
    let all = object.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let (old, others): (Vec<_>, Vec<_>) = all.partition(|condition| condition.type_ == "Ready");
    let same = old.first().filter(|old| old.status == status);
    if same.is_some_and(|old| old.message == message) {
        return None;
    }
    let since = same.map_or(context.now, |old| old.last_transition_time.0).strftime("%FT%TZ").to_string();
    let own =
        json!({ "type": "Ready", "status": status, "reason": reason, "message": message, "lastTransitionTime": since });
    let conditions: Vec<Value> = others.into_iter().map(|other| json!(other)).chain([own]).collect();
    Some(json!({ "status": { "conditions": conditions } }))
}

/// A Service with an address in this object's ranges and in no range that stays.
fn first_user(context: &Context<'_>, object: &ServiceCIDR) -> Option<String> {
    let ranges = |object: &ServiceCIDR| -> Vec<Cidr> {
        object.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten()).filter_map(|text| text.parse().ok()).collect()
    };
    let all = context.caches.of(&SERVICE_CIDRS).list();
    let staying = all.iter().filter(|entry| !entry.object.header().deleting);
    let staying: Vec<Cidr> = staying.filter_map(|entry| entry.decode().ok()).flat_map(|it| ranges(&it)).collect();
    let own = ranges(object);
    let covers = |ranges: &[Cidr], address: IpAddr| ranges.iter().any(|range| range.contains(address));
    let services = context.caches.of(&SERVICES).list();
    let users = services.iter().filter(|entry| {
        let addresses =
            entry.decode::<Service>().ok().and_then(|service| service.spec?.cluster_ips).unwrap_or_default();
        addresses.iter().filter_map(|text| text.parse().ok()).any(|it| covers(&own, it) && !covers(&staying, it))
    });
    users.map(|entry| format!("{}/{}", entry.object.header().namespace, entry.object.header().name)).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{caches, plan_for};

    fn range(name: &str, cidr: &str, metadata: &str) -> String {
        let kind = "apiVersion: networking.k8s.io/v1, kind: ServiceCIDR";
        format!("{{{kind}, metadata: {{name: {name}, {metadata}}}, spec: {{cidrs: [{cidr}]}}}}")
    }

    fn plan(objects: &[&str]) -> String {
        plan_for(&caches(&objects.join("\n---\n")), &CONTROLLER, "servicecidrs more").to_string()
    }

    #[test]
    fn a_new_range_gets_the_finalizer_and_then_becomes_ready() {
        let new = plan(&[&range("more", "10.97.0.0/24", "")]);
        assert!(new.contains(FINALIZER) && !new.contains("Ready"), "{new}");
        let kept = plan(&[&range("more", "10.97.0.0/24", &format!("finalizers: [{FINALIZER}]"))]);
        assert!(kept.contains(r#""status":"True""#), "{kept}");
    }

    #[test]
    fn a_deleted_range_stays_while_a_service_needs_it() {
        let deleted = |time: &str| {
            range(
                "more",
                "10.97.0.0/24",
                &format!("finalizers: [{FINALIZER}], deletionTimestamp: '2026-01-01T{time}Z'"),
            )
        };
        let service =
            "{apiVersion: v1, kind: Service, metadata: {name: s, namespace: a}, spec: {clusterIPs: [10.97.0.9]}}";
        let used = plan(&[&deleted("00:00:00"), service]);
        assert!(used.contains("Service a/s has an address") && !used.contains("finalizers"), "{used}");
        assert!(
            plan(&[&deleted("00:00:00"), service, &range("wide", "10.97.0.0/16", "")]).contains(r#""finalizers":[]"#)
        );
        assert_eq!(plan(&[&deleted("00:09:56")]), "wake after 6s\n");
    }
}
