//! Authentication and authorization for the routes that a master serves beside the API.

use api::status::{Reason, Status};
use http::request::Parts;

use super::ApiServer;
use crate::{authentication::impersonation, authorization::Attributes, request::user::AUTHENTICATED};

/// What a caller needs for a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Permission {
    /// Valid credentials.
    Authenticated,
    /// The verb `get` on the request's path, as a non-resource URL.
    GetPath,
    /// Every verb on every resource, as the role `cluster-admin` grants.
    Administrator,
}

impl ApiServer {
    /// For routes beside [`Self::router`]: checks the caller as the API does, by this master's replica. It needs no quorum.
    ///
    /// # Errors
    /// The status of a 401 or a 403.
    pub fn authorize(&self, request: &mut Parts, needed: Permission) -> Result<(), Box<Status>> {
        let server = &self.0;
        let user = server.authenticator.authenticate(request).map_err(|error| error.0)?;
        let user = impersonation::impersonate(&server.authorizer, user, &request.headers).map_err(|error| error.0)?;
        let path = request.uri.path();
        let get = Attributes { verb: "get", path, ..Attributes::default() };
        let all = Attributes { verb: "*", is_resource: true, group: "*", resource: "*", ..Attributes::default() };
        let (is_allowed, fix) = match needed {
            Permission::Authenticated => (user.in_group(AUTHENTICATED), "present a client certificate or a token"),
            Permission::GetPath => {
                (server.authorizer.allows(&user, &get), "bind a ClusterRole that has this path in nonResourceURLs")
            }
            Permission::Administrator => {
                (server.authorizer.allows(&user, &all), "only administrators (the ClusterRole cluster-admin) may")
            }
        };
        if is_allowed {
            return Ok(());
        }
        Err(Box::new(Status::failure(Reason::Forbidden, format!("{}: {fix}", get.refusal(&user)))))
    }
}
