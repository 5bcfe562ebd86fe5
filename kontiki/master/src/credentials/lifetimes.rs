//! The gauge for the time that a master's certificates and its CA have left.

use std::{fmt, sync::Arc};

use apimachinery::clock;
use kontiki_pki::{Signed, Validity, keys::Keys};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use tokio::sync::watch;

use crate::join::JoinService;

struct Lifetimes {
    own: watch::Receiver<Validity>,
    keys: watch::Receiver<Arc<Keys>>,
}

impl fmt::Debug for Lifetimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Lifetimes")
    }
}

impl Collector for Lifetimes {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (own, keys) = (*self.own.borrow(), self.keys.borrow().clone());
        let ca = &keys.authorities.cluster.cert;
        let ca = Signed::read(ca, ca).map_or(Validity::NEVER, |signed| signed.validity);
        let help = "The time until the first of this master's certificates expires, and until the cluster CA's does";
        let mut metric = encoder.encode_descriptor("kontiki_certificate_ttl_seconds", help, None, MetricType::Gauge)?;
        [("master", own), ("ca", ca)].into_iter().try_for_each(|(of, validity)| {
            let left = validity.until.as_second() - clock::now().as_second();
            ConstGauge::new(left.max(0)).encode(metric.encode_family(&[("of", of)])?)
        })
    }
}

/// Returns where to tell when all of the master's certificates are valid.
pub(super) fn register(service: &JoinService, valid: Validity) -> watch::Sender<Validity> {
    let (sender, own) = watch::channel(valid);
    let lifetimes = Lifetimes { own, keys: service.keys.subscribe() };
    service.api.add_metrics(|registry| registry.register_collector(Box::new(lifetimes)));
    sender
}
