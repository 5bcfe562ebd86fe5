//! Reads the cluster's setting from its ConfigMap.

use std::time::Duration;

use client::SourceEvent;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use k8s_openapi::api::core::v1::ConfigMap;
use kontiki_api::node_network::{CONFIG_MAP, Encryption, NAMESPACE, POD_RANGES_PATH, Setting};
use kube::Api;
use tokio::time::{sleep, timeout};

use crate::lists::config_map_events;

const RANGES_TRIES: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(500);

/// `None` for one that is not valid, which only an earlier release can have stored.
fn read(map: &ConfigMap) -> Option<Setting> {
    let entries = map.data.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
    Setting::parse(entries).inspect_err(|error| tracing::warn!(error, "ignoring the ConfigMap {CONFIG_MAP}")).ok()
}

/// The setting to start with. A node that has none `saved` waits for a master, since it must not begin in the clear.
pub(in crate::network) async fn first_setting(client: &kube::Client, saved: Option<Setting>) -> Setting {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
    loop {
        match (timeout(TIMEOUT, maps.get_opt(CONFIG_MAP)).await, saved) {
            (Ok(Ok(None)), _) => return Setting::default(),
            (Ok(Ok(Some(map))), _) => return read(&map).or(saved).unwrap_or_default(),
            (_, Some(saved)) => return saved,
            (_, None) => sleep(RETRY).await,
        }
    }
}

/// What a master has said.
pub(in crate::network) enum News {
    Setting(Setting),
    /// The ranges that pod CIDRs are taken from.
    Ranges(Vec<String>),
}

/// The setting, whenever it may have changed, and then the ranges if it is `always`.
pub(in crate::network) fn news(client: kube::Client) -> BoxStream<'static, News> {
    let with_ranges = {
        let client = client.clone();
        move |setting: Setting| {
            let asker = (setting.encryption == Encryption::Always).then(|| client.clone());
            stream::iter([News::Setting(setting)]).chain(stream::iter(asker).filter_map(ranges))
        }
    };
    settings(client).flat_map(with_ranges).boxed()
}

async fn ranges(client: kube::Client) -> Option<News> {
    for _ in 0..RANGES_TRIES {
        let request = http::Request::get(POD_RANGES_PATH).body(Vec::new()).ok()?;
        match timeout(TIMEOUT, client.request(request)).await {
            Ok(Ok(ranges)) => return Some(News::Ranges(ranges)),
            Ok(Err(_)) | Err(_) => sleep(RETRY).await,
        }
    }
    tracing::warn!(
        "no master tells the cluster's pod range, so only the pod CIDRs of known nodes are kept from clear links"
    );
    None
}

fn settings(client: kube::Client) -> BoxStream<'static, Setting> {
    let setting = |event: SourceEvent| {
        let object = match event {
            SourceEvent::Reset(all, _) => all.into_iter().find(|object| *object.header().name == *CONFIG_MAP),
            SourceEvent::Applied(object) => Some(object),
            SourceEvent::Deleted(..) => None,
            SourceEvent::Bookmark(_) => return None,
        };
        object.map_or_else(|| Some(Setting::default()), |object| read(&client::decode::decode(object.json()).ok()?))
    };
    config_map_events(client, NAMESPACE, CONFIG_MAP).filter_map(move |event| std::future::ready(setting(event))).boxed()
}
