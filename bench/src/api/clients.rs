//! The clients of an API load.

use std::time::{Duration, Instant, SystemTime};

use anyhow::Result;
use bytes::Bytes;
use http::Method;
use tokio::task::JoinSet;

use super::{CONNECTIONS, Connection, Endpoint, Kind, OBJECTS, Operation, kinds::with_turn, name};
use crate::load::{Figures, note, times};

/// Each client reads and changes so many objects of its own: what is measured is not how conflicts are settled.
const OWN: u64 = OBJECTS / CONNECTIONS as u64;

/// Connected clients that repeat one operation, in any number of runs.
pub struct Clients(Vec<Client>);

impl Clients {
    /// Opens the connections, which go to the servers in turn.
    ///
    /// # Errors
    /// When a server cannot be reached, or lacks the objects that are to be updated.
    pub async fn connect(kind: Kind, operation: Operation, endpoints: &[Endpoint]) -> Result<Self> {
        // Counting from the clock gives names and data that no earlier client has used, so each write is a change.
        let turn = u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_micros())?;
        let mut clients = Vec::new();
        for (number, endpoint) in (0..CONNECTIONS as u64).zip(endpoints.iter().cycle()) {
            let connection = endpoint.connect().await?;
            let mut client = Client { kind, operation, connection, number, turn, stored: Vec::new() };
            if operation == Operation::Update && kind != Kind::ConfigMap {
                for own in 0..OWN {
                    let stored = client.read(own).await?;
                    client.stored.push(stored);
                }
            }
            clients.push(client);
        }
        Ok(Self(clients))
    }

    /// Runs the load.
    ///
    /// # Errors
    /// When no request succeeds.
    pub async fn run(&mut self, duration: Duration) -> Result<Figures> {
        let (start, mut tasks) = (Instant::now(), JoinSet::new());
        for client in self.0.drain(..) {
            tasks.spawn(client.ask_until(start + duration));
        }
        let finished = tasks.join_all().await;
        let (elapsed, mut all, mut errors, mut reason) = (start.elapsed(), times(), 0, String::new());
        for (client, outcome) in finished {
            self.0.push(client);
            for latency in outcome.latencies {
                note(&mut all, latency);
            }
            errors += outcome.errors;
            if let Some(error) = outcome.last_error {
                reason = format!("{error:#}");
            }
        }
        anyhow::ensure!(!all.is_empty(), "all {errors} requests failed: {reason}");
        Ok(Figures::of(&all, elapsed, errors))
    }
}

/// What one client saw in one run.
#[derive(Default)]
struct Outcome {
    latencies: Vec<Duration>,
    errors: u64,
    last_error: Option<anyhow::Error>,
}

struct Client {
    kind: Kind,
    operation: Operation,
    connection: Connection,
    number: u64,
    turn: u64,
    /// Its own objects as the server last returned them, if its updates are conditional.
    stored: Vec<Bytes>,
}

impl Client {
    async fn ask_until(mut self, end: Instant) -> (Self, Outcome) {
        let mut outcome = Outcome::default();
        loop {
            let asked = Instant::now();
            if asked >= end {
                return (self, outcome);
            }
            match self.ask().await {
                Ok(()) => outcome.latencies.push(asked.elapsed()),
                Err(error) => {
                    outcome.errors += 1;
                    outcome.last_error = Some(error);
                }
            }
        }
    }

    async fn ask(&mut self) -> Result<()> {
        self.turn += 1;
        let (collection, own) = (self.kind.collection(), self.turn % OWN);
        let (method, path, body) = match self.operation {
            Operation::Create => {
                let name = format!("new-{:x}-{}", self.turn, self.number);
                let seed = self.turn * CONNECTIONS as u64 + self.number;
                (Method::POST, collection.to_owned(), self.kind.object(&name, seed))
            }
            Operation::Get => (Method::GET, self.path(own), Bytes::new()),
            Operation::List => (Method::GET, format!("{collection}?limit={OBJECTS}"), Bytes::new()),
            Operation::Update if self.stored.is_empty() => {
                (Method::PUT, self.path(own), self.kind.object(&self.name(own), self.turn))
            }
            Operation::Update => return self.update_stored(own).await,
        };
        self.connection.ask(method, &path, body).await.map(drop)
    }

    /// Changes the stored object and sends it back, as a controller does. A pod's spec must keep what admission added,
    /// and an update of a custom resource needs its resource version.
    async fn update_stored(&mut self, own: u64) -> Result<()> {
        let (index, path) = (usize::try_from(own)?, self.path(own));
        let changed = with_turn(&self.stored[index], self.turn)?;
        let updated = self.connection.fetch(Method::PUT, &path, changed).await;
        let current = match &updated {
            Ok(stored) => stored.clone(),
            Err(_) => self.read(own).await?,
        };
        self.stored[index] = current;
        updated.map(drop)
    }

    async fn read(&mut self, own: u64) -> Result<Bytes> {
        let path = self.path(own);
        self.connection.fetch(Method::GET, &path, Bytes::new()).await
    }

    fn name(&self, own: u64) -> String {
        name(self.number * OWN + own)
    }

    fn path(&self, own: u64) -> String {
        format!("{}/{}", self.kind.collection(), self.name(own))
    }
}
