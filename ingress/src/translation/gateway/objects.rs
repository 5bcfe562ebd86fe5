//! The fields of Gateway API's kinds that translation reads.
//!
//! The CRDs come from the user, so nothing here relies on their defaults or their validation.

use std::collections::BTreeMap;

use apimachinery::selector::{LabelSelector, Operator, Requirement};
use apimachinery::view::View as _;
use serde::Deserialize;
use serde_json::Value;

use super::views::{ParentStatus, RouteStatus};
use super::{CONTROLLER_NAME, GROUP};
use crate::translation::{Cluster, Metadata, Reference};

api_structs! {
    /// A GatewayClass.
    pub struct GatewayClass {
        /// Its metadata.
        pub metadata: Metadata,
        pub(super) spec: ClassSpec,
        /// Its status.
        pub status: Value,
    }

    pub(super) struct ClassSpec {
        controller_name: String,
        pub(super) parameters_ref: Value,
    }

    /// A Gateway.
    pub struct Gateway {
        /// Its metadata.
        pub metadata: Metadata,
        pub(super) spec: GatewaySpec,
        /// Its status.
        pub status: Value,
    }

    pub(super) struct GatewaySpec {
        gateway_class_name: String,
        pub(super) listeners: Vec<Listener>,
        pub(super) addresses: Vec<Address>,
        pub(super) infrastructure: Infrastructure,
        pub(super) tls: GatewayTls,
        pub(super) allowed_listeners: AllowedListeners,
        pub(super) default_scope: Option<String>,
        /// Where experimental releases had `tls.backend`.
        #[serde(rename = "backendTLS")]
        pub(super) backend_tls: Value,
    }

    pub(super) struct AllowedListeners {
        pub(super) namespaces: Namespaces,
    }

    pub(super) struct GatewayTls {
        pub(super) frontend: FrontendTls,
        pub(super) backend: BackendIdentity,
    }

    pub(super) struct BackendIdentity {
        pub(super) client_certificate_ref: Option<ObjectRef>,
    }

    pub(super) struct FrontendTls {
        default: ClientTls,
        per_port: Vec<PortTls>,
    }

    struct PortTls {
        port: i64,
        tls: ClientTls,
    }

    struct ClientTls {
        validation: Option<ClientValidation>,
    }

    pub(super) struct ClientValidation {
        pub(super) ca_certificate_refs: Vec<ObjectRef>,
        mode: Option<String>,
    }

    /// A ListenerSet.
    pub struct ListenerSet {
        /// Its metadata.
        pub metadata: Metadata,
        pub(super) spec: ListenerSetSpec,
        pub(super) status: Value,
    }

    pub(super) struct ListenerSetSpec {
        parent_ref: ObjectRef,
        pub(super) listeners: Vec<Listener>,
    }

    pub(super) struct Address {
        pub(super) r#type: Option<String>,
        pub(super) value: String,
    }

    /// What a Gateway asks of the objects that are created for it.
    pub struct Infrastructure {
        /// Their labels.
        pub labels: BTreeMap<String, String>,
        /// Their annotations.
        pub annotations: BTreeMap<String, String>,
        pub(super) parameters_ref: Value,
    }

    pub(super) struct Listener {
        pub(super) name: String,
        pub(super) hostname: Option<String>,
        pub(super) port: i64,
        pub(super) protocol: String,
        pub(super) tls: Option<ListenerTls>,
        pub(super) allowed_routes: AllowedRoutes,
    }

    pub(super) struct ListenerTls {
        pub(super) mode: Option<String>,
        pub(super) certificate_refs: Vec<ObjectRef>,
        pub(super) options: BTreeMap<String, Value>,
        /// Where experimental releases had the Gateway's `tls.frontend`.
        pub(super) frontend_validation: Value,
    }

    pub(super) struct AllowedRoutes {
        pub(super) namespaces: Namespaces,
        pub(super) kinds: Vec<ObjectRef>,
    }

    pub(super) struct Namespaces {
        pub(super) from: Option<String>,
        pub(super) selector: Option<Selector>,
    }

    struct WrittenSelector {
        match_labels: BTreeMap<String, String>,
        match_expressions: Vec<Expression>,
    }

    struct Expression {
        key: String,
        operator: String,
        values: Vec<String>,
    }

    /// Any of the API's references; each kind of reference has some of these fields.
    pub(super) struct ObjectRef {
        pub(super) group: Option<String>,
        pub(super) kind: Option<String>,
        pub(super) namespace: Option<String>,
        pub(super) name: String,
        pub(super) section_name: Option<String>,
        pub(super) port: Option<i64>,
        pub(super) weight: Option<i64>,
        pub(super) filters: Vec<Filter>,
    }

    /// A route of any kind.
    pub struct Route {
        /// `HTTPRoute`, `GRPCRoute`, `TLSRoute`, `TCPRoute` or `UDPRoute`.
        pub kind: String,
        /// Its metadata.
        pub metadata: Metadata,
        pub(super) spec: RouteSpec,
        pub(super) status: Value,
    }

    pub(super) struct RouteSpec {
        /// As written, since a status repeats them.
        pub(super) parent_refs: Vec<Value>,
        pub(super) hostnames: Vec<String>,
        pub(super) rules: Vec<RouteRule>,
    }

    pub(super) struct RouteRule {
        pub(super) matches: Vec<RouteMatch>,
        pub(super) filters: Vec<Filter>,
        pub(super) backend_refs: Vec<ObjectRef>,
        pub(super) timeouts: RuleTimeouts,
        pub(super) retry: Value,
        pub(super) session_persistence: Value,
    }

    pub(super) struct RuleTimeouts {
        pub(super) request: Option<String>,
        pub(super) backend_request: Option<String>,
    }

    pub(super) struct RouteMatch {
        pub(super) path: Option<Pair>,
        /// A string in an HTTPRoute, an object in a GRPCRoute.
        pub(super) method: Value,
        pub(super) headers: Vec<Pair>,
        pub(super) query_params: Vec<Pair>,
    }

    /// A match or a header.
    pub(super) struct Pair {
        pub(super) r#type: Option<String>,
        pub(super) name: String,
        pub(super) value: Option<String>,
    }

    pub(super) struct Filter {
        pub(super) r#type: String,
        pub(super) request_header_modifier: Option<HeaderFilter>,
        pub(super) response_header_modifier: Option<HeaderFilter>,
        pub(super) request_redirect: Option<UrlFilter>,
        pub(super) url_rewrite: Option<UrlFilter>,
        pub(super) cors: Option<CorsFilter>,
        pub(super) request_mirror: Option<MirrorFilter>,
    }

    pub(super) struct MirrorFilter {
        pub(super) backend_ref: ObjectRef,
        pub(super) percent: Option<i64>,
        pub(super) fraction: Option<Fraction>,
    }

    pub(super) struct Fraction {
        pub(super) numerator: i64,
        pub(super) denominator: Option<i64>,
    }

    pub(super) struct HeaderFilter {
        pub(super) set: Vec<Pair>,
        pub(super) add: Vec<Pair>,
        pub(super) remove: Vec<String>,
    }

    /// A redirect or a rewrite.
    pub(super) struct UrlFilter {
        pub(super) scheme: Option<String>,
        pub(super) hostname: Option<String>,
        pub(super) port: Option<i64>,
        pub(super) path: Option<PathModifier>,
        pub(super) status_code: Option<i64>,
    }

    pub(super) struct PathModifier {
        pub(super) r#type: String,
        pub(super) replace_full_path: Option<String>,
        pub(super) replace_prefix_match: Option<String>,
    }

    pub(super) struct CorsFilter {
        pub(super) allow_origins: Vec<String>,
        pub(super) allow_methods: Vec<String>,
        pub(super) allow_headers: Vec<String>,
        pub(super) expose_headers: Vec<String>,
        pub(super) allow_credentials: bool,
        pub(super) max_age: Option<i64>,
    }

    /// A ReferenceGrant.
    pub struct ReferenceGrant {
        metadata: Metadata,
        spec: GrantSpec,
    }

    struct GrantSpec {
        from: Vec<ObjectRef>,
        to: Vec<ObjectRef>,
    }
}

/// A label selector. One with an unknown operator selects nothing.
#[derive(Debug, Deserialize)]
#[serde(from = "WrittenSelector")]
pub(super) struct Selector(LabelSelector);

impl GatewayClass {
    /// Whether it names the built-in controller.
    pub fn is_built_in(&self) -> bool {
        self.spec.controller_name == CONTROLLER_NAME
    }
}

impl Gateway {
    /// The name of its class.
    pub fn class(&self) -> &str {
        &self.spec.gateway_class_name
    }

    /// `spec.infrastructure`.
    pub fn infrastructure(&self) -> &Infrastructure {
        &self.spec.infrastructure
    }

    /// The Secrets and ConfigMaps that it names.
    pub fn references(&self) -> Vec<Reference> {
        let GatewayTls { frontend, backend } = &self.spec.tls;
        let secrets = certificates(&self.spec.listeners).chain(&backend.client_certificate_ref);
        let maps = frontend.all().flat_map(|validation| &validation.ca_certificate_refs);
        let secrets = secrets.map(|secret| secret.to("Secret", &self.metadata));
        secrets.chain(maps.map(|map| map.to("ConfigMap", &self.metadata))).collect()
    }
}

fn certificates(listeners: &[Listener]) -> impl Iterator<Item = &ObjectRef> {
    listeners.iter().flat_map(|listener| &listener.tls).flat_map(|tls| &tls.certificate_refs)
}

impl FrontendTls {
    /// A port's own entry counts even if it asks for nothing.
    pub(super) fn of_port(&self, port: i64) -> Option<&ClientValidation> {
        self.per_port.iter().find(|own| own.port == port).map_or(&self.default, |own| &own.tls).validation.as_ref()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &ClientValidation> {
        self.per_port.iter().map(|own| &own.tls).chain([&self.default]).flat_map(|tls| &tls.validation)
    }
}

impl ClientValidation {
    /// Any other mode is the strict one.
    pub(super) fn is_optional(&self) -> bool {
        self.mode.as_deref() == Some("AllowInsecureFallback")
    }
}

impl ListenerSet {
    /// The Gateway that it asks to be attached to.
    pub fn parent(&self) -> Option<Reference> {
        let parent = &self.spec.parent_ref;
        parent.is(GROUP, "Gateway").then(|| parent.to("Gateway", &self.metadata))
    }

    /// Its Gateway, and the Secrets that it names.
    pub fn references(&self) -> Vec<Reference> {
        let secrets = certificates(&self.spec.listeners).map(|secret| secret.to("Secret", &self.metadata));
        secrets.chain(self.parent()).collect()
    }
}

impl Route {
    /// The Services, Gateways and ListenerSets that it names, and the parents that its status still names.
    pub fn references(&self) -> Vec<Reference> {
        let backends = self.spec.rules.iter().flat_map(|rule| {
            let mirrors = rule.filters.iter().flat_map(|filter| &filter.request_mirror);
            rule.backend_refs.iter().chain(mirrors.map(|mirror| &mirror.backend_ref))
        });
        let services = backends.map(|backend| backend.to("Service", &self.metadata));
        let statuses = self.parent_statuses().iter().map(ParentStatus::of);
        let reported = statuses.filter(|entry| entry.controller_name() == CONTROLLER_NAME);
        let parents = self.spec.parent_refs.iter().chain(reported.filter_map(|entry| entry.parent_ref().as_json()));
        services.chain(parents.filter_map(|written| Some(self.parent(written)?.0))).collect()
    }

    /// Whether it takes whole connections or UDP sessions.
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.kind.as_str(), "TLSRoute" | "TCPRoute" | "UDPRoute")
    }

    pub(super) fn is_grpc(&self) -> bool {
        self.kind == "GRPCRoute"
    }

    pub(super) fn parent_statuses(&self) -> &[Value] {
        let parents = RouteStatus::of(&self.status).parents();
        parents.as_json().and_then(Value::as_array).map_or_default(Vec::as_slice)
    }

    /// The Gateway or ListenerSet that a parent reference names.
    pub(super) fn parent(&self, written: &Value) -> Option<(Reference, ObjectRef)> {
        let parent = ObjectRef::deserialize(written).ok()?;
        let kind = ["Gateway", "ListenerSet"].into_iter().find(|kind| parent.is(GROUP, kind))?;
        Some((parent.to(kind, &self.metadata), parent))
    }
}

impl ObjectRef {
    /// Whether it refers to this kind, which is also its default.
    pub(super) fn is(&self, group: &str, kind: &str) -> bool {
        self.group.as_deref().is_none_or(|own| own == group) && self.kind.as_deref().is_none_or(|own| own == kind)
    }

    /// The object that it names in a field of `owner`.
    pub(super) fn to(&self, kind: &'static str, owner: &Metadata) -> Reference {
        Reference::new(kind, self.namespace.as_deref().unwrap_or(&owner.namespace), &self.name)
    }
}

impl Namespaces {
    /// Whether an object in the namespace `own` admits one in `other`. `default` stands for a missing `from`.
    pub(super) fn admit(&self, default: &str, own: &str, other: &str, cluster: &dyn Cluster) -> bool {
        match self.from.as_deref().unwrap_or(default) {
            "All" => true,
            "Same" => own == other,
            "Selector" => self.selector.as_ref().is_some_and(|it| it.selects(&cluster.namespace_labels(other))),
            _ => false,
        }
    }
}

impl From<WrittenSelector> for Selector {
    fn from(written: WrittenSelector) -> Self {
        let labels = written.match_labels.into_iter();
        let labels = labels.map(|(key, value)| Some(Requirement { key, operator: Operator::In(vec![value]) }));
        let expressions = written.match_expressions.into_iter().map(|Expression { key, operator, values }| {
            Some(Requirement { key, operator: Operator::named(&operator, values)? })
        });
        Self(labels.chain(expressions).collect::<Option<_>>().unwrap_or_else(LabelSelector::nothing))
    }
}

impl Selector {
    pub(super) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.matches(|key| labels.get(key).map(String::as_str))
    }
}

impl ReferenceGrant {
    pub(super) fn namespace(&self) -> &str {
        &self.metadata.namespace
    }

    /// Whether it lets objects of a kind in a namespace refer to `to`, which is in the core group.
    pub(super) fn permits(&self, from_kind: &str, from_namespace: &str, to: &Reference) -> bool {
        let is_source = |from: &ObjectRef| {
            from.group.as_deref() == Some(GROUP)
                && from.kind.as_deref() == Some(from_kind)
                && from.namespace.as_deref() == Some(from_namespace)
        };
        let is_target = |target: &ObjectRef| {
            target.kind.is_some() && target.is("", to.kind) && (target.name.is_empty() || target.name == to.name)
        };
        self.metadata.namespace == to.namespace
            && self.spec.from.iter().any(is_source)
            && self.spec.to.iter().any(is_target)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_selector_has_the_operators_of_label_selectors_only() {
        let labels = BTreeMap::from([("tier".to_owned(), "2".to_owned())]);
        let selects = |selector: Value| Selector::deserialize(selector).unwrap().selects(&labels);
        assert!(selects(json!({})) && !selects(json!({"matchLabels": {"tier": "1"}})));
        for (operator, expected) in
            [("In", false), ("NotIn", true), ("Exists", true), ("DoesNotExist", false), ("Gt", false), ("", false)]
        {
            let expression = json!({"key": "tier", "operator": operator, "values": ["1"]});
            assert_eq!(selects(json!({"matchExpressions": [expression]})), expected, "{operator}");
        }
    }
}
