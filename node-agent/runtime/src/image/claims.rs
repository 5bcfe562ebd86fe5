//! Who pulls which image for the other nodes. A node keeps this in memory for the digests that masters bring to it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use kontiki_api::image_sharing::{Claim, LEADERS_MAX};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::digest::Digest;

/// Nodes that wait ask again sooner.
const LIFE: Duration = Duration::from_secs(60);
const CLAIMS_MAX: usize = 1024;

/// By a hash of `repository@digest`.
#[derive(Debug, Default)]
pub(super) struct Claims(Mutex<HashMap<Digest, Held>>);

#[derive(Debug)]
struct Held {
    leaders: Vec<String>,
    until: Instant,
}

impl Claims {
    /// The leaders after this claim; none if it cannot be recorded.
    pub(super) fn decide(self: &Arc<Self>, claim: Claim) -> Vec<String> {
        let digest = Digest::of(format!("{}@{}", claim.repository, claim.digest).as_bytes());
        let (mut all, until) = (self.0.lock(), Instant::now() + LIFE);
        if !all.contains_key(&digest) {
            if all.len() >= CLAIMS_MAX {
                return Vec::new();
            }
            tokio::spawn(Arc::clone(self).expire(digest.clone()).boxed());
        }
        let held = all.entry(digest).or_insert(Held { leaders: Vec::new(), until });
        held.until = until;
        held.leaders.retain(|leader| !claim.failed.contains(leader));
        let wanted = if claim.is_slow { LEADERS_MAX } else { 1 };
        if held.leaders.len() < wanted && !held.leaders.contains(&claim.node) {
            held.leaders.push(claim.node);
        }
        held.leaders.clone()
    }

    async fn expire(self: Arc<Self>, digest: Digest) {
        while let Some(until) = self.remove_if_expired(&digest) {
            sleep_until(until).await;
        }
    }

    /// When it expires, if it stays.
    fn remove_if_expired(&self, digest: &Digest) -> Option<Instant> {
        let mut all = self.0.lock();
        let until = all.get(digest).map(|held| held.until).filter(|until| *until > Instant::now());
        if until.is_none() {
            all.remove(digest);
            all.shrink_to_fit();
        }
        until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_node_leads_until_it_fails_a_slow_one_gets_one_helper_and_nothing_stays() {
        let claims = Arc::new(Claims::default());
        let decide = |repository: &str, node: &str, failed: &str, is_slow: bool| {
            let (repository, node, failed) = (repository.to_owned(), node.to_owned(), vec![failed.to_owned()]);
            claims.decide(Claim { repository, digest: Digest::of(b"").to_string(), node, failed, is_slow }).join(" ")
        };
        assert_eq!(decide("other.test/app", "z", "", false), "z", "it leads for that repository only");
        for (node, failed, is_slow, leaders) in [
            ("a", "", false, "a"),
            ("b", "", false, "a"),
            ("b", "a", false, "b"),
            ("c", "a", false, "b"),
            ("b", "", true, "b"),
            ("c", "", true, "b c"),
            ("d", "", true, "b c"),
            ("d", "b", false, "c"),
        ] {
            assert_eq!(decide("r.test/app", node, failed, is_slow), leaders);
        }
        tokio::time::advance(LIFE).await;
        testing::eventually(LIFE, async || claims.0.lock().is_empty().then_some(()).ok_or("it is kept")).await;
    }
}
