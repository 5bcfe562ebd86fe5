//! Converts the route table to and from the form of 0.2.0, without loss.
//!
//! That form has no fields for what came after 0.1.1. It keeps each such setting where a proxy that does not know it refuses the
//! traffic, and this module does the same with a setting that it does not know:
//!
//! | setting | place | a proxy that does not know it |
//! |---|---|---|
//! | a guard | JSON among the rule's source ranges | finds an invalid range, and responds with 500 |
//! | a listener's transport and client CAs | JSON in a certificate for the name `#port` | refuses the rules, which have guards |
//! | TLS to a backend | JSON in the backend's Service | finds no endpoints, and responds with 503 |
//! | a mirror | the same, in a backend of weight 0 | never chooses it |
//! | users, CAs and ACME challenges | certificates whose keys have a prefix | never uses them |

use serde::{Deserialize, Serialize};

use super::table as old;
use crate::route_table::format::Content;
use crate::route_table::{
    Action, Backend, BackendTls, Certificate, ClientValidation, Credentials, Forward, Guard, Host, Listener, Mirror,
    Rule, ServerName, Table, Transport, VirtualHost,
};

const AUTHORITIES: &str = "ca:";
const USERS: &str = "users:";
pub(super) const CHALLENGES: &str = "acme:";
/// No client can send this server name.
const PORT_SETTINGS: &str = "#port";

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PortSettings {
    transport: Transport,
    detects_misdirection: bool,
    clients: Option<ClientValidation>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Upstream {
    service: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<BackendTls>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror: Option<(u32, u32)>,
}

fn json(settings: &impl Serialize) -> String {
    serde_json::to_string(settings).expect("the settings have no map")
}

fn add_prefix<'a>(prefix: &str, keys: impl IntoIterator<Item = &'a mut String>) {
    keys.into_iter().for_each(|key| key.insert_str(0, prefix));
}

fn strip_prefix<'a>(prefix: &str, keys: impl IntoIterator<Item = &'a mut String>) {
    keys.into_iter().filter(|key| key.starts_with(prefix)).for_each(|key| key.replace_range(..prefix.len(), ""));
}

impl Content for Credentials {
    type Legacy = old::Certificates;

    fn to_legacy(&self) -> old::Certificates {
        let mut all = self.certificates.clone();
        for (name, chain) in &self.authorities {
            all.insert(format!("{AUTHORITIES}{name}"), Certificate { chain: chain.clone(), key: String::new() });
        }
        for (prefix, secrets) in [(USERS, &self.users), (CHALLENGES, &self.challenges)] {
            for (name, key) in secrets {
                all.insert(format!("{prefix}{name}"), Certificate { chain: String::new(), key: key.clone() });
            }
        }
        all
    }

    fn from_legacy(legacy: old::Certificates) -> Self {
        let mut all = Self::default();
        for (name, entry) in legacy {
            if let Some(name) = name.strip_prefix(AUTHORITIES) {
                all.authorities.insert(name.to_owned(), entry.chain);
            } else if let Some(name) = name.strip_prefix(USERS) {
                all.users.insert(name.to_owned(), entry.key);
            } else if let Some(token) = name.strip_prefix(CHALLENGES) {
                all.challenges.insert(token.to_owned(), entry.key);
            } else {
                all.certificates.insert(name, entry);
            }
        }
        all
    }
}

impl Content for Table {
    type Legacy = old::Table;

    fn to_legacy(&self) -> old::Table {
        let Self { listeners, endpoints } = self.clone();
        old::Table { listeners: listeners.into_iter().map(old_listener).collect(), endpoints }
    }

    fn from_legacy(old::Table { listeners, endpoints }: old::Table) -> Self {
        Self { listeners: listeners.into_iter().filter_map(listener).collect(), endpoints }
    }
}

// These take their argument apart without `..`, so that a new field cannot be forgotten.

fn old_listener(listener: Listener) -> old::Listener {
    let Listener { port, transport, tls, mut certificates, client_validation, detects_misdirection, hosts } = listener;
    let mut settings = PortSettings { transport, detects_misdirection, clients: client_validation };
    if settings != PortSettings::default() {
        add_prefix(AUTHORITIES, settings.clients.iter_mut().flat_map(|clients| &mut clients.authorities));
        certificates
            .insert(0, ServerName { host: Host::Exact(PORT_SETTINGS.to_owned()), certificate: json(&settings) });
    }
    let hosts = hosts.into_iter().map(|VirtualHost { host, rules, fall_through }| old::VirtualHost {
        host,
        rules: rules.into_iter().map(old_rule).collect(),
        fall_through,
    });
    old::Listener { port, tls, certificates, hosts: hosts.collect() }
}

fn old_rule(rule: Rule) -> old::Rule {
    let Rule { source, matches, mut allow_sources, deny_sources, guards, cors, response_headers, action } = rule;
    for mut guard in guards {
        if let Guard::Basic { users, .. } = &mut guard {
            add_prefix(USERS, [users]);
        }
        allow_sources.push(json(&guard));
    }
    let action = match action {
        Action::Forward(forward) => old::Action::Forward(Box::new(old_forward(*forward))),
        Action::Redirect(redirect) => old::Action::Redirect(redirect),
        Action::Respond(status) => old::Action::Respond(status),
    };
    old::Rule { source, matches, allow_sources, deny_sources, cors, response_headers, action }
}

fn old_forward(forward: Forward) -> old::Forward {
    let Forward { backends, mirrors, host, path, request_headers, body_bytes_max, timeouts } = forward;
    let mirror = |Mirror { backend, fraction }| old_backend(Backend { weight: 0, ..backend }, Some(fraction));
    let backends = backends.into_iter().map(|backend| old_backend(backend, None));
    let backends = backends.chain(mirrors.into_iter().map(mirror)).collect();
    old::Forward { backends, host, path, request_headers, body_bytes_max, timeouts }
}

fn old_backend(backend: Backend, mirror: Option<(u32, u32)>) -> old::Backend {
    let Backend { weight, service, protocol, mut tls, request_headers, response_headers } = backend;
    add_prefix(AUTHORITIES, tls.iter_mut().flat_map(|tls| &mut tls.authorities));
    let is_plain = tls.is_none() && mirror.is_none();
    let service = service.map(|service| if is_plain { service } else { json(&Upstream { service, tls, mirror }) });
    old::Backend { weight, service, protocol, request_headers, response_headers }
}

/// A port whose settings are unknown stays closed.
fn listener(old::Listener { port, tls, mut certificates, hosts }: old::Listener) -> Option<Listener> {
    let mut settings = PortSettings::default();
    if certificates.first().is_some_and(|first| matches!(&first.host, Host::Exact(name) if name == PORT_SETTINGS)) {
        let warn = |error| tracing::warn!(port, %error, "a port's settings are unknown");
        settings = serde_json::from_str(&certificates.remove(0).certificate).map_err(warn).ok()?;
    }
    let PortSettings { transport, detects_misdirection, clients: mut client_validation } = settings;
    strip_prefix(AUTHORITIES, client_validation.iter_mut().flat_map(|clients| &mut clients.authorities));
    let hosts = hosts.into_iter().map(|old::VirtualHost { host, rules, fall_through }| VirtualHost {
        host,
        rules: rules.into_iter().map(rule).collect(),
        fall_through,
    });
    Some(Listener {
        port,
        transport,
        tls,
        certificates,
        client_validation,
        detects_misdirection,
        hosts: hosts.collect(),
    })
}

fn rule(rule: old::Rule) -> Rule {
    let old::Rule { source, matches, mut allow_sources, deny_sources, cors, response_headers, action } = rule;
    let guards = allow_sources.extract_if(.., |entry| entry.starts_with(['{', '"']));
    let mut guards: Vec<Guard> = guards.map(|json| serde_json::from_str(&json).unwrap_or(Guard::Unknown)).collect();
    for guard in &mut guards {
        if let Guard::Basic { users, .. } = guard {
            strip_prefix(USERS, [users]);
        }
    }
    let action = match action {
        old::Action::Forward(old) => forward(*old).map(|forward| Action::Forward(Box::new(forward))),
        old::Action::Redirect(redirect) => Some(Action::Redirect(redirect)),
        old::Action::Respond(status) => Some(Action::Respond(status)),
    };
    guards.extend(action.is_none().then_some(Guard::Unknown));
    let action = action.unwrap_or_default();
    Rule { source, matches, allow_sources, deny_sources, guards, cors, response_headers, action }
}

/// `None` if the settings of a backend are unknown.
fn forward(forward: old::Forward) -> Option<Forward> {
    let old::Forward { backends: all, host, path, request_headers, body_bytes_max, timeouts } = forward;
    let (mut backends, mut mirrors) = (Vec::new(), Vec::new());
    for old::Backend { weight, service, protocol, request_headers, response_headers } in all {
        let (service, mut tls, mirror) = match service {
            Some(json) if json.starts_with('{') => {
                let Upstream { service, tls, mirror } = serde_json::from_str(&json).ok()?;
                (Some(service), tls, mirror)
            }
            plain => (plain, None, None),
        };
        strip_prefix(AUTHORITIES, tls.iter_mut().flat_map(|tls| &mut tls.authorities));
        let backend = Backend { weight, service, protocol, tls, request_headers, response_headers };
        match mirror {
            Some(fraction) => mirrors.push(Mirror { backend, fraction }),
            None => backends.push(backend),
        }
    }
    Some(Forward { backends, mirrors, host, path, request_headers, body_bytes_max, timeouts })
}
