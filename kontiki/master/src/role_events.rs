//! Records each change of a master's role as an Event, with its reason.

use anyhow::Result;
use apiserver::ApiServer;
use client::{
    EventRecorder,
    event_recorder::{Event, Severity},
};
use kontiki_access::master_events::{BECAUSE, DEMOTED, ROLES_COMPONENT, subject};
use store::{RoleChange, Transition};
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio_util::sync::CancellationToken;

/// Runs until `stop`. `host` is this master's name.
pub(crate) async fn run(
    mut changes: Receiver<RoleChange>,
    api: ApiServer,
    host: String,
    stop: CancellationToken,
) -> Result<()> {
    let (recorder, writer) = EventRecorder::new(ROLES_COMPONENT, &host);
    let record = async {
        loop {
            match changes.recv().await {
                Ok(change) => recorder.record(event(&change)),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    };

    // The client is not fenced, since a leader also reports that it steps down.
    let write = Box::pin(writer.run(crate::components::reader(&api), stop.clone()));
    tokio::join!(stop.run_until_cancelled(record), write);
    Ok(())
}

/// `kontiki status` prints the message, so it avoids the words that scripts look for in that table: `leader` and `silent`.
fn event(RoleChange { name, transition, reason: cause }: &RoleChange) -> Event {
    let (severity, reason, what) = match transition {
        Transition::Elected => (Severity::Normal, "Elected", "began to lead"),
        Transition::SteppedDown => (Severity::Normal, "SteppedDown", "stepped down"),
        Transition::Promoted => (Severity::Normal, "Promoted", "became a voter"),
        Transition::Demoted => (Severity::Warning, DEMOTED, "became a spare"),
    };
    let message = format!("master {name} {what}{BECAUSE}{cause}");
    Event { about: subject(name), severity, reason: reason.to_owned(), message }
}
