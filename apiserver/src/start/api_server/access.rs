//! Turns on OIDC and the audit log of a server. Both are for the time before it listens.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Router,
    extract::{Request, State},
    middleware::{self, Next},
    response::{IntoResponse as _, Response},
};
use futures_util::FutureExt as _;
use http::HeaderValue;

use super::ApiServer;
use crate::{
    access::{
        audit::{self, AuditOptions, Auditor},
        authentication::{impersonation, jwt::AuthenticationOptions},
    },
    config::file::{self, ConfigError},
    registry::random,
    request::{flow_control::connections::Connection, info::RequestInfo},
    server::Server,
};

impl ApiServer {
    /// Accepts the tokens of these issuers too. An issuer that is down is no error.
    ///
    /// # Errors
    /// What is wrong with the options or their files.
    pub fn set_authentication(&self, options: &AuthenticationOptions) -> Result<(), ConfigError> {
        let (issuers, text) = options.load(&self.0.config.issuer)?;
        self.0.authenticator.set_issuers(issuers);
        let (server, options) = (self.0.clone(), options.clone());
        let Some(path) = options.file.clone() else { return Ok(()) };
        self.spawn_until_shutdown(file::follow(path, text, move |text| {
            let former = server.authenticator.issuers.load_full();
            server.authenticator.set_issuers(options.compile(Some(text), &server.config.issuer, former.as_deref())?);
            Ok(())
        }));
        Ok(())
    }

    /// [`crate::AdmissionOptions::external_address`].
    pub fn external_address(&self) -> Option<IpAddr> {
        self.0.config.admission.external_address
    }

    /// For routes beside [`Self::router`]: where a request came from, if it came through [`crate::start::serve`].
    pub fn client_address(&self, request: &http::Extensions) -> Option<IpAddr> {
        Some(request.get::<Arc<Connection>>()?.peer?.to_canonical())
    }

    /// Records requests from now on.
    ///
    /// # Errors
    /// If the policy or the webhook's settings are wrong, the log cannot be opened, or there is one already.
    pub fn enable_audit_log(&self, options: &AuditOptions) -> Result<(), ConfigError> {
        let server = &self.0;
        let mut registry = server.registry.write();
        if server.auditor.get().is_some() {
            return Err(ConfigError("the audit log is enabled already".to_owned()));
        }
        let env = server.config.env.clone();
        let (auditor, reload) = Auditor::start(options, env, &server.services, &server.authorizer, &mut registry)?;
        server.auditor.get_or_init(|| auditor);
        self.spawn_until_shutdown(reload);
        Ok(())
    }

    /// Waits until the audit events so far are written and sent, for a bounded time.
    pub async fn flush_audit_log(&self) {
        if let Some(auditor) = self.0.auditor.get() {
            auditor.flush().await;
        }
    }

    /// Records the requests of routes beside [`Self::router`] too, as non-resource URLs and without their bodies.
    pub fn audited(&self, routes: Router) -> Router {
        match self.0.auditor.get() {
            Some(_) => routes.route_layer(middleware::from_fn_with_state(self.0.clone(), record)),
            None => routes,
        }
    }

    fn spawn_until_shutdown(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.0.tasks.spawn(self.0.shutdown.clone().run_until_cancelled_owned(work).boxed());
    }
}

async fn record(State(server): State<Arc<Server>>, request: Request, next: Next) -> Response {
    let Some(auditor) = server.auditor.get() else { return next.run(request).await };
    let (mut parts, body) = request.into_parts();
    // The route decides whom it serves.
    let mut copy = parts.clone();
    let info = RequestInfo::read(&parts).unwrap_or_else(|_| RequestInfo::unreadable(&parts));
    let id = HeaderValue::from_str(&random::uuid(&server.config.env));
    parts.headers.insert(audit::ID_HEADER, id.unwrap_or(HeaderValue::from_static("")));
    let (user, mut record) = (server.authenticator.identify(&info, &mut copy).await.unwrap_or_default(), None);
    let opened = auditor.open(&mut record, Some(&*user), &info, &mut parts).await;
    if let Some(record) = &mut record
        && let Ok(Some(acting)) = impersonation::impersonate(&server.authorizer, &user, &info, &parts.headers).await
    {
        record.impersonates(&acting);
    }
    let response = match opened {
        Ok(()) => next.run(Request::from_parts(parts, body)).await,
        Err(error) => error.into_response(),
    };
    match record {
        Some(record) => record.finish(response, false).await,
        None => response,
    }
}
