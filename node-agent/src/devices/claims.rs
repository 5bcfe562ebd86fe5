//! A pod's ResourceClaims: prepared by their drivers before its sandbox is made, and unprepared after their last pod on the node.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, PodResourceClaim, ResourceClaim as ContainerClaim};
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::Api;
use proto::kubelet::dra::{ClaimId, ClaimedDevice};

use super::Devices;
use super::drivers::Driver;
use super::records::{Claim, Records};
use crate::pod::resources::claimed_extended;
use crate::pod::{namespace, spec_of, uid};

/// A ResourceClaim that a pod names.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Reference {
    name: String,
    /// It was made for this pod alone.
    is_generated: bool,
}

fn declared(pod: &Pod) -> &[PodResourceClaim] {
    spec_of(pod).resource_claims.as_deref().unwrap_or_default()
}

/// The claim that the scheduler has made for the pod's extended resources.
fn extended_claim(pod: &Pod) -> Option<&String> {
    Some(&pod.status.as_ref()?.extended_resource_claim_status.as_ref()?.resource_claim_name)
}

pub(super) fn has_any(pod: &Pod) -> bool {
    !declared(pod).is_empty() || extended_claim(pod).is_some()
}

/// `None` for a template from which no claim had to be made.
fn reference(pod: &Pod, own: &PodResourceClaim) -> Result<Option<Reference>, String> {
    if let Some(name) = own.resource_claim_name.clone() {
        return Ok(Some(Reference { name, is_generated: false }));
    }
    let mut statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    let status = statuses.find(|status| status.name == own.name);
    let status = status.ok_or_else(|| format!("the ResourceClaim for {:?} has not been created yet", own.name))?;
    Ok(status.resource_claim_name.clone().map(|name| Reference { name, is_generated: true }))
}

fn references(pod: &Pod) -> Result<Vec<Reference>, String> {
    let extended = extended_claim(pod).map(|name| Ok(Reference { name: name.clone(), is_generated: true }));
    declared(pod).iter().filter_map(|own| reference(pod, own).transpose()).chain(extended).collect()
}

/// The entries of a container's `resources.claims`.
pub(super) fn named_by<'a>(pod: &'a Pod, container: &str) -> &'a [ContainerClaim] {
    let resources = crate::pod::container(pod, container).and_then(|container| container.resources.as_ref());
    resources.and_then(|own| own.claims.as_deref()).unwrap_or_default()
}

/// The name of the ResourceClaim that the pod calls `name`.
pub(super) fn object_name(pod: &Pod, name: &str) -> Option<String> {
    let own = declared(pod).iter().find(|own| own.name == name)?;
    Some(reference(pod, own).ok()??.name)
}

/// The claims that a container uses, each with one of its requests; the empty one stands for all.
fn requests(pod: &Pod, container: &str) -> Vec<(String, String)> {
    let named = named_by(pod, container).iter();
    let named =
        named.filter_map(|used| Some((object_name(pod, &used.name)?, used.request.clone().unwrap_or_default())));
    let mapped = claimed_extended(pod).iter().filter(|mapping| mapping.container_name == container);
    let mapped = mapped.filter_map(|mapping| Some((extended_claim(pod)?.clone(), mapping.request_name.clone())));
    named.chain(mapped).collect()
}

/// A driver may name a request with its alternative, as in `gpu/large`.
pub(super) fn serves(device: &ClaimedDevice, request: &str) -> bool {
    let is_it = |named: &String| named == request || named.split('/').next() == Some(request);
    request.is_empty() || device.requests.is_empty() || device.requests.iter().any(is_it)
}

/// The claim's drivers, if the pod may use it. A pod can name any claim of its namespace, and be bound without the scheduler.
fn check(pod: &Pod, claim: &ResourceClaim, reference: &Reference) -> Result<BTreeSet<String>, String> {
    let (name, status) = (&reference.name, claim.status.as_ref());
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if reference.is_generated && !owners.any(|owner| owner.controller == Some(true) && owner.uid == uid(pod)) {
        return Err(format!("ResourceClaim {name} was not created for this pod: create the pod again"));
    }
    let allocation = status.and_then(|status| status.allocation.as_ref());
    let allocation =
        allocation.ok_or_else(|| format!("ResourceClaim {name} is not allocated: remove spec.nodeName"))?;
    if !status.iter().flat_map(|status| status.reserved_for.iter().flatten()).any(|user| user.uid == uid(pod)) {
        return Err(format!("ResourceClaim {name} is not reserved for this pod"));
    }
    let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    Ok(results.map(|result| result.driver.clone()).collect())
}

/// The error begins as the kubelet's does, which Kubernetes' tests look for.
fn record_use(records: &mut Records, pod_uid: &str, id: &ClaimId, drivers: BTreeSet<String>) -> Result<(), String> {
    let (claims, ClaimId { namespace, uid, name }) = (&mut records.claims, id.clone());
    let earlier = claims.iter().find(|(key, other)| **key != uid && other.name == name && other.namespace == namespace);
    if let Some((old, _)) = earlier {
        return Err(format!(
            "old ResourceClaim with same name {name} and different UID {old} still exists: its driver has yet to unprepare it"
        ));
    }
    let claim = claims.entry(uid).or_insert(Claim { namespace, name, ..Claim::default() });
    claim.pods.insert(pod_uid.to_owned());
    for driver in drivers {
        claim.drivers.entry(driver).or_default();
    }
    Ok(())
}

pub(super) fn cdi_devices(claims: &[Claim]) -> Vec<String> {
    let devices = claims.iter().flat_map(|claim| claim.drivers.values().flatten().flatten());
    devices.flat_map(|device| device.cdi_devices.clone()).collect()
}

impl Devices {
    /// The claims that a container uses, with only those devices that it gets.
    pub(super) fn claims_of(&self, pod: &Pod, container: &str) -> Vec<Claim> {
        let requests = requests(pod, container);
        let names: BTreeSet<&String> = requests.iter().map(|(name, _)| name).collect();
        let state = self.state.lock();
        let mut claims: Vec<Claim> =
            names.iter().filter_map(|name| state.records.claim(uid(pod), name)).cloned().collect();
        for Claim { name, drivers, .. } in &mut claims {
            for devices in drivers.values_mut().flatten() {
                devices.retain(|device| requests.iter().any(|(of, request)| *of == *name && serves(device, request)));
            }
        }
        claims
    }

    /// Has the pod's claims prepared. With `renew` the drivers are also called for those that are: a reboot undoes their work.
    pub(crate) async fn prepare_claims(&self, pod: &Pod, renew: bool) -> Result<(), String> {
        for reference in references(pod)? {
            if renew || !self.is_prepared(uid(pod), &reference.name) {
                self.prepare(pod, &reference).await?;
            }
        }
        Ok(())
    }

    fn is_prepared(&self, uid: &str, name: &str) -> bool {
        self.state.lock().records.claim(uid, name).is_some_and(|claim| claim.drivers.values().all(Option::is_some))
    }

    async fn prepare(&self, pod: &Pod, reference: &Reference) -> Result<(), String> {
        let (name, namespace) = (reference.name.clone(), namespace(pod).to_owned());
        let api: Api<ResourceClaim> = Api::namespaced(self.config.client.clone(), &namespace);
        let read = self.checkpoint.remember(uid(pod), &format!("resource-claim/{name}"), api.get(&name)).await;
        let claim = read.map_err(|error| format!("cannot read ResourceClaim {name}: {error}"))?;
        let names = check(pod, &claim, reference)?;
        let id = ClaimId { namespace, uid: claim.metadata.uid.unwrap_or_default(), name };
        let _turn =
            self.turn(&id.uid).await.ok_or_else(|| format!("the driver of ResourceClaim {} is too slow", id.name))?;
        // Before the claim is recorded: a pod whose driver never came can go without it.
        let drivers: Vec<Driver> = names.iter().map(|name| self.driver(name)).collect::<Result<_, _>>()?;
        record_use(&mut self.state.lock().records, uid(pod), &id, names)?;
        self.save().await?;
        for driver in drivers {
            let devices = driver.prepare(&id).await?;
            if let Some(claim) = self.state.lock().records.claims.get_mut(&id.uid) {
                claim.drivers.insert(driver.name, Some(devices));
            }
        }
        self.save().await
    }

    /// One driver's failure does not keep the pod's other claims prepared.
    pub(super) async fn unprepare_claims(&self, pod_uid: &str) -> Result<(), String> {
        let used: Vec<ClaimId> = {
            let state = self.state.lock();
            let used = state.records.claims.iter().filter(|(_, claim)| claim.pods.contains(pod_uid));
            used.map(|(uid, it)| ClaimId { namespace: it.namespace.clone(), uid: uid.clone(), name: it.name.clone() })
                .collect()
        };
        let mut result = Ok(());
        for id in used {
            result = result.and(self.unprepare(pod_uid, &id).await);
        }
        result
    }

    async fn unprepare(&self, pod_uid: &str, id: &ClaimId) -> Result<(), String> {
        let _turn =
            self.turn(&id.uid).await.ok_or_else(|| format!("the driver of ResourceClaim {} is too slow", id.name))?;
        let claim = self.state.lock().records.claims.get(&id.uid).cloned();
        let Some(mut claim) = claim else { return Ok(()) };
        claim.pods.remove(pod_uid);
        if claim.pods.is_empty() {
            for name in claim.drivers.keys() {
                self.driver(name)?.unprepare(id).await?;
            }
            self.state.lock().records.claims.remove(&id.uid);
        } else {
            self.state.lock().records.claims.insert(id.uid.clone(), claim);
        }
        self.save_or_log().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod() -> Pod {
        let claims = json!([{ "name": "named", "request": "one" }, { "name": "made" }, { "name": "needless" }]);
        let mapping = json!({ "containerName": "b", "resourceName": "a.b/c", "requestName": "container-1-request-0" });
        let pod = json!({
            "metadata": { "uid": "p" },
            "spec": {
                "containers": [{ "name": "a", "resources": { "claims": claims } }, { "name": "b" }, { "name": "c" }],
                "resourceClaims": [
                    { "name": "named", "resourceClaimName": "shared" }, { "name": "made" }, { "name": "needless" },
                ],
            },
            "status": {
                "resourceClaimStatuses": [{ "name": "made", "resourceClaimName": "own" }, { "name": "needless" }],
                "extendedResourceClaimStatus": { "resourceClaimName": "extended", "requestMappings": [mapping] },
            },
        });
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn a_container_gets_only_what_it_names() {
        let names = Vec::from_iter(references(&pod()).unwrap().into_iter().map(|reference| reference.name));
        assert_eq!(names, ["shared", "own", "extended"]);
        assert!(references(&Pod { status: None, ..pod() }).unwrap_err().contains("not been created"));
        let of = |container| Vec::from_iter(requests(&pod(), container).iter().map(|(a, b)| format!("{a}:{b}")));
        assert_eq!(
            ["a", "b", "c"].map(|it| of(it).join(" ")),
            ["shared:one own:", "extended:container-1-request-0", ""]
        );
        let device = ClaimedDevice { requests: vec!["one/large".to_owned()], ..ClaimedDevice::default() };
        assert_eq!(["", "one", "one/large", "two"].map(|request| serves(&device, request)), [true, true, true, false]);
    }

    #[test]
    fn a_claim_waits_until_the_last_one_of_its_name_is_unprepared() {
        let mut records = Records::default();
        let mut record = |namespace: &str, uid: &str| {
            let id = ClaimId { namespace: namespace.to_owned(), uid: uid.to_owned(), name: "gpu".to_owned() };
            record_use(&mut records, "p", &id, BTreeSet::new())
        };
        assert_eq!([record("a", "1"), record("a", "1"), record("b", "2")], [Ok(()), Ok(()), Ok(())]);
        let problem = record("a", "3").unwrap_err();
        assert!(problem.contains("same name gpu and different UID 1 still exists"), "{problem}");
    }

    #[test]
    fn a_claim_must_be_allocated_and_reserved_for_the_pod() {
        let checked = |status: Value, is_generated| {
            let claim = serde_json::from_value(json!({ "metadata": {}, "spec": {}, "status": status })).unwrap();
            check(&pod(), &claim, &Reference { name: "c".to_owned(), is_generated })
        };
        let results = json!([{ "driver": "d", "pool": "n", "device": "0", "request": "one" }]);
        let status = |uid: &str| {
            let users = json!([{ "resource": "pods", "name": "web", "uid": uid }]);
            json!({ "allocation": { "devices": { "results": results } }, "reservedFor": users })
        };
        assert_eq!(checked(status("p"), false), Ok(BTreeSet::from(["d".to_owned()])));
        assert!(checked(status("p"), true).unwrap_err().contains("not created for this pod"));
        assert!(checked(status("other"), false).unwrap_err().contains("not reserved"));
        assert!(checked(json!({}), false).unwrap_err().contains("not allocated"));
    }
}
