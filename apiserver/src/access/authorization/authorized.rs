//! A request that the authorizer has allowed. Handlers get nothing else, and only this file can make one.

use std::sync::Arc;

use api::status::Status;
use http::{Extensions, HeaderMap, Method, Uri, request::Parts};

use super::{Attributes, Authorizer, Verdict, node::view};
use crate::{
    access::{audit::Record, authentication::is_health},
    error::Result,
    request::{info::RequestInfo, user::UserInfo},
};

/// Who may do what. It cannot be changed.
pub(crate) struct Authorized {
    user: Arc<UserInfo>,
    info: Arc<RequestInfo>,
    parts: Parts,
    is_view: bool,
}

impl Authorizer {
    /// Decides the request that `info` was read from, and notes the verdict in its audit `record`.
    pub(crate) async fn authorize(
        &self,
        user: Arc<UserInfo>,
        info: Arc<RequestInfo>,
        parts: Parts,
        record: &mut Option<Box<Record>>,
    ) -> Result<Authorized> {
        let attributes = Attributes::from(&*info);
        let is_view = view::is_requested(&user, &info, &parts.headers);
        let is_open = is_view || is_health(&info);
        let verdict = if is_open { Verdict::local(true) } else { self.decide(&user, &attributes).await };
        if let Some(record) = record {
            record.authorized(self, &user, &info, &verdict);
        }

        if !verdict.allowed {
            return Err(verdict.refusal(attributes.forbidden(&user)));
        }
        if info.has_empty_segment() {
            return Err(Status::no_such_resource().into());
        }
        Ok(Authorized { user, info, parts, is_view })
    }
}

impl Authorized {
    /// Whom the request is served as, after impersonation.
    pub(crate) fn user(&self) -> &Arc<UserInfo> {
        &self.user
    }

    pub(crate) fn info(&self) -> &RequestInfo {
        &self.info
    }

    /// True when the request is allowed only as a node's view, so that its response must be narrowed.
    pub(crate) fn is_view(&self) -> bool {
        self.is_view
    }

    pub(crate) fn method(&self) -> &Method {
        &self.parts.method
    }

    pub(crate) fn headers(&self) -> &HeaderMap {
        &self.parts.headers
    }

    pub(crate) fn extensions(&self) -> &Extensions {
        &self.parts.extensions
    }

    /// The path and query as they were sent, for another server. This server takes their meaning from [`Self::info`].
    pub(crate) fn uri_to_forward(&self) -> &Uri {
        &self.parts.uri
    }
}
