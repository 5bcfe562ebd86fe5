//! Resolves references to Services, Secrets and ConfigMaps, and collects the endpoints and certificates that a table needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::{Cluster, Configuration, checks};
use crate::passwords::{self, Hash};
use crate::table::extension::{self, AUTHORITIES, Upstream};
use crate::table::guard::{Guard, USERS};
use crate::table::{Action, Certificate, Listener, Protocol};

/// What an endpoint takes in a table, between the sizes for IPv4 and IPv6.
const ENDPOINT_BYTES: usize = 32;
const INVALID_USERS_REPORTED_MAX: usize = 4;

/// A port of a Service.
#[derive(Clone, Copy)]
pub(super) enum Port<'a> {
    Number(i64),
    Name(&'a str),
    Udp(i64),
}

/// A port of a Service that exists.
pub(super) struct Target {
    /// The key of its endpoints.
    pub(super) service: String,
    /// By its `appProtocol`.
    pub(super) protocol: Protocol,
    pub(super) port_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Service {
    spec: ServiceSpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ServiceSpec {
    r#type: String,
    ports: Option<Vec<NamedPort>>,
    ip_families: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NamedPort {
    name: Option<String>,
    port: Option<i64>,
    protocol: Option<String>,
    app_protocol: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct EndpointSlice {
    ports: Option<Vec<NamedPort>>,
    endpoints: Option<Vec<Endpoint>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Endpoint {
    addresses: Option<Vec<String>>,
    conditions: Conditions,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

/// Also a ConfigMap.
#[derive(Deserialize)]
struct Secret {
    data: Option<BTreeMap<String, Option<String>>>,
}

impl NamedPort {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    fn protocol(&self) -> &str {
        self.protocol.as_deref().unwrap_or("TCP")
    }
}

pub(super) struct Resolver<'a> {
    pub(super) cluster: &'a dyn Cluster,
    found: Configuration,
    /// By the key of the users, why some are left out.
    left_out: BTreeMap<String, Vec<String>>,
    /// The size of what was found since [`Self::take_bytes`].
    bytes: usize,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(cluster: &'a dyn Cluster) -> Self {
        Self { cluster, found: Configuration::default(), left_out: BTreeMap::new(), bytes: 0 }
    }

    /// How much the endpoints and certificates have grown since the last call.
    pub(super) fn take_bytes(&mut self) -> usize {
        std::mem::take(&mut self.bytes)
    }

    /// The configuration with these listeners, without the certificates and endpoints that they do not use.
    pub(super) fn finish(mut self, listeners: Vec<Listener>) -> Configuration {
        let rules = listeners.iter().flat_map(|listener| &listener.hosts).flat_map(|host| &host.rules);
        let guards: BTreeSet<&String> =
            rules.clone().flat_map(|rule| &rule.allow_sources).filter(|it| Guard::is_one(it)).collect();
        let of_guard = |text: &&String| match serde_json::from_str(text).ok()? {
            Guard::Basic { users, .. } => Some(users),
            Guard::External(external) => Some(external.service),
            Guard::Passthrough | Guard::Stream { .. } | Guard::ClientCertificate => None,
        };
        let mut used: BTreeSet<String> = guards.iter().filter_map(of_guard).collect();
        for listener in &listeners {
            used.extend(listener.certificates.iter().map(|name| name.certificate.clone()));
            let clients = extension::Port::of(listener).ok().and_then(|port| port.clients);
            used.extend(clients.into_iter().flat_map(|clients| clients.authorities));
        }
        let backends = rules.flat_map(|rule| match &rule.action {
            Action::Forward(forward) => forward.backends.as_slice(),
            Action::Redirect(_) | Action::Respond(_) => &[],
        });
        let backends: BTreeSet<&String> = backends.filter_map(|backend| backend.service.as_ref()).collect();
        for Upstream { service, tls, .. } in backends.into_iter().filter_map(|text| Upstream::decode(text).ok()) {
            used.insert(service);
            used.extend(tls.into_iter().flat_map(|tls| tls.authorities.into_iter().chain(tls.identity)));
        }
        self.found.certificates.retain(|name, _| used.contains(name));
        self.found.table.endpoints.retain(|name, _| used.contains(name));
        self.found.table.listeners = listeners;
        self.found
    }

    pub(super) fn service(&mut self, namespace: &str, name: &str, port: Port<'_>) -> Result<Target, String> {
        let json = self.cluster.service(namespace, name);
        let service = json.and_then(|json| serde_json::from_slice::<Service>(&json).ok());
        let spec = service.ok_or_else(|| format!("Service {namespace}/{name} does not exist"))?.spec;
        if spec.r#type == "ExternalName" {
            return Err(format!(
                "Service {namespace}/{name} is of type ExternalName, which is not supported as a backend: \
                 use a Service without a selector, and an EndpointSlice"
            ));
        }
        let (transport, suffix) = if matches!(port, Port::Udp(_)) { ("UDP", "/UDP") } else { ("TCP", "") };
        let found =
            spec.ports.iter().flatten().filter(|known| known.protocol() == transport).find(|known| match port {
                Port::Number(number) | Port::Udp(number) => known.port == Some(number),
                Port::Name(name) => known.name() == name,
            });
        let found = found.ok_or_else(|| match port {
            Port::Number(number) | Port::Udp(number) => {
                format!("Service {namespace}/{name} has no {transport} port {number}")
            }
            Port::Name(port) => format!("Service {namespace}/{name} has no TCP port named {port:?}"),
        })?;
        let key = format!("{namespace}/{name}:{}{suffix}", found.port.unwrap_or_default());
        if !self.found.table.endpoints.contains_key(&key) {
            let ipv6 = spec.ip_families.iter().flatten().next().is_some_and(|family| family == "IPv6");
            let endpoints = self.endpoints(namespace, name, found, ipv6);
            self.bytes += key.len() + endpoints.len() * ENDPOINT_BYTES;
            self.found.table.endpoints.insert(key.clone(), endpoints);
        }
        let protocol = match found.app_protocol.as_deref() {
            Some("kubernetes.io/h2c" | "h2c" | "grpc") => Protocol::Http2,
            Some("kubernetes.io/wss" | "https") => Protocol::Http1Tls,
            _ => Protocol::Http1,
        };
        Ok(Target { service: key, protocol, port_name: found.name().to_owned() })
    }

    pub(super) fn has_port(&self, namespace: &str, service: &str, name: &str) -> bool {
        let service = self.cluster.service(namespace, service).and_then(|json| serde_json::from_slice(&json).ok());
        service.is_some_and(|Service { spec }| spec.ports.iter().flatten().any(|port| port.name() == name))
    }

    /// The ready endpoints or, as with kube-proxy, those that are terminating but still serve if there are none.
    fn endpoints(&self, namespace: &str, service: &str, wanted: &NamedPort, ipv6: bool) -> Vec<SocketAddr> {
        let (mut ready, mut draining) = (BTreeSet::new(), BTreeSet::new());
        for json in self.cluster.endpoint_slices(namespace, service) {
            let slice: EndpointSlice = serde_json::from_slice(&json).unwrap_or_default();
            let is_wanted = |port: &&NamedPort| (port.protocol(), port.name()) == (wanted.protocol(), wanted.name());
            let port = slice.ports.iter().flatten().find(is_wanted);
            let Some(port) = port.and_then(|port| u16::try_from(port.port?).ok()) else { continue };
            for Endpoint { addresses, conditions } in slice.endpoints.into_iter().flatten() {
                let first = addresses.iter().flatten().next();
                let Some(address) = first.and_then(|text| text.parse::<IpAddr>().ok()) else { continue };
                if conditions.ready != Some(false) {
                    ready.insert(SocketAddr::new(address, port));
                } else if conditions.serving == Some(true) && conditions.terminating == Some(true) {
                    draining.insert(SocketAddr::new(address, port));
                }
            }
        }
        let mut chosen = if ready.is_empty() { draining } else { ready };
        // A dual-stack pod is in two slices.
        if chosen.iter().any(|address| address.is_ipv6() == ipv6) {
            chosen.retain(|address| address.is_ipv6() == ipv6);
        }
        chosen.into_iter().collect()
    }

    fn text_files(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, String> {
        let json = self.cluster.secret(namespace, name);
        let secret = json.and_then(|json| serde_json::from_slice::<Secret>(&json).ok());
        let data = secret.ok_or_else(|| format!("Secret {namespace}/{name} does not exist"))?.data.unwrap_or_default();
        let text = |encoded: Option<String>| String::from_utf8(STANDARD.decode(encoded?).ok()?).ok();
        Ok(data.into_iter().filter_map(|(file, encoded)| Some((file, text(encoded)?))).collect())
    }

    /// The key of the users in a Secret, and why some are left out.
    pub(super) fn users(&mut self, namespace: &str, name: &str, is_map: bool) -> Result<(String, Vec<String>), String> {
        let key = format!("{USERS}{namespace}/{name}{}", if is_map { "/map" } else { "" });
        if let Some(left_out) = self.left_out.get(&key) {
            return Ok((key, left_out.clone()));
        }
        let mut files = self.text_files(namespace, name)?;
        let file = if is_map {
            files.iter().flat_map(|(user, hash)| [user.as_str(), ":", hash.trim(), "\n"]).collect()
        } else {
            let missing = || format!("Secret {namespace}/{name} has no htpasswd file in the key \"auth\"");
            files.remove("auth").ok_or_else(missing)?
        };
        let (mut usable, mut left_out) = (String::new(), Vec::new());
        for (user, hash) in passwords::users(&file) {
            match Hash::parse(hash) {
                Ok(_) => usable.extend([user, ":", hash, "\n"]),
                Err(why) if left_out.len() < INVALID_USERS_REPORTED_MAX => left_out.push(format!(
                    "User {} of Secret {namespace}/{name} cannot sign in, since {why}: use htpasswd -B",
                    checks::quoted(user)
                )),
                Err(_) => {}
            }
        }
        if usable.is_empty() {
            return Err(left_out.pop().unwrap_or_else(|| format!("Secret {namespace}/{name} has no line USER:HASH")));
        }
        self.bytes += key.len() + usable.len();
        self.found.certificates.insert(key.clone(), Certificate { chain: String::new(), key: usable });
        self.left_out.insert(key.clone(), left_out.clone());
        Ok((key, left_out))
    }

    /// The key of the CA certificates in a ConfigMap.
    pub(super) fn authorities(&mut self, namespace: &str, name: &str) -> Result<String, String> {
        let key = format!("{AUTHORITIES}{namespace}/{name}");
        if self.found.certificates.contains_key(&key) {
            return Ok(key);
        }
        let map =
            self.cluster.config_map(namespace, name).and_then(|json| serde_json::from_slice::<Secret>(&json).ok());
        let map = map.ok_or_else(|| format!("ConfigMap {namespace}/{name} does not exist"))?;
        let chain = map.data.and_then(|mut data| data.remove("ca.crt")).flatten().unwrap_or_default();
        checks::authorities(&chain).map_err(|why| format!("ConfigMap {namespace}/{name} {why}"))?;
        self.bytes += key.len() + chain.len();
        self.found.certificates.insert(key.clone(), Certificate { chain, key: String::new() });
        Ok(key)
    }

    /// The key of the certificate in a Secret.
    pub(super) fn certificate(&mut self, namespace: &str, name: &str) -> Result<String, String> {
        let key = format!("{namespace}/{name}");
        if self.found.certificates.contains_key(&key) {
            return Ok(key);
        }
        let files = self.text_files(namespace, name)?;
        let file = |file: &str| {
            let text = files.get(file).filter(|text| !text.is_empty()).cloned();
            text.ok_or_else(|| format!("Secret {key} has no PEM text in {file}"))
        };
        let certificate = Certificate { chain: file("tls.crt")?, key: file("tls.key")? };
        checks::certificate(&certificate).map_err(|why| format!("Secret {key}: {why}"))?;
        self.bytes += key.len() + certificate.chain.len() + certificate.key.len();
        self.found.certificates.insert(key.clone(), certificate);
        Ok(key)
    }
}
