//! Slows down a key that creates objects, loses them at once, and creates them again.
//!
//! All requests of such a loop succeed, so the queue's back-off never sees it. Only creations wait: the status and all
//! other work of the key go on. Objects that live are never counted, so no healthy rollout or scale-up waits.

use std::time::Duration;

use apimachinery::back_off::BackOff;
use apimachinery::stored::Part;
use apimachinery::view;
use client::Resource;
use client::event_recorder::{Event, subject};
use k8s_openapi::api::core::v1::ObjectReference;
use tokio::time::Instant;

use super::expectations::{Expected, What};
use crate::framework::caches::Caches;
use crate::framework::caches::resources::{CRON_JOBS, JOBS, PODS};
use crate::framework::plan::{Action, key_of};
use crate::framework::{Failure, Item};
use crate::meta;

/// Of the Warning, and of the failure that a planner sees.
pub(super) const REASON: &str = "CreateBackOff";
/// An object that has lived this long was no part of a hot loop.
const YOUNG: Duration = Duration::from_secs(30);
/// So many young objects of a key are followed. They are a sample of the rest.
const FOLLOWED_MAX: usize = 100;
/// By how many the lost objects may outnumber the living young ones before creations wait.
const LOSSES_MAX: usize = 10;
const BACK_OFF: BackOff = BackOff::millis(1000, 30_000);
/// Objects that leave their owner go on running, so they pile up. A key creates no more while those of so many plans exist.
const STRAY_PLANS_MAX: usize = 10;

/// An object that a plan has created, with the owner that controls it.
pub(super) struct Created {
    item: Item,
    owner: ObjectReference,
}

impl Created {
    /// What an action creates, if that has a name and a controlling owner.
    pub(super) fn by(action: &Action) -> Option<Self> {
        let Action::Create { resource, body } = action else { return None };
        let metadata = view::metadata(body);
        let owner = metadata.owner_references().iter().find(|owner| owner.controller() == Some(true))?;
        let owner = subject(owner.api_version(), owner.kind(), metadata.namespace(), owner.name(), owner.uid());
        (!metadata.name().is_empty()).then(|| Self { item: Item::new(resource.clone(), key_of(metadata)), owner })
    }
}

struct Followed {
    object: Created,
    /// The same for all objects of one plan.
    created_at: Instant,
    /// It has been ready, or its owner had no more use for it. Its end is then no failure.
    has_served: bool,
    /// As it was first seen, and so as the webhooks have left it.
    first_labels: Option<Labels>,
}

type Labels = Box<[(Box<str>, Box<str>)]>;

enum Fate {
    Young,
    Survived,
    Lost,
    /// It is there, but no longer its owner's.
    Strayed,
}

/// What became of the creations of one key.
#[derive(Default)]
pub(super) struct Churn {
    /// The UID and generation of the key's object. A change may have mended the cause, so it resets the counts.
    version: Option<(Box<str>, Vec<u8>)>,
    young: Vec<Followed>,
    /// One of each plan.
    strays: Vec<Followed>,
    losses: usize,
    /// How many plans in a row have created objects despite too many losses.
    retries: u32,
    latest: Option<Creation>,
}

struct Creation {
    at: Instant,
    resource: Resource,
    owner: ObjectReference,
}

/// Why a key may create nothing now.
pub(super) struct Pause {
    pub(super) failure: Failure,
    /// When to look again.
    pub(super) left: Duration,
    pub(super) event: Event,
}

impl Churn {
    /// Looks at what has become of the young objects. Call it before each plan of the key is applied.
    pub(super) fn observe(&mut self, item: &Item, caches: &Caches) -> Option<Pause> {
        let version = caches.get(&item.resource, &item.key).map(|entry| {
            let object = &entry.object;
            (object.header().uid.clone(), object.part(Part::Generation).to_vec())
        });
        if version != self.version {
            *self = Self { version, ..Self::default() };
        }

        // These have a back-off or a schedule of their own, and what they create is meant to end.
        let expects_ends = item.resource == JOBS || item.resource == CRON_JOBS;
        for mut followed in std::mem::take(&mut self.young) {
            match followed.fate(caches) {
                Fate::Young => self.young.push(followed),
                // A revision or a claim that lasts says nothing of the pods.
                Fate::Survived
                    if self.latest.as_ref().is_some_and(|it| it.resource != followed.object.item.resource) => {}
                Fate::Lost if !expects_ends => self.losses += 1,
                Fate::Lost | Fate::Survived => {
                    self.losses /= 2;
                    self.retries = 0;
                    self.strays.clear();
                }
                Fate::Strayed => {
                    self.losses += 1;
                    if self.strays.iter().all(|stray| stray.created_at != followed.created_at) {
                        self.strays.push(followed);
                    }
                }
            }
        }
        self.strays.retain(|stray| caches.get(&stray.object.item.resource, &stray.object.item.key).is_some());
        self.pause()
    }

    fn is_losing(&self) -> bool {
        self.losses > self.young.len() + LOSSES_MAX
    }

    fn pause(&self) -> Option<Pause> {
        let Creation { at: created_at, owner, .. } = self.latest.as_ref()?;
        let left = BACK_OFF.after(self.retries).saturating_sub(created_at.elapsed());
        let (message, left) = if let Some(stray) = self.strays.get(STRAY_PLANS_MAX - 1) {
            let Item { resource, key } = &stray.object.item;
            let advice = "Check what changes their labels or owners, such as a webhook, and then delete them";
            (
                format!(
                    "Stopped creating {resource}, because new ones such as {} leave their owner. {advice}",
                    key.name
                ),
                BACK_OFF.most,
            )
        } else if self.is_losing() && !left.is_zero() {
            let advice = "Check their status and Events, their node's taints, and webhooks that change them";
            (format!("Backing off, because new objects fail, are deleted or leave their owner at once. {advice}"), left)
        } else {
            return None;
        };

        let event = Event::warning(owner.clone(), REASON, message.clone());
        Some(Pause { failure: Failure { reason: REASON.to_owned(), message }, left, event })
    }

    /// Notes what a plan has done.
    pub(super) fn record(&mut self, created: Vec<Created>, written: &[Expected]) {
        for deletion in written.iter().filter(|write| matches!(write.what, What::Deleted { .. })) {
            let deleted = Item::new(deletion.resource.clone(), deletion.key.clone());
            if let Some(followed) = self.young.iter_mut().find(|followed| followed.object.item == deleted) {
                // Slices and revisions come and go. But an unchanged workload that replaces its new pods is going round in circles.
                followed.has_served = deleted.resource != PODS;
            }
        }

        let Some(last) = created.last() else { return };
        let created_at = Instant::now();
        self.latest =
            Some(Creation { at: created_at, resource: last.item.resource.clone(), owner: last.owner.clone() });
        self.retries += u32::from(self.is_losing());

        let sample = created.into_iter().take(FOLLOWED_MAX - self.young.len());
        self.young.extend(sample.map(|object| Followed { object, created_at, has_served: false, first_labels: None }));
    }

    /// Whether it can be forgotten.
    pub(super) fn is_idle(&self) -> bool {
        let is_recent = self.latest.as_ref().is_some_and(|latest| latest.at.elapsed() < YOUNG + BACK_OFF.most);
        !is_recent && self.strays.len() < STRAY_PLANS_MAX
    }
}

impl Followed {
    fn fate(&mut self, caches: &Caches) -> Fate {
        if self.created_at.elapsed() >= YOUNG {
            return Fate::Survived;
        }

        let Item { resource, key } = &self.object.item;
        let entry = caches.get(resource, key).filter(|entry| !entry.object.header().deleting);
        let pod = entry.as_ref().and_then(|entry| entry.projection.pod());
        let has_ended = pod.is_some_and(|pod| pod.is_finished());
        let owner = self.object.owner.uid.as_deref();
        let has_left = entry.as_ref().is_some_and(|entry| meta::controller_uid(&entry.object) != owner);
        let labels = entry.as_ref().map(|entry| &entry.object.header().labels);
        let is_relabelled = labels.is_some_and(|now| self.first_labels.get_or_insert_with(|| now.clone()) != now);
        match &entry {
            // People take a pod that works out of its set to debug it.
            Some(_) if has_left && self.has_served && is_relabelled => Fate::Survived,
            Some(_) if has_left => Fate::Strayed,
            Some(_) if !has_ended => {
                self.has_served |= pod.is_some_and(|pod| pod.ready_since.is_some());
                Fate::Young
            }
            _ if self.has_served => Fate::Survived,
            _ => Fate::Lost,
        }
    }
}
