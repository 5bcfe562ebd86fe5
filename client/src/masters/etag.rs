//! Spares a client the requests by which it polls for what seldom changes: the list of masters, whom to trust, an upgrade's orders.
//!
//! A master's response to a probe carries an ETag for all that: a text that changes when any of it does.

use std::net::SocketAddr;
use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;

use super::{Health, Masters, Table};

/// The header of a response to a probe that holds the ETag.
pub const ETAG: &str = "kontiki-edition";
/// After this time a client asks although it has heard of no change.
const BELIEVED_FOR: Duration = Duration::from_secs(60);
/// The master that is asked may take this long to act on a change that its store has.
const SETTLING: Duration = Duration::from_secs(10);

impl Masters {
    /// Whether a poll that last succeeded at `asked` may get another response by now. Always, with a master that names no ETag.
    pub fn may_have_news(&self, asked: Option<Instant>) -> bool {
        self.shared.table.lock().may_have_news(asked, SETTLING)
    }

    pub(super) fn record_etag(&self, address: SocketAddr, etag: Option<HeaderValue>) {
        if self.shared.table.lock().record_etag(address, etag) {
            self.shared.new_etag.notify_one();
        }
    }
}

impl Table {
    pub(super) fn may_have_news(&self, asked: Option<Instant>, settling: Duration) -> bool {
        let in_use = self.preferred.and_then(|address| self.masters.get(&address));
        let would_tell = in_use.is_some_and(|master| master.health == Health::Ready && master.etag.is_some());
        let is_current =
            |asked: Instant| asked.elapsed() < BELIEVED_FOR && self.news_at.is_none_or(|news| news + settling < asked);
        !(would_tell && asked.is_some_and(is_current))
    }

    /// True if it differs from the last.
    fn record_etag(&mut self, address: SocketAddr, etag: Option<HeaderValue>) -> bool {
        let Some(master) = self.masters.get_mut(&address) else { return false };
        let is_new = std::mem::replace(&mut master.etag, etag) != master.etag;
        if is_new {
            self.news_at = Some(Instant::now());
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::masters::Master;

    #[tokio::test(start_paused = true)]
    async fn a_client_polls_after_a_change_once_a_minute_and_always_without_an_etag() {
        let address = SocketAddr::from(([127, 0, 0, 1], 6443));
        let mut table = Table { preferred: Some(address), ..Table::default() };
        table.masters.insert(address, Master { health: Health::Ready, ..Master::new() });
        let (mut asked, mut polls) = (None, Vec::new());
        for second in (0..=130).step_by(5) {
            let etag = match second {
                0..100 => Some("a"),
                100..125 => Some("b"),
                _ => None,
            };
            table.record_etag(address, etag.map(HeaderValue::from_static));
            if table.may_have_news(asked, SETTLING) {
                asked = Some(Instant::now());
                polls.push(second);
            }
            sleep(Duration::from_secs(5)).await;
        }
        assert_eq!(polls, [0, 5, 10, 15, 75, 100, 105, 110, 115, 125, 130]);
    }
}
