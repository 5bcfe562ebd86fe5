//! API server metrics, with Kubernetes' names and labels.

use std::time::Duration;

use api::kind::KINDS;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::Registry,
};

use self::series::Series;
use crate::{
    discovery::version,
    registry::{resource::Resources, storage::Storage},
    request::info::RequestInfo,
};

mod external;
mod series;
mod text;

pub(crate) use external::ExternalCounter;
pub(crate) use text::answer;

const COMPONENT: &str = "apiserver";
/// Upper ends of the classes of time, in seconds.
const SECONDS: [f64; 23] = [
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0,
    45.0, 60.0,
];

/// Kubernetes' classes of a client certificate's remaining lifetime, in seconds: from half an hour to a year.
const LIFETIMES: [f64; 14] = [
    0.0,
    1800.0,
    3600.0,
    7200.0,
    21600.0,
    43200.0,
    86400.0,
    172_800.0,
    345_600.0,
    604_800.0,
    2_592_000.0,
    7_776_000.0,
    15_552_000.0,
    31_104_000.0,
];

/// What every count of requests is told apart by.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Target {
    component: &'static str,
    verb: &'static str,
    group: String,
    version: String,
    resource: String,
    subresource: String,
    scope: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Timed {
    #[prometheus(flatten)]
    target: Target,
    dry_run: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Finished {
    #[prometheus(flatten)]
    timed: Timed,
    code: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Stored {
    resource: String,
}

/// Gauges that are set in one place, which names their `N` labels.
type Gauges<const N: usize> = Family<[(&'static str, String); N], Gauge>;

/// The server's counters.
#[derive(Clone)]
pub(crate) struct Metrics {
    requests: Series<Finished, Counter>,
    durations: Series<Timed, Histogram>,
    terminations: Series<Finished, Counter>,
    long_running: Series<Target, Gauge>,
    in_flight: Gauges<1>,
    objects: Series<Stored, Gauge>,
    healthy: Gauges<2>,
    unavailable: Gauges<1>,
    /// It only grows. As a counter, its name in OpenMetrics would be that of `unavailable`.
    outages: Gauges<2>,
    lifetimes: Histogram,
}

/// One request that stays open, counted until dropped.
pub(crate) struct Open(Gauge);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Metrics {
    /// Makes the counters known: all but those of health to `registry`, those to `indicators`.
    pub(crate) fn register(registry: &mut Registry, indicators: &mut Registry) -> Self {
        let metrics = Self {
            requests: Series::new(Counter::default),
            durations: Series::new(|| Histogram::new(SECONDS)),
            terminations: Series::new(Counter::default),
            long_running: Series::new(Gauge::default),
            in_flight: Family::default(),
            objects: Series::new(Gauge::default),
            healthy: Family::default(),
            unavailable: Family::default(),
            outages: Family::default(),
            lifetimes: Histogram::new(LIFETIMES),
        };
        registry.register("apiserver_request", "Completed requests", metrics.requests.family());
        let help = "Request latency in seconds, excluding long-running requests";
        registry.register("apiserver_request_duration_seconds", help, metrics.durations.family());
        // Kubernetes leaves the time in webhooks and queues out of this one. Alerts on the API's error budget read it.
        registry.register("apiserver_request_sli_duration_seconds", help, metrics.durations.family());
        let help = "The remaining lifetime of the client certificates of requests, in seconds";
        registry.register("apiserver_client_certificate_expiration_seconds", help, metrics.lifetimes.clone());
        let help = "Requests that the server terminated to protect itself";
        registry.register("apiserver_request_terminations", help, metrics.terminations.family());
        let help = "Long-running requests, such as watches";
        registry.register("apiserver_longrunning_requests", help, metrics.long_running.family());
        let help = "Requests in flight, excluding long-running requests";
        registry.register("apiserver_current_inflight_requests", help, metrics.in_flight.clone());
        registry.register("apiserver_storage_objects", "Objects in the store", metrics.objects.family());
        let build = Gauges::<1>::default();
        build.get_or_create(&[("git_version", version::git_version())]).set(1);
        registry.register("kubernetes_build_info", "Always 1; the version is in the labels", build);
        let help = "1 if this master's last check of an aggregated API server failed";
        registry.register("aggregator_unavailable_apiservice", help, metrics.unavailable.clone());
        let help = "How often an aggregated API server has become unavailable";
        registry.register("aggregator_unavailable_apiservice_total", help, metrics.outages.clone());
        let help = "Whether a health check passes";
        indicators.register("kubernetes_healthcheck", help, metrics.healthy.clone());
        metrics
    }

    /// Counts a finished request. Only what exists is counted by name, so that nobody can make up labels.
    pub(crate) fn finished(&self, info: &RequestInfo, known: bool, code: u16, took: Duration) {
        let timed = Timed { target: target(info, known), dry_run: if info.query().is_dry_run() { "All" } else { "" } };
        if !info.is_long_running() {
            self.durations.with(&timed, |histogram| histogram.observe(took.as_secs_f64()));
        }
        let finished = Finished { timed, code };
        self.requests.with(&finished, Counter::inc);
        if matches!(code, 429 | 504) {
            self.terminations.with(&finished, Counter::inc);
        }
    }

    /// Counts a request as long as it stays open.
    pub(crate) fn open(&self, info: &RequestInfo) -> Open {
        let gauge = self.long_running.with(&target(info, true), Gauge::clone);
        gauge.inc();
        Open(gauge)
    }

    /// Drops the series of custom resources that are no longer served. One that a late request brings back goes the next time.
    pub(crate) fn forget_deleted(&self, resources: &Resources) {
        let exists =
            |of: &Target| of.resource.is_empty() || resources.known(&of.group, &of.version, &of.resource).is_some();
        self.requests.retain(|labels| exists(&labels.timed.target));
        self.terminations.retain(|labels| exists(&labels.timed.target));
        self.durations.retain(|labels| exists(&labels.target));
        self.long_running.retain(exists);
        self.objects.retain(|Stored { resource }| {
            let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
            resources.get(group, plural).is_some()
        });
    }

    /// Takes down what is counted by looking.
    pub(crate) fn look(&self, [reads, writes]: [usize; 2], storage: &Storage) {
        for (request_kind, taken) in [("readOnly", reads), ("mutating", writes)] {
            self.in_flight
                .get_or_create(&[("request_kind", request_kind.to_owned())])
                .set(i64::try_from(taken).unwrap_or(i64::MAX));
        }
        let view = storage.view();
        for resource in storage.resources().iter().filter(|resource| resource.kind.stored) {
            if resource.kind.stored_as.is_some() {
                continue;
            }
            let name = api::status::Grouped::new(resource.kind.group, resource.kind.plural).to_string();
            let count = i64::try_from(view.count(resource.root.as_bytes())).unwrap_or(i64::MAX);
            self.objects.with(&Stored { resource: name }, |gauge| gauge.set(count));
        }
    }

    /// Records which aggregated API servers there are, and whether each is available.
    pub(crate) fn set_api_services(&self, services: impl Iterator<Item = (String, bool)>) {
        self.unavailable.clear();
        for (name, available) in services {
            self.unavailable.get_or_create(&[("name", name)]).set(i64::from(!available));
        }
    }

    /// Records that an aggregated API server has become unavailable.
    pub(crate) fn api_service_failed(&self, name: String, reason: &'static str) {
        self.outages.get_or_create(&[("name", name), ("reason", reason.to_owned())]).inc();
    }

    /// Records a request whose client certificate expires in so many seconds.
    pub(crate) fn certificate_used(&self, seconds_left: i64) {
        self.lifetimes.observe(seconds_left as f64);
    }

    /// Takes down whether the checks of an endpoint pass.
    pub(crate) fn checked(&self, endpoint: &'static str, checks: &[(&'static str, bool)]) {
        for &(name, passed) in checks {
            self.healthy
                .get_or_create(&[("name", name.to_owned()), ("type", endpoint.to_owned())])
                .set(i64::from(passed));
        }
    }
}

fn target(info: &RequestInfo, known: bool) -> Target {
    let exists = known && info.is_resource() && has_subresource(info);
    let own = |text: &str| if exists { text.to_owned() } else { String::new() };
    let scope = match (info.is_resource(), info.name().is_empty(), info.namespace().is_empty()) {
        (false, ..) => "",
        (true, false, _) => "resource",
        (true, true, false) => "namespace",
        (true, true, true) => "cluster",
    };
    Target {
        component: COMPONENT,
        verb: verb(info),
        group: own(info.group()),
        version: own(info.version()),
        resource: own(info.resource()),
        subresource: own(info.subresource()),
        scope,
    }
}

/// Whether the request names no subresource, or one that its resource can have.
fn has_subresource(info: &RequestInfo) -> bool {
    let built_in = KINDS.iter().filter(|kind| kind.plural == info.resource() && kind.group == info.group());
    let names = built_in.flat_map(|kind| kind.subresources).map(|subresource| subresource.name);
    // Custom resources have no others than these.
    ["", "status", "scale"].into_iter().chain(names).any(|name| name == info.subresource())
}

/// Writes are counted under HTTP's names, reads under Kubernetes'.
fn verb(info: &RequestInfo) -> &'static str {
    match info.verb() {
        "list" => "LIST",
        "watch" => "WATCH",
        "get" | "head" => "GET",
        "create" | "post" => "POST",
        "update" | "put" => "PUT",
        "patch" if info.applies() => "APPLY",
        "patch" => "PATCH",
        "delete" => "DELETE",
        "deletecollection" => "DELETECOLLECTION",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::runtime_config::RuntimeConfig;
    use http::Method;

    /// Counts a request for a served resource in every family.
    fn count(metrics: &Metrics, path: &str) {
        let info = RequestInfo::new(&Method::GET, &path.parse().unwrap());
        metrics.finished(&info, true, 429, Duration::ZERO);
        drop(metrics.open(&info));
    }

    fn lines(registry: &Registry, word: &str) -> usize {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, registry).unwrap();
        text.lines().filter(|line| line.contains(word)).count()
    }

    #[test]
    fn a_made_up_subresource_gets_no_series() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry, &mut Registry::default());
        for (name, exists) in [("made-up", false), ("token", false), ("log", true), ("exec", true), ("status", true)] {
            count(&metrics, &format!("/api/v1/namespaces/a/pods/b/{name}"));
            assert_eq!(lines(&registry, &format!("subresource=\"{name}\"")) > 0, exists, "{name}");
        }
    }

    #[test]
    fn the_series_of_a_deleted_resource_go_and_all_others_stay() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry, &mut Registry::default());
        let add = |path, resource: &str| {
            count(&metrics, path);
            metrics.objects.with(&Stored { resource: resource.into() }, |gauge| gauge.set(1));
        };
        add("/version", "pods");
        add("/apis/networking.k8s.io/v1/ingresses", "ingresses.networking.k8s.io");
        let before = lines(&registry, "");
        add("/apis/example.com/v1/things", "things.example.com");
        assert!(lines(&registry, "things") > 0);
        metrics.forget_deleted(&Resources::new(&RuntimeConfig::default()));
        assert_eq!((lines(&registry, "things"), lines(&registry, "")), (0, before));
    }

    #[test]
    fn requests_are_counted_under_the_names_dashboards_ask_for() {
        let path = "/api/v1/namespaces/a/pods";
        for (method, path, expected) in [
            (Method::GET, path.to_owned(), "LIST namespace pods"),
            (Method::GET, "/api/v1/pods".to_owned(), "LIST cluster pods"),
            (Method::GET, format!("{path}?watch=1"), "WATCH namespace pods"),
            (Method::GET, format!("{path}/x"), "GET resource pods"),
            (Method::POST, path.to_owned(), "POST namespace pods"),
            (Method::PUT, format!("{path}/x"), "PUT resource pods"),
            (Method::DELETE, path.to_owned(), "DELETECOLLECTION namespace pods"),
            (Method::GET, "/version".to_owned(), "GET  "),
        ] {
            let target = target(&RequestInfo::new(&method, &path.parse().unwrap()), true);
            assert_eq!(format!("{} {} {}", target.verb, target.scope, target.resource), expected, "{path}");
        }
    }
}
