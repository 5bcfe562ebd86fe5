//! The latest usage of the pods' managed volumes, for the summary API and the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;
use client::exposition::Exposition;
use jiff::Timestamp;
use parking_lot::Mutex;

use super::plugin::Statistics;

/// One reading.
#[derive(Debug, Clone)]
pub(crate) struct Reading {
    pub(crate) time: Timestamp,
    /// The namespace and name of the claim, if the volume has one.
    pub(crate) claim: Option<(String, String)>,
    pub(crate) statistics: Statistics,
}

/// By pod UID and volume name.
pub(crate) type Readings = BTreeMap<(String, String), Reading>;

/// A shared handle to the readings.
#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeUsage(Arc<Mutex<Readings>>);

impl VolumeUsage {
    pub(super) fn set(&self, uid: &str, volume: &str, reading: Option<Reading>) {
        let key = (uid.to_owned(), volume.to_owned());
        match reading {
            Some(reading) => self.0.lock().insert(key, reading),
            None => self.0.lock().remove(&key),
        };
    }

    pub(crate) fn readings(&self) -> Readings {
        self.0.lock().clone()
    }

    /// The `kubelet_volume_stats_*` series in Prometheus' text format, one for each claim.
    pub(crate) fn metrics(&self) -> String {
        let readings = self.readings().into_values();
        let claims: BTreeMap<_, _> = readings.filter_map(|it| Some((it.claim?, it.statistics))).collect_map();
        let mut out = Exposition::default();
        for ((namespace, claim), Statistics { bytes, inodes }) in &claims {
            let labels = [("namespace", namespace.as_str()), ("persistentvolumeclaim", claim.as_str())];
            for (name, help, value) in [
                ("available_bytes", "Bytes available in the volume.", bytes.available),
                ("capacity_bytes", "The volume's capacity in bytes.", bytes.capacity),
                ("used_bytes", "Bytes used in the volume.", bytes.used),
                ("inodes_free", "Free inodes in the volume.", inodes.available),
                ("inodes", "The volume's capacity in inodes.", inodes.capacity),
                ("inodes_used", "Inodes used in the volume.", inodes.used),
            ] {
                out.add(&format!("kubelet_volume_stats_{name}"), help, &labels, value);
            }
        }
        out.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::plugin::Amounts;

    #[test]
    fn a_claim_of_two_pods_has_one_series() {
        let usage = VolumeUsage::default();
        assert_eq!(usage.metrics(), "");
        let statistics = Statistics {
            bytes: Amounts { capacity: 100, used: 30, available: 60 },
            inodes: Amounts { capacity: 9, used: 2, available: 7 },
        };
        let claim = Some(("shop".to_owned(), "db".to_owned()));
        for (uid, claim) in [("a", claim.clone()), ("b", claim), ("inline", None)] {
            usage.set(uid, "data", Some(Reading { time: Timestamp::UNIX_EPOCH, claim, statistics }));
        }
        let text = usage.metrics().replace(r#"{namespace="shop",persistentvolumeclaim="db"}"#, "");
        let samples = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("kubelet_volume_stats_")));
        let expected =
            ["available_bytes 60", "capacity_bytes 100", "used_bytes 30", "inodes_free 7", "inodes 9", "inodes_used 2"];
        assert_eq!(samples, expected);
    }
}
