//! An authorized request for a resource, with everything that its handler needs.

use std::{ops::Deref, sync::Arc};

use api::{
    kind::{CREATE_ONLY, Subresource},
    status::Status,
};
use apimachinery::{
    Object,
    env::{Env, InjectedBug},
};
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;

use crate::{
    access::authorization::{Attributes, authorized::Authorized},
    admission::{Change, dynamic::hooks::Hooks},
    error::{Error, Result},
    registry::resource::{Resource, Resources},
    request::{
        annotations::Annotations,
        negotiation::{Encoding, Forms},
        query::Query,
        route,
        user::{API_SERVER, Fence},
    },
    response::{
        encode::{self, Raw, Show},
        headers,
        warnings::Warnings,
    },
    server::Server,
};

const REPRESENTATIONS: [&str; 5] = [
    "application/json",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
    "application/json;stream=watch",
    "application/vnd.kubernetes.protobuf;stream=watch",
];

/// An authorized request with its resource and encoding. A handler reaches stored objects through a [`super::target::Target`].
///
/// What a handler reads from `server.storage` itself, such as the node of a pod, it reads by the server's own authority.
pub(crate) struct RequestContext {
    request: Authorized,
    pub(crate) server: Arc<Server>,
    pub(crate) resource: Arc<Resource>,
    pub(crate) subresource: Option<&'static Subresource>,
    pub(crate) encoding: Encoding,
    pub(crate) warnings: Warnings,
    /// The options of a connection, if admission has changed them.
    pub(super) admitted: Option<Admitted>,
}

/// What admission may replace in a request for a connection. Neither can lead to another object.
pub(super) enum Admitted {
    Query(Query),
    ProxyPath(String),
}

impl Deref for RequestContext {
    type Target = Authorized;

    fn deref(&self) -> &Authorized {
        &self.request
    }
}

impl RequestContext {
    /// Finds the resource and the encoding; `None` when no such API group is served.
    pub(crate) fn route(server: &Arc<Server>, request: Authorized) -> Result<Option<Self>> {
        server.storage.store().check_sound()?;
        let info = request.info();
        let resources = server.storage.resources();

        // The control plane's own writes, which alone are fenced, reach what is switched off for everybody else.
        let own = request.extensions().get::<Fence>().is_some();
        let find = if own { Resources::known } else { Resources::served };
        let Some(resource) = find(resources, info.group(), info.version(), info.resource()) else {
            let has_group = resources.has_group(info.group(), info.version());
            return if has_group { Err(Status::no_such_resource().into()) } else { Ok(None) };
        };
        route::check(info, resource.kind)?;

        let resource = super::convert::resource(server, &request, resource)?;
        let subresource = resource.kind.subresource(info.subresource());
        if !info.subresource().is_empty() && subresource.is_none() {
            return Err(Status::no_such_resource().into());
        }

        let forms = Forms {
            protobuf: resource.kind.custom.is_none() || !matches!(info.subresource(), "" | "status"),
            // Questions are answered, not listed.
            table: resource.kind.verbs != CREATE_ONLY,
        };
        let encoding = Encoding::choose(request.headers(), info.query(), info.verb() == "watch", forms)
            .ok_or_else(|| Status::not_acceptable(&REPRESENTATIONS))?;

        let warnings = Warnings::default();
        if let Some(warning) = resource.kind.deprecation_warning() {
            warnings.add(warning);
            Annotations::of(request.extensions()).add(|| ("k8s.io/deprecated", "true"));
        }
        Ok(Some(Self { request, server: server.clone(), resource, subresource, encoding, warnings, admitted: None }))
    }

    pub(crate) fn verb(&self) -> &'static str {
        self.info().verb()
    }

    /// The namespace of the objects; empty for cluster-scoped ones, and for a list or watch of all namespaces.
    pub(crate) fn namespace(&self) -> &str {
        self.info().namespace()
    }

    pub(crate) fn name(&self) -> &str {
        self.info().name()
    }

    pub(crate) fn query(&self) -> &Query {
        match &self.admitted {
            Some(Admitted::Query(query)) => query,
            _ => self.info().query(),
        }
    }

    /// What follows `proxy` in the path, percent-encoded; empty without a slash.
    pub(crate) fn proxy_path(&self) -> &str {
        match &self.admitted {
            Some(Admitted::ProxyPath(path)) => path,
            _ => self.info().rest(),
        }
    }

    /// Tells the client something beside the answer.
    pub(crate) fn warn(&self, text: impl Into<String>) {
        self.warnings.add(text);
    }

    pub(crate) fn not_found(&self) -> Error {
        Status::not_found(self.resource.kind.resource(), self.name()).into()
    }

    /// An object as the answer.
    pub(crate) fn answer(&self, code: StatusCode, object: Object) -> Response {
        let body = encode::object_as(&self.resource, object, self.encoding, Show::default());
        headers::whole(code, self.encoding, body, self.headers())
    }

    /// What a write left as the answer: the very bytes that are stored, where that is the form that was asked for.
    pub(crate) fn answer_written(&self, code: StatusCode, written: Written) -> Response {
        match written.raw.and_then(|raw| encode::copy(&self.resource, &raw, self.encoding)) {
            Some(body) => headers::whole(code, self.encoding, body, self.headers()),
            None => self.answer(code, written.object),
        }
    }

    /// The policies and webhooks, if any of them may match the change. The API server's own writes are exempt: a broken hook
    /// must not keep a master from becoming ready, or a CRD from being deleted. So are a node's writes of its Lease: a hook that
    /// hangs for a few seconds would make every node NotReady, and end the fenced pods.
    pub(crate) async fn hooks(&self, change: &Change<'_>) -> Result<Option<Arc<Hooks>>> {
        let is_own = self.user().name == API_SERVER && self.extensions().get::<Fence>().is_some();
        if is_own || (super::heartbeat::concerns_node_leases(self) && self.user().node_name() == Some(change.name)) {
            return Ok(None);
        }
        self.server.admission.select(change).await
    }

    /// Refuses a caller who may do what the method says, but not this.
    pub(crate) async fn authorize_also(&self, verb: &str) -> Result<()> {
        let attributes = Attributes { verb, ..Attributes::from(self.info()) };
        let verdict = self.server.authorizer.decide(self.user(), &attributes).await;
        if verdict.allowed {
            return Ok(());
        }
        Err(verdict.refusal(attributes.forbidden(self.user())))
    }

    /// The time of day and chance.
    pub(crate) fn env(&self) -> &Env {
        &self.server.config.env
    }

    pub(crate) fn fence(&self) -> Option<Fence> {
        let fence = self.extensions().get::<Fence>().copied();
        fence.filter(|_| !self.env().has(InjectedBug::ActUnfenced))
    }
}

/// An object as it is in the store.
pub(crate) struct Live {
    pub(crate) object: Object,
    pub(crate) revision: i64,
    pub(crate) json: Bytes,
}

/// A write that was made.
pub(crate) struct Written {
    pub(crate) object: Object,
    pub(crate) created: bool,
    /// The object as it is stored, with its revision.
    pub(super) raw: Option<Raw>,
}
