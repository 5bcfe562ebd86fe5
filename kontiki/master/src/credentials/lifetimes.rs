//! The gauge for the time that a master's certificates and its CA have left.

use apimachinery::clock;
use kontiki_pki::{Signed, Validity};
use tokio::sync::watch;

use crate::{
    failure_metrics::{Gauge, encode_gauge, on_scrape},
    join::JoinService,
};

const TTL: Gauge = (
    "kontiki_certificate_ttl_seconds",
    "The time until the first of this master's certificates expires, and until the cluster CA's does",
);

/// Returns where to tell when all of the master's certificates are valid.
pub(super) fn register(service: &JoinService, valid: Validity) -> watch::Sender<Validity> {
    let (sender, own) = watch::channel(valid);
    let keys = service.keys.subscribe();
    on_scrape(&service.api, move |mut encoder| {
        let keys = keys.borrow().clone();
        let ca = &keys.authorities.cluster.cert;
        let ca = Signed::read(ca, ca).map_or(Validity::NEVER, |signed| signed.validity);
        let series = [("master", *own.borrow()), ("ca", ca)].map(|(of, validity)| {
            let left = validity.until.as_second() - clock::now().as_second();
            (vec![("of", of.to_owned())], left.max(0))
        });
        encode_gauge(&mut encoder, TTL, series)
    });
    sender
}
