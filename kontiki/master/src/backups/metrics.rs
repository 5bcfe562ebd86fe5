//! The state of a master's backups in its `/metrics`.

use apiserver::ApiServer;
use kontiki_access::backup_record::{Place, Record};
use prometheus_client::metrics::{family::Family, gauge::Gauge};

type ByLocation = Family<[(&'static str, &'static str); 1], Gauge>;

#[derive(Default)]
pub(super) struct Metrics {
    last_success: ByLocation,
    size: ByLocation,
    failing: ByLocation,
}

impl Metrics {
    pub(super) fn register(api: &ApiServer) -> Self {
        let metrics = Self::default();
        api.add_metrics(|registry| {
            for (name, help, family) in [
                (
                    "kontiki_backup_last_success_timestamp_seconds",
                    "When the newest backup was made; 0 if none is known",
                    &metrics.last_success,
                ),
                ("kontiki_backup_size_bytes", "The size of the newest backup", &metrics.size),
                ("kontiki_backup_failing", "1 if this master's last attempt failed", &metrics.failing),
            ] {
                registry.register(name, help, family.clone());
            }
        });
        metrics
    }

    pub(super) fn observe(&self, record: &Record) {
        for (location, place) in [("local", Some(&record.local)), ("remote", record.remote.as_ref())] {
            let Some(Place { last_good, error, .. }) = place else { continue };
            let (time, bytes) = last_good.as_ref().map_or((0, 0), |saved| (saved.time, saved.bytes));
            let labels = [("location", location)];
            self.last_success.get_or_create(&labels).set(time);
            self.size.get_or_create(&labels).set(bytes.try_into().unwrap_or(i64::MAX));
            self.failing.get_or_create(&labels).set(error.is_some().into());
        }
    }
}
