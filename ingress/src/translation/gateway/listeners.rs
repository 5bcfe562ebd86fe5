//! Validates the listeners of a Gateway and its ListenerSets, and decides which routes and hosts each one takes.

use super::conditions::{Condition, Fault};
use super::objects::{self, Gateway, ObjectRef, Route};
use super::{GROUP, Scope};
use crate::route_table::guard::Guard;
use crate::route_table::{ADMIN_PORT, Host};
use crate::route_table::{ClientValidation, Transport};
use crate::translation::checks::{self, quoted};
use crate::translation::{Cluster, Metadata, Reference};

/// A listener's protocol, with its TLS mode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http,
    Https,
    TlsPassthrough,
    TlsTerminate,
    Tcp,
    Udp,
}

/// The Gateway or ListenerSet that has a listener.
#[derive(Clone, Copy)]
pub(super) struct Owner<'a> {
    pub(super) kind: &'static str,
    pub(super) metadata: &'a Metadata,
}

pub(super) struct Listener<'a> {
    pub(super) spec: &'a objects::Listener,
    pub(super) owner: Owner<'a>,
    pub(super) protocol: Option<Protocol>,
    /// The number, and whether it is for UDP. `None` if the listener has no claim to it.
    pub(super) port: Option<(u16, bool)>,
    pub(super) host: Host,
    pub(super) kinds: Vec<&'static str>,
    pub(super) certificate: Option<String>,
    pub(super) clients: Option<ClientValidation>,
    pub(super) attached_routes: usize,
    rejected: Option<Fault>,
    unresolved: Option<Fault>,
    conflict: Option<Fault>,
}

impl Protocol {
    fn of(spec: &objects::Listener) -> Option<Self> {
        let passes = spec.tls.as_ref().is_some_and(|tls| tls.mode.as_deref() == Some("Passthrough"));
        Some(match spec.protocol.as_str() {
            "HTTP" => Self::Http,
            "HTTPS" => Self::Https,
            "TLS" if passes => Self::TlsPassthrough,
            "TLS" => Self::TlsTerminate,
            "TCP" => Self::Tcp,
            "UDP" => Self::Udp,
            _ => return None,
        })
    }

    fn route_kinds(self) -> &'static [&'static str] {
        match self {
            Self::Http | Self::Https => &["HTTPRoute", "GRPCRoute"],
            Self::TlsPassthrough | Self::TlsTerminate => &["TLSRoute"],
            Self::Tcp => &["TCPRoute"],
            Self::Udp => &["UDPRoute"],
        }
    }

    fn ends_tls(self) -> bool {
        matches!(self, Self::Https | Self::TlsTerminate)
    }

    /// The transport, and whether it has TLS. Listeners can share a port if they agree in both.
    pub(super) fn wire(self) -> (Transport, bool) {
        match self {
            Self::Http => (Transport::Named, false),
            Self::Https | Self::TlsPassthrough | Self::TlsTerminate => (Transport::Named, true),
            Self::Tcp => (Transport::Tcp, false),
            Self::Udp => (Transport::Udp, false),
        }
    }
}

impl Owner<'_> {
    pub(super) fn is(&self, object: &Reference) -> bool {
        (self.kind, &self.metadata.namespace, &self.metadata.name) == (object.kind, &object.namespace, &object.name)
    }
}

/// Finds the conflicts of one owner's listeners. They lose to `earlier` ones; of two among themselves, neither wins.
pub(super) fn find_conflicts(own: &mut [Listener<'_>], earlier: &[Listener<'_>]) {
    // Only those with a port are limited in number.
    let earlier: Vec<_> = earlier.iter().filter(|listener| listener.port.is_some()).collect();
    for listener in own.iter_mut() {
        listener.conflict = listener.conflict_among(&earlier);
        if listener.conflict.is_some() {
            listener.port = None;
        }
    }
    let siblings: Vec<_> = own.iter().collect();
    let among_themselves: Vec<_> = own.iter().map(|listener| listener.conflict_among(&siblings)).collect();
    for (listener, conflict) in own.iter_mut().zip(among_themselves).filter(|(_, conflict)| conflict.is_some()) {
        listener.conflict = conflict;
        // The Gateway's own keep their port and hostname from ListenerSets.
        if listener.owner.kind != "Gateway" {
            listener.port = None;
        }
    }
}

impl<'a> Listener<'a> {
    pub(super) fn new(gateway: &Gateway, owner: Owner<'a>, spec: &'a objects::Listener, scope: &mut Scope<'_>) -> Self {
        let protocol = Protocol::of(spec);
        let number = u16::try_from(spec.port).ok().filter(|port| ![0, ADMIN_PORT].contains(port));
        let port = number.zip(protocol.map(|protocol| protocol == Protocol::Udp));
        let host = spec.hostname.as_deref().map_or(Ok(Host::Any), host);
        let rejected = match protocol {
            None => {
                let name = quoted(&spec.protocol);
                let message = format!("protocol {name} is not supported: use HTTP, HTTPS, TLS, TCP or UDP");
                Some(Fault::new("UnsupportedProtocol", message))
            }
            Some(_) if port.is_none() => {
                let message = format!("the port must be between 1 and 65535, and not the proxy's own, {ADMIN_PORT}");
                Some(Fault::new("PortUnavailable", message))
            }
            Some(protocol) => {
                let why = host.as_ref().err().cloned().or_else(|| unsupported_value(spec, protocol));
                why.map(|why| Fault::new("UnsupportedValue", why))
            }
        };
        let wanted = &spec.allowed_routes.kinds;
        let possible = protocol.map_or_default(Protocol::route_kinds);
        let is_wanted = |kind: &&str| wanted.is_empty() || wanted.iter().any(|wanted| wanted.is(GROUP, kind));
        let unknown = wanted.iter().find(|wanted| !possible.iter().any(|kind| wanted.is(GROUP, kind)));
        let unknown = unknown.map(|wanted| {
            let kind = quoted(wanted.kind.as_deref().unwrap_or_default());
            Fault::new("InvalidRouteKinds", format!("kind {kind} is not supported on this listener"))
        });
        let certificate = protocol.filter(|it| it.ends_tls()).map(|_| certificate(owner, spec, scope)).transpose();
        let validation = gateway.spec.tls.frontend.of_port(spec.port).filter(|_| protocol == Some(Protocol::Https));
        let (clients, invalid_authority) = validation.map(|it| clients(&gateway.metadata, it, scope)).unzip();
        let no_authority = clients
            .as_ref()
            .filter(|clients| clients.authorities.is_empty())
            .map(|_| Fault::new("NoValidCACertificate", "none of the port's caCertificateRefs holds a CA certificate"));
        Self {
            spec,
            owner,
            protocol,
            port,
            host: host.unwrap_or_else(|_| Host::Exact(spec.hostname.clone().unwrap_or_default())),
            kinds: possible.iter().copied().filter(is_wanted).collect(),
            unresolved: certificate.as_ref().err().cloned().or(invalid_authority.flatten()).or(unknown),
            certificate: certificate.ok().flatten(),
            clients,
            attached_routes: 0,
            rejected: rejected.or(no_authority),
            conflict: None,
        }
    }

    /// Takes away its port and hostname.
    pub(super) fn reject(&mut self, fault: Fault) {
        (self.port, self.rejected) = (None, Some(fault));
    }

    /// A message names no listener of another owner.
    fn conflict_among(&self, all: &[&Listener<'_>]) -> Option<Fault> {
        let (port, _) = self.port?;
        let others = || all.iter().filter(|other| !std::ptr::eq(other.spec, self.spec) && other.port == self.port);
        if others().any(|other| other.protocol.map(Protocol::wire) != self.protocol.map(Protocol::wire)) {
            let message = format!("port {port} has a listener whose protocol cannot share it: use another port");
            return Some(Fault::new("ProtocolConflict", message));
        }
        others().find(|other| other.host == self.host)?;
        Some(Fault::new("HostnameConflict", format!("another listener on port {port} has the same hostname")))
    }

    /// Why it serves nothing, if it does not.
    pub(super) fn fault(&self) -> Option<&Fault> {
        let lacks_certificate = self.protocol.is_some_and(Protocol::ends_tls) && self.certificate.is_none();
        let unresolved = self.unresolved.as_ref().filter(|_| lacks_certificate || self.kinds.is_empty());
        self.rejected.as_ref().or(self.conflict.as_ref()).or(unresolved)
    }

    /// Whether its own fields are valid, whatever its references are.
    pub(super) fn is_accepted(&self) -> bool {
        self.rejected.is_none() && self.conflict.is_none()
    }

    pub(super) fn is_resolved(&self) -> bool {
        self.unresolved.is_none()
    }

    /// Whether its routes take whole connections or UDP sessions.
    pub(super) fn takes_streams(&self) -> bool {
        !matches!(self.protocol, Some(Protocol::Http | Protocol::Https))
    }

    /// What each of its rules needs, so that a proxy that knows less of the listener does not serve it.
    pub(super) fn guard(&self) -> Option<Guard> {
        match self.protocol? {
            Protocol::Http => None,
            Protocol::Https => self.clients.as_ref().filter(|it| !it.is_optional).map(|_| Guard::ClientCertificate),
            other => Some(Guard::Stream { terminates: other.ends_tls() }),
        }
    }

    /// `pending` is why the Gateway as a whole does not serve.
    pub(super) fn conditions(&self, pending: Option<&Fault>, all: &[Self]) -> Vec<Condition> {
        let invalid = self.fault().map(|fault| Fault::new("Invalid", fault.message.as_str()));
        let pending = pending.map(|fault| Fault::new("Pending", fault.message.as_str()));
        let conflicted = match &self.conflict {
            Some(fault) => Condition::new("Conflicted", true, fault.reason, fault.message.as_str()),
            None => Condition::new("Conflicted", false, "NoConflicts", ""),
        };
        let mut conditions = vec![
            Condition::unless("Accepted", self.rejected.as_ref().or(self.conflict.as_ref())),
            Condition::unless("Programmed", self.conflict.clone().or(invalid).or(pending).as_ref()),
            Condition::unless("ResolvedRefs", self.unresolved.as_ref()),
            conflicted,
        ];
        if self.port.is_some() && all.iter().any(|other| self.overlaps(other) || other.overlaps(self)) {
            let message = "its hostname overlaps another's on the port: requests on the other's connections get 421";
            conditions.push(Condition::new("OverlappingTLSConfig", true, "OverlappingHostnames", message));
        }
        conditions
    }

    fn overlaps(&self, narrower: &Self) -> bool {
        let serves_https = |listener: &Self| listener.protocol == Some(Protocol::Https) && listener.fault().is_none();
        self.port == narrower.port
            && serves_https(self)
            && serves_https(narrower)
            && self.host != narrower.host
            && covers(&self.host, &narrower.host)
    }

    /// Whether `allowedRoutes` admits the route.
    pub(super) fn allows(&self, route: &Route, cluster: &dyn Cluster) -> bool {
        let (own, other) = (&self.owner.metadata.namespace, &route.metadata.namespace);
        self.kinds.contains(&route.kind.as_str())
            && self.spec.allowed_routes.namespaces.admit("Same", own, other, cluster)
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
        self.port.is_some()
            && !all.iter().any(|other| other.port == self.port && is_narrower(other) && covers(&other.host, host))
    }
}

fn unsupported_value(spec: &objects::Listener, protocol: Protocol) -> Option<String> {
    let (namespaces, (transport, has_tls)) = (&spec.allowed_routes.namespaces, protocol.wire());
    let why = match (&spec.tls, namespaces.from.as_deref().unwrap_or("Same")) {
        (Some(_), _) if !has_tls => "only a listener with the protocol HTTPS or TLS can have tls",
        _ if transport != Transport::Named && spec.hostname.is_some() => "a TCP or UDP listener cannot have a hostname",
        (Some(tls), _) if protocol.ends_tls() && tls.mode.as_deref().is_some_and(|mode| mode != "Terminate") => {
            "tls.mode must be Terminate, or Passthrough with the protocol TLS"
        }
        (Some(tls), _) if !tls.frontend_validation.is_null() => {
            "tls.frontendValidation is not supported: use the Gateway's tls.frontend, of newer CRDs"
        }
        (Some(tls), _) if !tls.options.is_empty() => "tls.options is not supported: remove it",
        (Some(tls), _) if protocol.ends_tls() && tls.certificate_refs.len() > 1 => {
            "a listener can have only one certificate: add a listener for each hostname"
        }
        (_, "Selector") if namespaces.selector.is_none() => "allowedRoutes.namespaces.selector is missing",
        (_, "All" | "Same" | "Selector") => return None,
        _ => "allowedRoutes.namespaces.from must be All, Same or Selector",
    };
    Some(why.to_owned())
}

fn certificate(owner: Owner<'_>, spec: &objects::Listener, scope: &mut Scope<'_>) -> Result<String, Fault> {
    const REASON: &str = "InvalidCertificateRef";
    let first = spec.tls.as_ref().and_then(|tls| tls.certificate_refs.first());
    let first = first.ok_or_else(|| Fault::new(REASON, "the listener needs a Secret in tls.certificateRefs"))?;
    secret(owner, first, REASON, scope)
}

/// The key of the certificate that a reference names. `reason` is for one that is permitted but invalid.
pub(super) fn secret(
    owner: Owner<'_>,
    to: &ObjectRef,
    reason: &'static str,
    scope: &mut Scope<'_>,
) -> Result<String, Fault> {
    if !to.is("", "Secret") {
        return Err(Fault::new(reason, format!("certificate {} is not a Secret of the core group", quoted(&to.name))));
    }
    let secret = to.to("Secret", owner.metadata);
    scope.permit(owner.kind, &owner.metadata.namespace, &secret)?;
    scope.resolver.certificate(&secret.namespace, &secret.name).map_err(|why| Fault::new(reason, why))
}

/// The validation with the CAs that can be used, and the first that cannot.
fn clients(
    gateway: &Metadata,
    spec: &objects::ClientValidation,
    scope: &mut Scope<'_>,
) -> (ClientValidation, Option<Fault>) {
    let mut resolve = |to: &ObjectRef| {
        if !to.is("", "ConfigMap") {
            let message = format!("CA {} is not a ConfigMap of the core group", quoted(&to.name));
            return Err(Fault::new("InvalidCACertificateKind", message));
        }
        let map = to.to("ConfigMap", gateway);
        scope.permit("Gateway", &gateway.namespace, &map)?;
        scope.resolver.authorities(&map.namespace, &map.name).map_err(|why| Fault::new("InvalidCACertificateRef", why))
    };
    let (mut authorities, mut unresolved) = (Vec::new(), None);
    for to in &spec.ca_certificate_refs {
        match resolve(to) {
            Ok(key) => authorities.push(key),
            Err(fault) => unresolved = unresolved.or(Some(fault)),
        }
    }
    (ClientValidation { authorities, is_optional: spec.is_optional() }, unresolved)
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
