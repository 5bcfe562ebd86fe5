//! Stale reads for display on a master without a quorum: from the local replica, with a warning (docs/decisions/0052).

use axum::response::Response;

use crate::{error::Result, request::negotiation::Target, rest::context::RequestContext, watch::quorum::why_stale};

/// How new a read has to be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// As its `resourceVersion` says.
    AsAsked,
    /// Without a `resourceVersion`, what the local replica has will do.
    Local,
}

/// Runs `read`; and again, locally, if the quorum is lost and only a person will see the response.
pub(super) async fn or_local<F>(context: &RequestContext, read: impl Fn(Freshness) -> F) -> Result<Response>
where
    F: Future<Output = Result<Response>>,
{
    if !is_for_display(context) {
        return read(Freshness::AsAsked).await;
    }
    tokio::select! {
        biased;
        () = context.server.watches.quorum_lost() => {}
        response = read(Freshness::AsAsked) => return response,
    }
    context.warn(format!("this may be out of date: {}", why_stale(context.server.storage.store())));
    read(Freshness::Local).await
}

/// A table is what `kubectl get` prints. `kubectl describe` reads whole objects, and names itself in a header.
fn is_for_display(context: &RequestContext) -> bool {
    matches!(context.encoding.target, Target::Table(_))
        || context.headers().get("kubectl-command").is_some_and(|command| command == "kubectl describe")
}
