//! How far back a request may read.
//!
//! A right in a namespace is a right in the present namespace of that name. The store also retains the objects of a deleted
//! one, which may have been another tenant's. Only a caller with the same right in all namespaces reads those.

use api::status::Status;

use super::context::RequestContext;
use crate::{
    access::authorization::Attributes, error::Result, registry::storage::continue_token::ContinueToken,
    request::options::ListOptions,
};

impl RequestContext {
    /// The first revision that the caller may read with `verb`, if that is later than `wanted`.
    pub(crate) async fn first_readable_after(&self, wanted: i64, verb: &str) -> Option<i64> {
        let deleted = self.server.storage.namespace_deleted_after(self.info().scope(), wanted)?;
        let everywhere = Attributes { verb, namespace: "", ..Attributes::from(self.info()) };
        let verdict = self.server.authorizer.decide(self.user(), &everywhere).await;
        (!verdict.allowed).then_some(deleted)
    }

    /// Refuses a revision that the caller may not read as if it were compacted, so that a client lists again.
    pub(crate) async fn check_revision(&self, revision: i64) -> Result<()> {
        match self.first_readable_after(revision, self.verb()).await {
            Some(first) => Err(Status::expired(format!("too old resource version: {revision} ({first})")).into()),
            None => Ok(()),
        }
    }

    /// The same for the revision of a list, unless it reads the latest one.
    pub(crate) async fn check_list_revision(&self, options: &ListOptions) -> Result<()> {
        let revision = match options.continue_token.as_str() {
            "" => options.exact_revision()?,
            // The list itself refuses a token that cannot be read.
            token => ContinueToken::decode(token).ok().and_then(|token| token.revision),
        };
        match revision {
            Some(revision) => Box::pin(self.check_revision(revision)).await,
            None => Ok(()),
        }
    }
}
