//! The responses to ACME's HTTP-01 challenges. They come before all routes; the path of an unknown token is routed as usual.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use http::Method;

use crate::acme::CHALLENGE_PATH;

/// The responses, by token.
#[derive(Default)]
pub(super) struct Challenges(ArcSwap<BTreeMap<String, String>>);

impl Challenges {
    pub(super) fn update(&self, responses: &BTreeMap<String, String>) {
        self.0.store(Arc::new(responses.clone()));
    }

    pub(super) fn response(&self, method: &Method, path: &str) -> Option<String> {
        let token = path.strip_prefix(CHALLENGE_PATH).filter(|_| matches!(*method, Method::GET | Method::HEAD))?;
        self.0.load().get(token).cloned()
    }
}
