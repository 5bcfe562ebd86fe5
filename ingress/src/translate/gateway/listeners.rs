//! Validates a Gateway's listeners, and decides which routes and hosts each one takes.

use super::conditions::{Condition, Fault};
use super::objects::{self, Gateway, Route};
use super::{GROUP, Scope};
use crate::table::{ADMIN_PORT, Host};
use crate::translate::Reference;
use crate::translate::checks::{self, quoted};

const ROUTE_KINDS: [&str; 2] = ["HTTPRoute", "GRPCRoute"];

pub(super) struct Listener<'a> {
    pub(super) spec: &'a objects::Listener,
    /// `None` if the port or the protocol cannot be served.
    pub(super) port: Option<u16>,
    pub(super) tls: bool,
    pub(super) host: Host,
    pub(super) kinds: Vec<&'static str>,
    pub(super) certificate: Option<String>,
    pub(super) attached_routes: usize,
    rejected: Option<Fault>,
    unresolved: Option<Fault>,
    conflict: Option<Fault>,
}

pub(super) fn validate<'a>(gateway: &'a Gateway, scope: &mut Scope<'_>) -> Vec<Listener<'a>> {
    let mut listeners: Vec<_> = gateway.spec.listeners.iter().map(|spec| Listener::new(gateway, spec, scope)).collect();
    let conflicts: Vec<_> = listeners.iter().map(|listener| listener.conflict_among(&listeners)).collect();
    for (listener, conflict) in listeners.iter_mut().zip(conflicts) {
        listener.conflict = conflict;
    }
    listeners
}

impl<'a> Listener<'a> {
    fn new(gateway: &Gateway, spec: &'a objects::Listener, scope: &mut Scope<'_>) -> Self {
        let is_http = matches!(spec.protocol.as_str(), "HTTP" | "HTTPS");
        let port = u16::try_from(spec.port).ok().filter(|port| is_http && ![0, ADMIN_PORT].contains(port));
        let host = spec.hostname.as_deref().map_or(Ok(Host::Any), host);
        let rejected = if !is_http {
            let message = format!("protocol {} is not supported: use HTTP or HTTPS", quoted(&spec.protocol));
            Some(Fault::new("UnsupportedProtocol", message))
        } else if port.is_none() {
            let message = format!("the port must be between 1 and 65535, and not the proxy's own, {ADMIN_PORT}");
            Some(Fault::new("PortUnavailable", message))
        } else {
            host.as_ref()
                .err()
                .cloned()
                .or_else(|| unsupported_value(spec))
                .map(|why| Fault::new("UnsupportedValue", why))
        };
        let wanted = &spec.allowed_routes.kinds;
        let is_wanted = |kind: &&str| wanted.is_empty() || wanted.iter().any(|wanted| wanted.is(GROUP, kind));
        let unknown = wanted.iter().find(|wanted| !is_http || !ROUTE_KINDS.iter().any(|kind| wanted.is(GROUP, kind)));
        let unknown = unknown.map(|wanted| {
            let kind = quoted(wanted.kind.as_deref().unwrap_or_default());
            Fault::new("InvalidRouteKinds", format!("kind {kind} is not supported on this listener"))
        });
        let tls = spec.protocol == "HTTPS";
        let certificate = if tls { certificate(gateway, spec, scope).map(Some) } else { Ok(None) };
        Self {
            spec,
            port,
            tls,
            host: host.unwrap_or_else(|_| Host::Exact(spec.hostname.clone().unwrap_or_default())),
            kinds: ROUTE_KINDS.into_iter().filter(|_| is_http).filter(is_wanted).collect(),
            unresolved: certificate.as_ref().err().cloned().or(unknown),
            certificate: certificate.ok().flatten(),
            attached_routes: 0,
            rejected,
            conflict: None,
        }
    }

    fn conflict_among(&self, all: &[Self]) -> Option<Fault> {
        let port = self.port?;
        let others = || all.iter().filter(|other| !std::ptr::eq(*other, self) && other.port == self.port);
        if others().any(|other| other.tls != self.tls) {
            return Some(Fault::new("ProtocolConflict", format!("port {port} has both HTTP and HTTPS listeners")));
        }
        let twin = others().find(|other| other.host == self.host)?;
        let message = format!("listener {} has the same port and hostname", quoted(&twin.spec.name));
        Some(Fault::new("HostnameConflict", message))
    }

    /// Why it serves nothing, if it does not.
    pub(super) fn fault(&self) -> Option<&Fault> {
        let unusable = (self.tls && self.certificate.is_none()) || self.kinds.is_empty();
        self.rejected.as_ref().or(self.conflict.as_ref()).or(self.unresolved.as_ref().filter(|_| unusable))
    }

    /// Whether its own fields are valid, whatever its references are.
    pub(super) fn is_accepted(&self) -> bool {
        self.rejected.is_none() && self.conflict.is_none()
    }

    /// `pending` is why the Gateway as a whole does not serve.
    pub(super) fn conditions(&self, pending: Option<&Fault>) -> Vec<Condition> {
        let invalid = self.fault().map(|fault| Fault::new("Invalid", fault.message.as_str()));
        let pending = pending.map(|fault| Fault::new("Pending", fault.message.as_str()));
        let conflicted = match &self.conflict {
            Some(fault) => Condition::new("Conflicted", true, fault.reason, fault.message.as_str()),
            None => Condition::new("Conflicted", false, "NoConflicts", ""),
        };
        vec![
            Condition::unless("Accepted", self.rejected.as_ref().or(self.conflict.as_ref())),
            Condition::unless("Programmed", invalid.or(pending).as_ref()),
            Condition::unless("ResolvedRefs", self.unresolved.as_ref()),
            conflicted,
        ]
    }

    /// Whether `allowedRoutes` admits the route.
    pub(super) fn allows(&self, gateway: &Gateway, route: &Route, scope: &Scope<'_>) -> bool {
        let namespace = &route.metadata.namespace;
        let allowed = &self.spec.allowed_routes.namespaces;
        let selects =
            |selector: &objects::Selector| selector.selects(&scope.resolver.cluster.namespace_labels(namespace));
        self.kinds.contains(&route.kind.as_str())
            && match allowed.from.as_deref().unwrap_or("Same") {
                "All" => true,
                "Same" => *namespace == gateway.metadata.namespace,
                "Selector" => allowed.selector.as_ref().is_some_and(selects),
                _ => false,
            }
    }

    /// The hosts that it has in common with a route.
    pub(super) fn intersection(&self, of_route: &[Host]) -> Vec<Host> {
        let narrower = |host: &Host| {
            if covers(&self.host, host) {
                Some(host.clone())
            } else {
                covers(host, &self.host).then(|| self.host.clone())
            }
        };
        of_route.iter().filter_map(narrower).collect()
    }

    /// Whether requests for `host` come to this listener, and not to a more specific one on its port.
    pub(super) fn receives(&self, host: &Host, all: &[Self]) -> bool {
        let is_narrower = |other: &Self| other.host != self.host && covers(&self.host, &other.host);
        !all.iter().any(|other| other.port == self.port && is_narrower(other) && covers(&other.host, host))
    }
}

fn unsupported_value(spec: &objects::Listener) -> Option<String> {
    let namespaces = &spec.allowed_routes.namespaces;
    let why = match (&spec.tls, namespaces.from.as_deref().unwrap_or("Same")) {
        (Some(_), _) if spec.protocol == "HTTP" => "an HTTP listener cannot have tls: use the protocol HTTPS",
        (Some(tls), _) if tls.mode.as_deref().is_some_and(|mode| mode != "Terminate") => "tls.mode must be Terminate",
        (Some(tls), _) if !tls.options.is_empty() => "tls.options is not supported: remove it",
        (Some(tls), _) if tls.certificate_refs.len() > 1 => {
            "a listener can have only one certificate: add a listener for each hostname"
        }
        (_, "Selector") if namespaces.selector.is_none() => "allowedRoutes.namespaces.selector is missing",
        (_, "All" | "Same" | "Selector") => return None,
        _ => "allowedRoutes.namespaces.from must be All, Same or Selector",
    };
    Some(why.to_owned())
}

fn certificate(gateway: &Gateway, spec: &objects::Listener, scope: &mut Scope<'_>) -> Result<String, Fault> {
    let invalid = |why: String| Fault::new("InvalidCertificateRef", why);
    let first = spec.tls.as_ref().and_then(|tls| tls.certificate_refs.first());
    let first = first.ok_or_else(|| invalid("an HTTPS listener needs a Secret in tls.certificateRefs".to_owned()))?;
    if !first.is("", "Secret") {
        return Err(invalid("tls.certificateRefs must name a Secret of the core group".to_owned()));
    }
    let secret = Reference::new("Secret", first.namespace_or(&gateway.metadata), &first.name);
    scope.permit("Gateway", &gateway.metadata.namespace, &secret)?;
    scope.resolver.certificate(&secret.namespace, &secret.name).map_err(invalid)
}

/// A hostname of a listener or a route.
pub(super) fn host(name: &str) -> Result<Host, String> {
    match name.strip_prefix("*.") {
        Some(domain) => checks::host_name(domain).map(Host::Suffix),
        None => checks::host_name(name).map(Host::Exact),
    }
}

/// Whether `wide` matches every name that `narrow` matches.
fn covers(wide: &Host, narrow: &Host) -> bool {
    match (wide, narrow) {
        (Host::Any, _) => true,
        _ if wide == narrow => true,
        (Host::Suffix(domain), Host::Exact(name) | Host::Suffix(name)) => {
            name.strip_suffix(domain.as_str()).is_some_and(|labels| labels.ends_with('.'))
        }
        _ => false,
    }
}
