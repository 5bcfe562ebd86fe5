//! Converts custom resources between versions through their CRD's conversion webhook.
//!
//! A stored object names its version. It is converted when it is read in another one, and before it is stored if it was
//! written in another one than the storage version. Selectors apply to the converted object.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use api::{
    kind::Kind,
    status::{Reason, Status},
};
use apimachinery::{
    Object,
    env::Env,
    stored::StoredObject,
    view::{View as _, apiextensions::v1::WebhookConversion},
};
use arc_swap::ArcSwap;
use serde_json::Value;
use tokio::{sync::Mutex, time::timeout};

use crate::{
    error::{Error, Result},
    registry::{
        random,
        resource::Resource,
        storage::read::{Page, Selection},
    },
    remote::service_dialer::{ServiceDialer, webhook::WebhookClient},
    request::options::ListOptions,
    response::encode,
    watch::{
        frame::{self, Cached},
        hub::{Batch, Event},
    },
};

mod review;

const TIMEOUT_SECONDS: u64 = 30;
/// One review holds objects up to this size, or a single larger one.
const REVIEW_BYTES: usize = 1 << 20;

/// The converters of all CRDs with `strategy: Webhook`, by the CRD's name.
#[derive(Default)]
pub(crate) struct Conversions(ArcSwap<BTreeMap<String, Arc<Converter>>>);

impl Conversions {
    /// Replaces all converters.
    pub(crate) fn set(&self, converters: BTreeMap<String, Arc<Converter>>) {
        self.0.store(Arc::new(converters));
    }

    /// The converter of a kind that has a conversion webhook.
    pub(crate) fn of(&self, kind: &Kind) -> Result<Option<Arc<Converter>>> {
        if !kind.custom.is_some_and(api::custom::Custom::has_conversion_webhook) {
            return Ok(None);
        }
        let name = format!("{}.{}", kind.plural, kind.group);
        let converter = self.0.load().get(&name).cloned();
        let changing = || Status::too_many_requests(format!("the definition of {name} is changing: try again"), 1);
        Ok(Some(converter.ok_or_else(changing)?))
    }

    /// Whether the kind's CRD has a conversion webhook now, whatever it had when the kind was made.
    pub(crate) fn is_registered(&self, kind: &Kind) -> bool {
        self.0.load().contains_key(&format!("{}.{}", kind.plural, kind.group))
    }

    /// A custom resource in another version of its kind.
    pub(crate) async fn convert(&self, object: Object, to: &'static Kind) -> Result<Object> {
        if *object.api_version == *to.api_version() {
            return Ok(object);
        }
        match self.of(to)? {
            Some(converter) => converter.convert(object, to).await,
            None => {
                let relabelled = apimachinery::codec::json::decode(
                    to.ty,
                    &apimachinery::codec::json::encode(&object),
                    apimachinery::codec::json::Options::LENIENT,
                );
                Ok(to.from_stored(relabelled.map_err(Status::internal)?.object))
            }
        }
    }
}

/// One CRD's conversion webhook.
pub(crate) struct Converter {
    webhook: WebhookClient,
    /// The version of ConversionReview.
    protocol: &'static str,
    /// Every version of the CRD, served or not.
    versions: Vec<Arc<Resource>>,
    env: Env,
    /// Held while watch events are converted, so that one watcher does it for all.
    watchers: Mutex<()>,
}

impl Converter {
    /// The converter for a CRD's `spec.conversion.webhook`, and the kinds of all its versions.
    pub(crate) fn new(webhook: &Value, kinds: &[&'static Kind], dialer: &ServiceDialer, env: Env) -> Self {
        let webhook = WebhookConversion::of(webhook);
        let mut accepted = webhook.conversion_review_versions().iter();
        let protocol = accepted.find_map(|version| ["v1", "v1beta1"].into_iter().find(|known| version == *known));
        Self {
            webhook: dialer.webhook(webhook.client_config()),
            protocol: protocol.unwrap_or("v1"),
            versions: kinds.iter().map(|&kind| Arc::new(Resource::new(kind, false))).collect(),
            env,
            watchers: Mutex::new(()),
        }
    }

    /// The version that a stored object is in.
    pub(crate) fn version_of(&self, json: &[u8]) -> Result<&Arc<Resource>> {
        let api_version = apimachinery::codec::json::peek_type_meta(json).map_err(Status::internal)?.api_version;
        let version = apimachinery::schema::split_api_version(&api_version).1;
        let unknown = || Status::unknown(format!("request to convert CR from an invalid group/version: {api_version}"));
        Ok(self.versions.iter().find(|resource| resource.kind.version == version).ok_or_else(unknown)?)
    }

    /// Decodes a stored object as `to`.
    pub(crate) async fn decode(&self, json: &[u8], revision: i64, to: &'static Kind) -> Result<Object> {
        let object = encode::decode_text(self.version_of(json)?, json, revision)?;
        self.convert(object, to).await
    }

    /// An object in another version.
    pub(crate) async fn convert(&self, object: Object, to: &'static Kind) -> Result<Object> {
        if object.version() == to.version {
            return Ok(object);
        }
        let converted = self.review(&[object], to).await?.pop();
        converted
            .ok_or_else(|| Status::failure(Reason::InternalError, "the conversion webhook returned no object").into())
    }

    /// Calls the webhook once.
    async fn review(&self, objects: &[Object], to: &'static Kind) -> Result<Vec<Object>> {
        let Some(first) = objects.first() else { return Ok(Vec::new()) };
        let failed = |problem: String| {
            let (api_version, kind) = (&first.api_version, &first.kind);
            Error::from(Status::unknown(format!("conversion webhook for {api_version}, Kind={kind} {problem}")))
        };
        let uid = random::uuid(&self.env);
        let request = review::request(self.protocol, &uid, objects, to);
        let response = self.webhook.post(request.into(), TIMEOUT_SECONDS).await;
        let response = response.map_err(|error| failed(format!("failed: {error}")))?;
        review::response(self.protocol, &uid, &response, objects, to).map_err(failed)
    }

    /// Stored objects with the fields of `to`, in the same order. Each keeps its `apiVersion`, so that it gets no defaults of `to`.
    pub(crate) async fn convert_stored(
        &self,
        mut objects: Vec<StoredObject>,
        to: &'static Kind,
    ) -> Result<Vec<StoredObject>> {
        let mut next = 0;
        while next < objects.len() {
            let (mut places, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
            while let Some(stored) = objects.get(next).filter(|_| bytes < REVIEW_BYTES) {
                let version = self.version_of(stored.json())?;
                if version.kind.version != to.version {
                    batch.push(encode::decode(version, stored)?);
                    places.push(next);
                    bytes += stored.json().len();
                }
                next += 1;
            }
            for ((place, original), mut object) in places.into_iter().zip(&batch).zip(self.review(&batch, to).await?) {
                object.api_version.clone_from(&original.api_version);
                let value = apimachinery::stored::value(&mut object);
                let revision = objects[place].revision();
                objects[place] = StoredObject::parse(&value, revision, to.field_paths).map_err(Status::internal)?;
            }
        }
        Ok(objects)
    }

    /// Converts a page that was read with [`preselection`], and applies the selectors.
    pub(crate) async fn page(&self, page: Page, to: &'static Kind, selection: &Selection) -> Result<Page> {
        let Page { mut about, objects } = page;
        let mut objects = self.convert_stored(objects, to).await?;
        objects.retain(|object| selection.matches(object));
        about.remaining = about.remaining.filter(|_| selection.is_everything());
        Ok(Page { about, objects })
    }

    /// The same for a batch of watch events.
    pub(crate) async fn batch(&self, batch: Batch, to: &'static Kind, selection: &Selection) -> Result<Batch> {
        let events: Vec<Arc<Event>> = batch.events.into_iter().map(|(_, event)| event).collect();
        if events.iter().any(|event| event.cached.converted.get().is_none()) {
            // If the webhook hangs, watchers wait for it side by side, not one after the other.
            let _turn = timeout(Duration::from_secs(1), self.watchers.lock()).await;
            self.convert_events(&events, to).await?;
        }
        let converted = events.iter().filter_map(|event| event.cached.converted.get());
        let events =
            converted.filter_map(|event| Some((frame::event_type(event, "", selection)?, event.clone()))).collect();
        Ok(Batch { revision: batch.revision, events })
    }

    async fn convert_events(&self, events: &[Arc<Event>], to: &'static Kind) -> Result<()> {
        let (mut missing, mut objects) = (Vec::new(), Vec::new());
        for event in events {
            if event.cached.converted.get().is_none() {
                objects.extend(event.object.as_deref().cloned());
                objects.extend(event.previous.as_deref().cloned());
                missing.push(event);
            }
        }
        let mut converted = self.convert_stored(objects, to).await?.into_iter().map(Arc::new);
        for event in missing {
            let object = event.object.as_ref().and_then(|_| converted.next());
            let previous = event.previous.as_ref().and_then(|_| converted.next());
            let made = Event { revision: event.revision, object, previous, cached: Cached::default() };
            event.cached.converted.get_or_init(|| Arc::new(made));
        }
        Ok(())
    }
}

/// The part of a selection that holds before conversion: the name, since a webhook may change labels and fields.
pub(crate) fn preselection(resource: &Resource, selection: &Selection) -> Selection {
    let mut options = ListOptions::default();
    options.only(selection.name().unwrap_or_default());
    Selection::parse(resource, &options).unwrap_or_default()
}
