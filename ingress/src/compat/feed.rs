//! How a proxy gets its table, in the types of 0.2.0. It reads both formats.

use std::sync::Arc;

use tokio::sync::watch;

use super::table::{Certificates, Table};
use crate::route_table::format::Content;
pub use crate::route_table::parts;
pub use crate::table_watch::Error;
use crate::table_watch::{self, Received};

/// Everything that a proxy serves. A half that did not change keeps its `Arc`.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// Routes and endpoints.
    pub table: Arc<Table>,
    /// The certificates that the table names.
    pub certificates: Arc<Certificates>,
}

/// As [`table_watch::follow`].
pub async fn follow(name: &str, sender: watch::Sender<Option<Snapshot>>) -> Result<(), Error> {
    let (typed, snapshots) = watch::channel(None);
    tokio::join!(table_watch::follow(name, typed), convert(snapshots, sender)).0
}

/// As [`table_watch::follow_with`].
pub async fn follow_with(client: kube::Client, namespace: &str, name: &str, sender: watch::Sender<Option<Snapshot>>) {
    let (typed, snapshots) = watch::channel(None);
    tokio::join!(table_watch::follow_with(client, namespace, name, typed), convert(snapshots, sender));
}

async fn convert(mut typed: watch::Receiver<Option<table_watch::Snapshot>>, sender: watch::Sender<Option<Snapshot>>) {
    let (mut last_table, mut last_certificates) = (None, None);
    while typed.changed().await.is_ok() {
        let Some(new) = typed.borrow_and_update().clone() else { continue };
        let (table, certificates) = (half(&mut last_table, new.table), half(&mut last_certificates, new.credentials));
        sender.send_replace(Some(Snapshot { table, certificates }));
    }
}

/// A document, and what it was converted to.
type Converted<T> = (Arc<Received<T>>, Arc<<T as Content>::Legacy>);

fn half<T: Content>(last: &mut Option<Converted<T>>, new: Arc<Received<T>>) -> Arc<T::Legacy> {
    last.take_if(|(old, _)| !Arc::ptr_eq(old, &new));
    Arc::clone(&last.get_or_insert_with(|| (Arc::clone(&new), Arc::new(new.content.to_legacy()))).1)
}
