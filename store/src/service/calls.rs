//! gRPC metrics and `grpc-timeout` deadlines for the client port.
//!
//! The counters are the process's, as in every program that Prometheus looks at: so a call takes no lock and looks up no label,
//! and costs one addition as it begins and two as it ends.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::BodyExt as _;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _, NoLabelSet},
    metrics::{MetricType, counter::ConstCounter},
};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status, body::Body};

use self::methods::METHODS;
use crate::env::Answer;

mod methods;

/// Upper ends of the classes of time, in seconds.
const SECONDS: [f64; 12] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, f64::INFINITY];
/// As Go writes them, in the order of their numbers.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
const UNARY: &str = "unary";

/// What is known of the calls of one method.
struct Method {
    path: &'static str,
    kind: &'static str,
    started: AtomicU64,
    micros: AtomicU64,
    /// Those that have ended, by how long they took.
    handled: [AtomicU64; SECONDS.len()],
    /// Those among them that failed, by their code.
    failed: [AtomicU64; CODES.len()],
}

impl Method {
    const fn new(path: &'static str, kind: &'static str) -> Self {
        Self {
            path,
            kind,
            started: AtomicU64::new(0),
            micros: AtomicU64::new(0),
            handled: [const { AtomicU64::new(0) }; SECONDS.len()],
            failed: [const { AtomicU64::new(0) }; CODES.len()],
        }
    }

    fn labels(&self) -> [(&'static str, &'static str); 3] {
        let (service, method) = self.path[1..].split_once('/').unwrap_or_default();
        [("grpc_type", self.kind), ("grpc_service", service), ("grpc_method", method)]
    }

    /// How many ended with each code. One that ends meanwhile may be missing.
    fn by_code(&self) -> [u64; CODES.len()] {
        let mut codes = self.failed.each_ref().map(|count| count.load(Relaxed));
        let handled: u64 = self.handled.iter().map(|count| count.load(Relaxed)).sum();
        codes[0] = handled.saturating_sub(codes.iter().sum());
        codes
    }
}

/// A call under way. One that is dropped before it has a status was given up by its client.
pub(super) struct Call {
    method: &'static Method,
    began: Instant,
    deadline: Option<Instant>,
    code: Code,
}

impl Call {
    /// `None` if the path is of no method.
    pub(super) fn begin(path: &str, headers: &HeaderMap) -> Option<Self> {
        let method = METHODS.iter().find(|method| method.path == path)?;
        method.started.fetch_add(1, Relaxed);
        let began = Instant::now();
        let deadline = headers.get("grpc-timeout").and_then(timeout).and_then(|timeout| began.checked_add(timeout));
        Some(Self { method, began, deadline, code: Code::Cancelled })
    }

    pub(super) fn path(&self) -> &'static str {
        self.method.path
    }

    /// The call goes on until its answer has ended, or until its deadline if no answer has begun by then: whoever asked may be cut
    /// off, and unable to take it back.
    pub(super) fn answered_by(
        self,
        answer: impl Future<Output = Result<Response<Body>, Status>> + Send + 'static,
    ) -> Answer {
        let deadline = self.deadline;
        let end = |answer: Result<_, Status>| self.answered(answer.unwrap_or_else(Status::into_http));
        let too_late = |_| Err(Status::deadline_exceeded("context deadline exceeded"));
        match deadline {
            Some(deadline) => {
                Box::pin(timeout_at(deadline, answer).map(move |answer| end(answer.unwrap_or_else(too_late))))
            }
            None => Box::pin(answer.map(end)),
        }
    }

    /// What is refused has its status among the headers, a stream at its end, and any other answer is one.
    fn answered(mut self, response: Response<Body>) -> Response<Body> {
        match Status::from_header_map(response.headers()) {
            Some(status) => self.ends_with(status.code()),
            None if self.method.kind == UNARY => self.ends_with(Code::Ok),
            None => {
                return response.map(|body| {
                    Body::new(body.inspect_frame(move |frame| {
                        if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
                            self.ends_with(status.code());
                        }
                    }))
                });
            }
        }
        response
    }

    fn ends_with(&mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let Self { method, began, code, .. } = self;
        let taken = began.elapsed();
        let class = SECONDS.iter().position(|end| taken.as_secs_f64() <= *end).unwrap_or_default();
        if *code != Code::Ok {
            method.failed[*code as usize].fetch_add(1, Relaxed);
        }
        method.handled[class].fetch_add(1, Relaxed);
        method.micros.fetch_add(u64::try_from(taken.as_micros()).unwrap_or_default(), Relaxed);
    }
}

/// Up to eight digits and a unit ("gRPC over HTTP2": Timeout).
fn timeout(header: &HeaderValue) -> Option<Duration> {
    let (unit, digits) = header.as_bytes().split_last().filter(|(_, digits)| digits.len() <= 8)?;
    let unit = match unit {
        b'H' => Duration::from_secs(3600),
        b'M' => Duration::from_secs(60),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(str::from_utf8(digits).ok()?.parse().ok()?)
}

/// The counters, for whoever looks. A code shows from its first time on, a time from its method's first call.
#[derive(Debug)]
pub(crate) struct Calls;

impl Collector for Calls {
    #[allow(clippy::cast_precision_loss, reason = "microseconds of three centuries")]
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Calls started on the client port";
        let mut started = encoder.encode_descriptor("grpc_server_started", help, None, MetricType::Counter)?;
        for method in &METHODS {
            let count = ConstCounter::new(method.started.load(Relaxed));
            count.encode(started.encode_family(&method.labels())?)?;
        }
        let help = "Calls completed on the client port, with any result";
        let mut handled = encoder.encode_descriptor("grpc_server_handled", help, None, MetricType::Counter)?;
        for method in &METHODS {
            let [kind, service, name] = method.labels();
            for (code, count) in CODES.into_iter().zip(method.by_code()) {
                if count > 0 || code == CODES[0] {
                    let labels = [kind, service, name, ("grpc_code", code)];
                    ConstCounter::new(count).encode(handled.encode_family(&labels)?)?;
                }
            }
        }
        let help = "Latency of calls on the client port";
        let name = "grpc_server_handling_seconds";
        let mut handling = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for method in METHODS.iter().filter(|method| method.started.load(Relaxed) > 0) {
            let classes: Vec<_> =
                SECONDS.into_iter().zip(method.handled.iter().map(|count| count.load(Relaxed))).collect();
            let (sum, count) = (method.micros.load(Relaxed) as f64 / 1e6, classes.iter().map(|(_, count)| count).sum());
            let labels = method.labels();
            handling.encode_family(&labels)?.encode_histogram::<NoLabelSet>(sum, count, &classes, None)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_stand_in_the_order_of_their_numbers() {
        for (at, code) in [(1, Code::Cancelled), (8, Code::ResourceExhausted), (16, Code::Unauthenticated)] {
            assert_eq!(code as usize, at);
        }
        assert_eq!([CODES[1], CODES[8], CODES[16]], ["Canceled", "ResourceExhausted", "Unauthenticated"]);
    }

    #[test]
    fn every_call_ends_once_and_with_its_code() {
        let (unary, stream) = ("/v3lockpb.Lock/Lock", "/v3electionpb.Election/Observe");
        let ends = |path: &str, end: fn(Call)| {
            let method = METHODS.iter().find(|method| method.path == path).unwrap();
            let before = method.by_code();
            end(Call::begin(path, &HeaderMap::new()).unwrap());
            let after = method.by_code();
            (0..CODES.len()).filter(|code| after[*code] > before[*code]).map(|code| CODES[code]).collect::<Vec<_>>()
        };
        // These methods are called by no other test of this process.
        assert_eq!(ends(unary, |call| drop(call.answered(Response::new(Body::empty())))), ["OK"]);
        assert_eq!(ends(unary, |call| drop(call.answered(Status::unavailable("").into_http()))), ["Unavailable"]);
        assert_eq!(ends(unary, drop), ["Canceled"]);
        let cut = |call: Call| drop(call.answered(Response::new(Body::new("begun".to_owned()))));
        assert_eq!(ends(stream, cut), ["Canceled"]);
        assert!(Call::begin("/metrics", &HeaderMap::new()).is_none());
    }

    #[test]
    fn a_timeout_is_digits_and_a_unit() {
        let nanos = |text| timeout(&HeaderValue::from_static(text)).map(|timeout| timeout.as_nanos());
        let good = [7, 7_000, 7_000_000, 7_000_000_000, 60_000_000_000, 99_999_999 * 3_600_000_000_000];
        assert_eq!(["7n", "7u", "7m", "7S", "1M", "99999999H"].map(nanos), good.map(Some));
        assert_eq!(["", "S", "7", "7s", "-7S", "123456789n"].map(nanos), [None; 6]);
    }
}
