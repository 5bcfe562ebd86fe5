//! Resolves references to Services, Secrets and ConfigMaps, and collects the endpoints and certificates that a table needs.
//!
//! Each object is read once, whether or not it can be used.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;

use apimachinery::collect::CollectMap as _;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

pub(super) use self::services::CONSENT;
use self::services::{NamedPort, Service, Slice};
use super::budget::{BYTE_STEPS, Cost, ITEM_STEPS};
use super::{Cluster, Configuration, checks, does_not_exist};
use crate::passwords::{self, Hash};
use crate::route_table::{Action, Certificate, Guard, Listener, Protocol};

mod services;

/// What an endpoint takes in a table, between the sizes for IPv4 and IPv6.
const ENDPOINT_BYTES: usize = 32;
const INVALID_USERS_REPORTED_MAX: usize = 4;
/// A file with more is no htpasswd file, and is not read to its end.
const INVALID_USERS_MAX: usize = 10_000;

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
    /// For an Ingress: the protocol by Traefik's annotation, and a warning about annotations that have no effect.
    pub(super) scheme: Option<Protocol>,
    pub(super) ignored: Option<String>,
    pub(super) port_name: String,
}

/// Also a ConfigMap.
#[derive(Deserialize)]
struct Secret {
    data: Option<BTreeMap<String, Option<String>>>,
}

pub(super) struct Resolver<'a> {
    cluster: &'a dyn Cluster,
    found: Configuration,
    /// By the sort and the key of credentials: why they cannot be used, or else why some users are left out.
    outcomes: BTreeMap<(&'static str, String), Result<Vec<String>, String>>,
    /// By `NAMESPACE/NAME` of a Service.
    services: BTreeMap<String, Option<Rc<Service>>>,
    slices: BTreeMap<String, Vec<Slice>>,
    cost: Cost,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(cluster: &'a dyn Cluster) -> Self {
        let (found, outcomes, services, slices, cost) = Default::default();
        Self { cluster, found, outcomes, services, slices, cost }
    }

    /// The work since the last call, and how much the endpoints and certificates have grown.
    pub(super) fn take_cost(&mut self) -> Cost {
        std::mem::take(&mut self.cost)
    }

    /// Adds a caller's search through a list to the cost.
    pub(super) fn count_items(&mut self, items: usize) {
        self.cost.steps += items * ITEM_STEPS;
    }

    /// The configuration with these listeners, without the credentials and endpoints that they do not use.
    pub(super) fn finish(mut self, listeners: Vec<Listener>) -> Configuration {
        let [mut services, mut certificates, mut authorities, mut users] = [const { BTreeSet::<&String>::new() }; 4];
        for listener in &listeners {
            certificates.extend(listener.certificates.iter().map(|name| &name.certificate));
            authorities.extend(listener.client_validation.iter().flat_map(|clients| &clients.authorities));
        }
        for rule in listeners.iter().flat_map(|listener| &listener.hosts).flat_map(|host| &host.rules) {
            for guard in &rule.guards {
                match guard {
                    Guard::Basic { users: key, .. } => users.extend([key]),
                    Guard::External(external) => services.extend([&external.service]),
                    Guard::Passthrough | Guard::Stream { .. } | Guard::ClientCertificate | Guard::Unknown => {}
                }
            }
            let Action::Forward(forward) = &rule.action else { continue };
            for backend in forward.backends.iter().chain(forward.mirrors.iter().map(|mirror| &mirror.backend)) {
                services.extend(&backend.service);
                authorities.extend(backend.tls.iter().flat_map(|tls| &tls.authorities));
                certificates.extend(backend.tls.iter().flat_map(|tls| &tls.identity));
            }
        }
        self.found.credentials.certificates.retain(|key, _| certificates.contains(key));
        self.found.credentials.authorities.retain(|key, _| authorities.contains(key));
        self.found.credentials.users.retain(|key, _| users.contains(key));
        self.found.table.endpoints.retain(|key, _| services.contains(key));
        self.found.table.listeners = listeners;
        self.found
    }

    pub(super) fn service(&mut self, namespace: &str, name: &str, port: Port<'_>) -> Result<Target, String> {
        let service = self.parsed(namespace, name).ok_or_else(|| does_not_exist("Service", namespace, name))?;
        if service.is_external_name {
            return Err(format!(
                "Service {namespace}/{name} is of type ExternalName, which is not supported as a backend: \
                 use a Service without a selector, and an EndpointSlice"
            ));
        }
        let (transport, suffix) = if matches!(port, Port::Udp(_)) { ("UDP", "/UDP") } else { ("TCP", "") };
        let found = service.port(port, transport).ok_or_else(|| match port {
            Port::Number(number) | Port::Udp(number) => {
                format!("Service {namespace}/{name} has no {transport} port {number}")
            }
            Port::Name(port) => format!("Service {namespace}/{name} has no TCP port named {port:?}"),
        })?;
        let key = format!("{namespace}/{name}:{}{suffix}", found.port.unwrap_or_default());
        if !self.found.table.endpoints.contains_key(&key) {
            let endpoints = self.endpoints(namespace, name, found, service.is_ipv6);
            self.cost.bytes += key.len() + endpoints.len() * ENDPOINT_BYTES;
            self.found.table.endpoints.insert(key.clone(), endpoints);
        }
        let protocol = match found.app_protocol.as_deref() {
            Some("kubernetes.io/h2c" | "h2c" | "grpc") => Protocol::Http2,
            Some("kubernetes.io/wss" | "https") => Protocol::Http1Tls,
            _ => Protocol::Http1,
        };
        let ignored = (!service.ignored.is_empty())
            .then(|| format!("Service {name} has unsupported annotations or values: {}", service.ignored.join(", ")));
        Ok(Target { service: key, protocol, scheme: service.scheme, ignored, port_name: found.name().to_owned() })
    }

    fn parsed(&mut self, namespace: &str, name: &str) -> Option<Rc<Service>> {
        let read = || {
            let json = self.cluster.service(namespace, name)?;
            self.cost.steps += json.len() * BYTE_STEPS;
            Service::parse(&json).map(Rc::new)
        };
        self.services.entry(format!("{namespace}/{name}")).or_insert_with(read).clone()
    }

    pub(super) fn has_port(&mut self, namespace: &str, service: &str, name: &str) -> bool {
        self.parsed(namespace, service).is_some_and(|service| service.named(name).is_some())
    }

    /// Whether a Service exists, and has not given its [`CONSENT`] to a namespace.
    pub(super) fn refuses(&mut self, namespace: &str, service: &str, asking: &str) -> bool {
        self.parsed(namespace, service).is_some_and(|it| !it.invited.contains("*") && !it.invited.contains(asking))
    }

    fn endpoints(&mut self, namespace: &str, service: &str, wanted: &NamedPort, ipv6: bool) -> Vec<SocketAddr> {
        let slices = self.slices.entry(format!("{namespace}/{service}")).or_insert_with(|| {
            let all = self.cluster.endpoint_slices(namespace, service);
            self.cost.steps += all.iter().map(|json| json.len() * BYTE_STEPS).sum::<usize>();
            all.iter().map(|json| Slice::parse(json)).collect()
        });
        self.cost.steps += slices.iter().map(|slice| slice.items() * ITEM_STEPS).sum::<usize>();
        services::endpoints(slices, wanted, ipv6)
    }

    /// Has `add` add credentials under `key`, unless that was tried before. `add` returns their size and its remarks.
    fn once(
        &mut self,
        sort: &'static str,
        key: &str,
        add: impl FnOnce(&mut Self) -> Result<(usize, Vec<String>), String>,
    ) -> Result<Vec<String>, String> {
        let sought = (sort, key.to_owned());
        if let Some(known) = self.outcomes.get(&sought) {
            return known.clone();
        }
        let outcome = super::contained(|| add(self)).flatten().map(|(bytes, remarks)| {
            self.cost.bytes += key.len() + bytes;
            remarks
        });
        self.outcomes.entry(sought).or_insert(outcome).clone()
    }

    fn data(&mut self, json: Option<bytes::Bytes>) -> Option<Secret> {
        let json = json?;
        self.cost.steps += json.len() * BYTE_STEPS;
        serde_json::from_slice(&json).ok()
    }

    fn text_files(&mut self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, String> {
        let secret = self.data(self.cluster.secret(namespace, name));
        let data = secret.ok_or_else(|| does_not_exist("Secret", namespace, name))?.data.unwrap_or_default();
        let text = |encoded: Option<String>| String::from_utf8(STANDARD.decode(encoded?).ok()?).ok();
        Ok(data.into_iter().filter_map(|(file, encoded)| Some((file, text(encoded)?))).collect_map())
    }

    /// The key of the users in a Secret, and why some are left out.
    pub(super) fn users(&mut self, namespace: &str, name: &str, is_map: bool) -> Result<(String, Vec<String>), String> {
        let key = format!("{namespace}/{name}{}", if is_map { "/map" } else { "" });
        let add = |resolver: &mut Self| {
            let (file, left_out) = resolver.read_users(namespace, name, is_map)?;
            let bytes = file.len();
            resolver.found.credentials.users.insert(key.clone(), file);
            Ok((bytes, left_out))
        };
        self.once("users", &key, add).map(|left_out| (key, left_out))
    }

    fn read_users(&mut self, namespace: &str, name: &str, is_map: bool) -> Result<(String, Vec<String>), String> {
        let mut files = self.text_files(namespace, name)?;
        let file = if is_map {
            files.iter().flat_map(|(user, hash)| [user.as_str(), ":", hash.trim(), "\n"]).collect()
        } else {
            let missing = || format!("Secret {namespace}/{name} has no htpasswd file in the key \"auth\"");
            files.remove("auth").ok_or_else(missing)?
        };
        let (mut usable, mut left_out, mut unreported) = (String::new(), Vec::new(), 0);
        for (user, hash) in passwords::users(&file) {
            self.count_items(1);
            match Hash::parse(hash) {
                Ok(_) => usable.extend([user, ":", hash, "\n"]),
                Err(why) if left_out.len() < INVALID_USERS_REPORTED_MAX => left_out.push(format!(
                    "User {} of Secret {namespace}/{name} cannot sign in, since {why}: use htpasswd -B",
                    checks::quoted(user)
                )),
                Err(_) if left_out.len() + unreported < INVALID_USERS_MAX => unreported += 1,
                Err(_) => return Err(format!("Secret {namespace}/{name} has too many invalid lines: use htpasswd -B")),
            }
        }
        if usable.is_empty() {
            return Err(left_out.pop().unwrap_or_else(|| format!("Secret {namespace}/{name} has no line USER:HASH")));
        }
        Ok((usable, left_out))
    }

    /// The key of the CA certificates in a ConfigMap.
    pub(super) fn authorities(&mut self, namespace: &str, name: &str) -> Result<String, String> {
        let key = format!("{namespace}/{name}");
        let read = |resolver: &mut Self| {
            let map = resolver.data(resolver.cluster.config_map(namespace, name));
            let map = map.ok_or_else(|| does_not_exist("ConfigMap", namespace, name))?;
            let chain = map.data.and_then(|mut data| data.remove("ca.crt")).flatten().unwrap_or_default();
            checks::authorities(&chain).map_err(|why| format!("ConfigMap {namespace}/{name} {why}"))?;
            let bytes = chain.len();
            resolver.found.credentials.authorities.insert(key.clone(), chain);
            Ok((bytes, Vec::new()))
        };
        self.once("authorities", &key, read).map(|_| key)
    }

    /// The key of the certificate in a Secret.
    pub(super) fn certificate(&mut self, namespace: &str, name: &str) -> Result<String, String> {
        let key = format!("{namespace}/{name}");
        let read = |resolver: &mut Self| {
            let files = resolver.text_files(namespace, name)?;
            let file = |file: &str| {
                let text = files.get(file).filter(|text| !text.is_empty()).cloned();
                text.ok_or_else(|| format!("Secret {key} has no PEM text in {file}"))
            };
            let certificate = Certificate { chain: file("tls.crt")?, key: file("tls.key")? };
            checks::certificate(&certificate).map_err(|why| format!("Secret {key}: {why}"))?;
            let bytes = certificate.chain.len() + certificate.key.len();
            resolver.found.credentials.certificates.insert(key.clone(), certificate);
            Ok((bytes, Vec::new()))
        };
        self.once("certificate", &key, read).map(|_| key)
    }
}
