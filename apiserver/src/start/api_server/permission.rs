//! Authentication and authorization for the routes that a master serves beside the API.

use api::status::{Reason, Status};
use futures_util::FutureExt as _;
use http::request::Parts;

use super::ApiServer;
use crate::{
    access::authentication::impersonation,
    access::authorization::{Attributes, Verdict},
    request::{info::RequestInfo, user::AUTHENTICATED},
};

/// What a caller needs for a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Valid credentials.
    Authenticated,
    /// The verb `get` on the request's path, as a non-resource URL.
    GetPath,
    /// Every verb on every resource, as the role `cluster-admin` grants.
    Administrator,
}

impl ApiServer {
    /// For routes beside [`Self::router`]: checks the caller as the API does, by this master's replica and its webhooks. It needs
    /// no quorum.
    ///
    /// # Errors
    /// The status of a 400, a 401 or a 403, or of a 500 if the authorization webhook failed.
    pub async fn permit(&self, request: &mut Parts, needed: Permission) -> Result<(), Box<Status>> {
        let (authenticator, authorizer) = (&self.0.authenticator, &self.0.authorizer);
        let info = RequestInfo::read(request).map_err(|error| error.0)?;
        let sender = authenticator.identify(&info, request).await.map_err(|error| error.0)?;
        let impersonated = impersonation::impersonate(authorizer, &sender, &info, &request.headers).await;
        let user = impersonated.map_err(|error| error.0)?.map_or(sender, |impersonated| impersonated.user);

        let path = info.path();
        let get = Attributes { verb: "get", path, ..Attributes::default() };
        let all = Attributes { verb: "*", is_resource: true, group: "*", resource: "*", ..Attributes::default() };
        let (verdict, fix) = match needed {
            Permission::Authenticated => {
                (Verdict::local(user.in_group(AUTHENTICATED)), "present a client certificate or a token")
            }
            Permission::GetPath => {
                (authorizer.decide(&user, &get).await, "bind a ClusterRole that has this path in nonResourceURLs")
            }
            Permission::Administrator => {
                (authorizer.decide(&user, &all).await, "only administrators (the ClusterRole cluster-admin) may")
            }
        };
        if verdict.allowed {
            return Ok(());
        }
        Err(verdict.refusal(Status::failure(Reason::Forbidden, format!("{}: {fix}", get.refusal(&user)))).0)
    }

    /// [`Self::permit`] without waiting: it refuses a caller for whom a webhook or an issuer would have to be asked first.
    ///
    /// # Errors
    /// As [`Self::permit`]; that refusal is a 401.
    pub fn authorize(&self, request: &mut Parts, needed: Permission) -> Result<(), Box<Status>> {
        self.permit(request, needed).now_or_never().unwrap_or_else(|| Err(Box::new(Status::unauthorized())))
    }
}
