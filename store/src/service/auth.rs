//! etcd's Auth service. Authentication is off and cannot be enabled.
//!
//! Who may connect is decided by certificates, and whoever may connect may do everything. So questions are answered as
//! by an etcd without users; what would create users or roles, or rely on them, is refused with the reason.

use proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest,
    AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleGetRequest, AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest, AuthStatusResponse,
    AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
    AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, auth_server::Auth,
};
use tonic::{Request, Response, Status};

use super::{Reply, Service};

/// The revision of an etcd's users that were never changed.
const AUTH_REVISION: u64 = 1;

fn not_offered() -> Status {
    Status::unimplemented(
        "kontiki: users and roles are not offered; access is given by certificates of the store's authority",
    )
}

fn not_enabled() -> Status {
    Status::failed_precondition("etcdserver: authentication is not enabled")
}

fn no_user() -> Status {
    Status::failed_precondition("etcdserver: user name not found")
}

fn no_role() -> Status {
    Status::failed_precondition("etcdserver: role name not found")
}

#[tonic::async_trait]
impl Auth for Service {
    async fn auth_enable(&self, _: Request<AuthEnableRequest>) -> Reply<AuthEnableResponse> {
        Err(not_offered())
    }

    /// It is off already.
    async fn auth_disable(&self, _: Request<AuthDisableRequest>) -> Reply<AuthDisableResponse> {
        Ok(Response::new(AuthDisableResponse { header: Some(self.store.header()) }))
    }

    async fn auth_status(&self, _: Request<AuthStatusRequest>) -> Reply<AuthStatusResponse> {
        let header = Some(self.store.header());
        Ok(Response::new(AuthStatusResponse { header, enabled: false, auth_revision: AUTH_REVISION }))
    }

    /// A client with a name and a password goes on without them when it is told so.
    async fn authenticate(&self, _: Request<AuthenticateRequest>) -> Reply<AuthenticateResponse> {
        Err(not_enabled())
    }

    async fn user_add(&self, _: Request<AuthUserAddRequest>) -> Reply<AuthUserAddResponse> {
        Err(not_offered())
    }

    async fn user_get(&self, _: Request<AuthUserGetRequest>) -> Reply<AuthUserGetResponse> {
        Err(no_user())
    }

    async fn user_list(&self, _: Request<AuthUserListRequest>) -> Reply<AuthUserListResponse> {
        Ok(Response::new(AuthUserListResponse { header: Some(self.store.header()), users: Vec::new() }))
    }

    async fn user_delete(&self, _: Request<AuthUserDeleteRequest>) -> Reply<AuthUserDeleteResponse> {
        Err(no_user())
    }

    async fn user_change_password(
        &self,
        _: Request<AuthUserChangePasswordRequest>,
    ) -> Reply<AuthUserChangePasswordResponse> {
        Err(no_user())
    }

    async fn user_grant_role(&self, _: Request<AuthUserGrantRoleRequest>) -> Reply<AuthUserGrantRoleResponse> {
        Err(no_user())
    }

    async fn user_revoke_role(&self, _: Request<AuthUserRevokeRoleRequest>) -> Reply<AuthUserRevokeRoleResponse> {
        Err(no_user())
    }

    async fn role_add(&self, _: Request<AuthRoleAddRequest>) -> Reply<AuthRoleAddResponse> {
        Err(not_offered())
    }

    async fn role_get(&self, _: Request<AuthRoleGetRequest>) -> Reply<AuthRoleGetResponse> {
        Err(no_role())
    }

    async fn role_list(&self, _: Request<AuthRoleListRequest>) -> Reply<AuthRoleListResponse> {
        Ok(Response::new(AuthRoleListResponse { header: Some(self.store.header()), roles: Vec::new() }))
    }

    async fn role_delete(&self, _: Request<AuthRoleDeleteRequest>) -> Reply<AuthRoleDeleteResponse> {
        Err(no_role())
    }

    async fn role_grant_permission(
        &self,
        _: Request<AuthRoleGrantPermissionRequest>,
    ) -> Reply<AuthRoleGrantPermissionResponse> {
        Err(no_role())
    }

    async fn role_revoke_permission(
        &self,
        _: Request<AuthRoleRevokePermissionRequest>,
    ) -> Reply<AuthRoleRevokePermissionResponse> {
        Err(no_role())
    }
}
