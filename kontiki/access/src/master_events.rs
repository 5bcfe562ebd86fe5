//! The Events about masters, which have no object of their own.

use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, ObjectReference};
use kube::api::{Api, ListParams};
use serde::Serialize;
use tokio::time::timeout;

use crate::connection::Connection;

/// The source of the Events about changes of role.
pub const ROLES_COMPONENT: &str = "kontiki-roles";
/// The reason of the Event about a master that has lost its vote.
pub const DEMOTED: &str = "Demoted";
/// In the message of an Event, what stands between the change and its cause.
pub const BECAUSE: &str = ", because ";
const NAMESPACE: &str = "kube-system";
/// A list needs a quorum, and the commands that show it do not.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What an Event about this master refers to.
pub fn subject(name: &str) -> ObjectReference {
    ObjectReference {
        kind: Some("Master".to_owned()),
        namespace: Some(NAMESPACE.to_owned()),
        name: Some(name.to_owned()),
        ..ObjectReference::default()
    }
}

/// A change of a master's role.
#[derive(Clone, Debug, Serialize)]
pub struct RoleChange {
    /// When it last happened.
    pub time: Timestamp,
    /// How often it has happened.
    pub count: i32,
    /// The master, the change and its reason.
    pub message: String,
    /// The master's name, if it has lost its vote.
    #[serde(skip)]
    demoted: Option<String>,
}

impl RoleChange {
    /// Those whose Events have not expired, the oldest first.
    pub async fn recent(connection: &Connection) -> Result<Vec<Self>> {
        let events: Api<Event> = Api::namespaced(connection.api()?.client("kontiki-status").await?, NAMESPACE);
        let selector = ListParams::default().fields(&format!("source={ROLES_COMPONENT}"));
        let mut events = timeout(TIMEOUT, events.list(&selector)).await??.items;

        // Their times are whole seconds, and come from several clocks.
        events.sort_by_key(|event| event.metadata.resource_version.as_ref()?.parse::<u64>().ok());
        Ok(events.into_iter().filter_map(Self::of).collect())
    }

    /// The change that an Event reports, unless that is incomplete.
    pub fn of(event: Event) -> Option<Self> {
        let demoted = event.involved_object.name.filter(|_| event.reason.as_deref() == Some(DEMOTED));
        Some(Self { time: event.last_timestamp?.0, count: event.count.unwrap_or(1), message: event.message?, demoted })
    }

    /// Why the master with this name has lost its vote, if this is that change.
    pub fn cause_of_demotion(&self, name: &str) -> Option<&str> {
        let (_, cause) = self.message.split_once(BECAUSE)?;
        (self.demoted.as_deref() == Some(name)).then_some(cause)
    }

    /// The message with its age, safe for a terminal.
    pub fn line(&self) -> String {
        let seconds = apimachinery::clock::now().duration_since(self.time).as_secs();
        let age = kontiki_host::text::age(seconds.try_into().unwrap_or(0));
        let repeated = if self.count > 1 { format!(" ({} times)", self.count) } else { String::new() };
        format!("{age} ago{repeated}, {}", apimachinery::text::printable(&self.message))
    }
}
