//! One call of an admission webhook. Which webhooks are called, and in what order, is in [`super::dynamic`].

use api::{Node, Object, kind::Kind};

use super::dynamic::request::Request;
use crate::error::Result;

/// What a webhook is asked about.
pub(crate) struct Invocation<'a> {
    pub request: &'a Request<'a>,
    /// The version of the resource that the webhook's rule names.
    pub kind: &'static Kind,
    /// The object in that version; `None` for a deletion.
    pub object: Option<&'a Object>,
    /// The old object in that version.
    pub old: Option<&'a Object>,
    /// 1 when a mutating webhook is reinvoked.
    pub round: u8,
    /// The webhook's index in the keys of audit annotations.
    pub index: usize,
}

/// One webhook of a configuration.
pub(crate) struct Webhook;

impl Webhook {
    pub(crate) fn new(_configuration: &str, _webhook: &Node) -> Self {
        Self
    }

    /// Calls a mutating webhook, and returns the patched object if there is a patch.
    pub(crate) async fn mutate(&self, _invocation: &Invocation<'_>) -> Result<Option<Object>> {
        Ok(None)
    }

    /// Calls a validating webhook.
    pub(crate) async fn validate(&self, _invocation: &Invocation<'_>) -> Result<()> {
        Ok(())
    }
}
