//! An audit event (`audit.k8s.io/v1`), with kube-apiserver's fields in its order, except that the two bodies come last.

use std::{collections::BTreeMap, net::IpAddr};

use api::status::Status;
use apimachinery::collect::CollectMap as _;
use http::{HeaderMap, header, request::Parts};
use serde::Serialize;
use serde_json::{Value, json};

use super::policy::{Level, Stage};
use crate::{
    access::fields::user_info,
    request::{info::RequestInfo, user::UserInfo},
};

const MAX_USER_AGENT: usize = 1024;
const MAX_FORWARDED: usize = 32;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event {
    kind: &'static str,
    api_version: &'static str,
    pub(super) level: Level,
    #[serde(rename = "auditID")]
    audit_id: String,
    pub(super) stage: Stage,
    #[serde(rename = "requestURI")]
    request_uri: String,
    pub(super) verb: &'static str,
    user: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) impersonated_user: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) authentication_metadata: Option<AuthenticationMetadata>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "Vec::is_empty")]
    source_ips: Vec<IpAddr>,
    #[serde(skip_serializing_if = "String::is_empty")]
    user_agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) object_ref: Option<BTreeMap<&'static str, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) response_status: Option<Value>,
    /// The bodies are well-formed JSON on one line, which [`Self::line`] appends.
    #[serde(skip)]
    pub(super) request_object: Option<String>,
    #[serde(skip)]
    pub(super) response_object: Option<String>,
    pub(super) request_received_timestamp: String,
    pub(super) stage_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AuthenticationMetadata {
    pub(super) impersonation_constraint: String,
}

impl Event {
    /// Without its times.
    pub(super) fn new(
        level: Level,
        caller: &UserInfo,
        info: &RequestInfo,
        parts: &Parts,
        peer: Option<IpAddr>,
    ) -> Self {
        let text = |name: &str| parts.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let mut user_agent = text(header::USER_AGENT.as_str()).unwrap_or_default().into_owned();
        if user_agent.len() > MAX_USER_AGENT {
            user_agent.truncate(user_agent.floor_char_boundary(MAX_USER_AGENT));
            user_agent.push_str("...TRUNCATED");
        }
        Self {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level,
            audit_id: text(super::ID_HEADER).unwrap_or_default().into_owned(),
            stage: Stage::RequestReceived,
            request_uri: parts.uri.path_and_query().map_or_default(ToString::to_string),
            verb: info.verb(),
            user: user_info(caller),
            impersonated_user: None,
            authentication_metadata: None,
            source_ips: source_ips(&parts.headers, peer),
            user_agent,
            object_ref: info.is_resource().then(|| object_ref(info)),
            response_status: None,
            request_object: None,
            response_object: None,
            request_received_timestamp: String::new(),
            stage_timestamp: String::new(),
            annotations: BTreeMap::new(),
        }
    }

    pub(super) fn line(&self) -> Vec<u8> {
        let mut line = serde_json::to_string(self).expect("the keys of an event's maps are strings");
        for (name, body) in [("requestObject", &self.request_object), ("responseObject", &self.response_object)] {
            if let Some(body) = body {
                apimachinery::codec::json::append_member(&mut line, name, body);
            }
        }

        line.push('\n');
        line.into_bytes()
    }
}

pub(super) fn status(code: u16, status: Option<&Status>) -> Value {
    let mut value = status.and_then(|status| serde_json::to_value(status).ok()).unwrap_or_else(|| json!({}));
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|name, _| name != "kind" && name != "apiVersion");
        fields.extend([("metadata".to_owned(), json!({})), ("code".to_owned(), code.into())]);
    }
    value
}

fn object_ref(info: &RequestInfo) -> BTreeMap<&'static str, String> {
    let fields = [
        ("resource", info.resource()),
        ("namespace", info.scope()),
        ("name", info.name()),
        ("apiGroup", info.group()),
        ("apiVersion", info.version()),
        ("subresource", info.subresource()),
    ];
    fields
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name, value.to_owned()))
        .collect_map()
}

/// The connection's address is last: the client may have made up the others.
fn source_ips(headers: &HeaderMap, peer: Option<IpAddr>) -> Vec<IpAddr> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let forwarded = text("x-forwarded-for").split(',').map_while(|address| address.trim().parse().ok());
    let mut addresses: Vec<IpAddr> = forwarded.take(MAX_FORWARDED).collect();
    let real = text("x-real-ip").parse::<IpAddr>().ok().filter(|address| !addresses.contains(address));
    addresses.extend(real);
    let peer = peer.map(|address| address.to_canonical()).filter(|address| addresses.last() != Some(address));
    addresses.extend(peer);
    addresses
}
