//! Watch fan-out latency on the Kubernetes API.

use std::{
    io::BufRead as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt as _;
use tokio::task::JoinSet;

use super::api::{COLLECTION, CONNECTIONS, Endpoint, OBJECTS, config_map, name};

/// Watches, each on a connection of its own.
pub const WATCHERS: usize = 100;

/// Changes every object once, under [`WATCHERS`] watches of all of them; the time from the first change until every watch
/// has brought every one.
///
/// # Errors
/// When a watch ends early or a change is refused.
pub async fn run(endpoints: &[Endpoint]) -> Result<Duration> {
    let from = revision(&endpoints[0]).await?;
    let mut watchers = JoinSet::new();
    for number in 0..WATCHERS {
        let connection = endpoints[number % endpoints.len()].connect().await?;
        let mut events = connection.watch(&format!("{COLLECTION}?watch=true&resourceVersion={from}")).await?;
        watchers.spawn(async move {
            let mut seen = 0;
            while seen < OBJECTS {
                let frame = events.frame().await.context("a watch ended early")??;
                // A JSON watch is one line an event, and no event holds a line's end.
                seen += frame.data_ref().map_or(0, |data| lines(data));
            }
            Ok::<_, anyhow::Error>(())
        });
    }
    // On a thread of their own: behind a hundred readers the writers would wait for the generator, not for the server.
    let endpoints = endpoints.to_vec();
    let begin = tokio::task::spawn_blocking(move || super::runtime(false)?.block_on(change_all(&endpoints))).await??;
    watchers.join_all().await.into_iter().collect::<Result<()>>()?;
    Ok(begin.elapsed())
}

/// Changes every object once; when the first change began.
async fn change_all(endpoints: &[Endpoint]) -> Result<Instant> {
    let mut connections = Vec::new();
    for endpoint in endpoints.iter().cycle().take(CONNECTIONS) {
        connections.push(endpoint.connect().await?);
    }
    let begin = Instant::now();
    let mut writers = JoinSet::new();
    // Data that no object had before, so that each write is a change.
    let turn = u64::try_from(std::time::SystemTime::UNIX_EPOCH.elapsed()?.as_micros())?;
    for (writer, mut connection) in connections.into_iter().enumerate() {
        writers.spawn(async move {
            for number in (writer as u64..OBJECTS).step_by(CONNECTIONS) {
                let path = format!("{COLLECTION}/{}", name(number));
                connection.ask(Method::PUT, &path, config_map(&name(number), turn)).await?;
            }
            Ok::<_, anyhow::Error>(())
        });
    }
    writers.join_all().await.into_iter().collect::<Result<()>>()?;
    Ok(begin)
}

/// How many lines end in the text. Looking at it byte by byte would take longer than serving it does.
fn lines(mut text: &[u8]) -> u64 {
    let unfinished = text.last().is_some_and(|last| *last != b'\n');
    let begun = std::iter::from_fn(|| text.skip_until(b'\n').ok().filter(|length| *length > 0)).count();
    begun as u64 - u64::from(unfinished)
}

/// The revision from which a watch sees what comes next.
async fn revision(endpoint: &Endpoint) -> Result<String> {
    let connection = endpoint.connect().await?;
    let mut body = connection.watch(&format!("{COLLECTION}?limit=1")).await?;
    let mut text = Vec::new();
    while let Some(frame) = body.frame().await {
        text.extend_from_slice(frame?.data_ref().map_or(&[][..], Bytes::as_ref));
    }
    let list: serde_json::Value = serde_json::from_slice(&text)?;
    list["metadata"]["resourceVersion"].as_str().map(str::to_owned).context("a list without a revision")
}

/// Watches that nothing concerns.
pub const BYSTANDERS: usize = 1000;
/// How many different selectors they have.
pub const SELECTORS: usize = 100;

/// Opens [`BYSTANDERS`] watches with [`SELECTORS`] selectors that select nothing; they go on until they are dropped.
///
/// # Errors
/// When one is refused.
pub async fn bystanders(endpoint: &Endpoint) -> Result<JoinSet<()>> {
    let from = revision(endpoint).await?;
    let mut watches = JoinSet::new();
    for number in 0..BYSTANDERS {
        let connection = endpoint.connect().await?;
        let selector = format!("labelSelector=app%3Dnobody-{}", number % SELECTORS);
        let mut events =
            connection.watch(&format!("{COLLECTION}?watch=true&resourceVersion={from}&{selector}")).await?;
        watches.spawn(async move { while let Some(Ok(_)) = events.frame().await {} });
    }
    Ok(watches)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_line_counts_where_it_ends() {
        assert_eq!(["", "a", "\n", "a\nb", "a\nb\n"].map(|text| super::lines(text.as_bytes())), [0, 0, 1, 1, 2]);
    }
}
