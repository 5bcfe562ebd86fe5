//! The settings that an agent inherits from its cluster (docs/decisions/0180).

use std::time::Duration;

use anyhow::Result;
use kontiki_upgrade::{
    rollout::{ORDER_PATH, Order, Report},
    settings::{
        REGISTRIES, Scope, Setting, Values,
        flags::{self, Own, read_text},
        keeper::{self, Keeper},
    },
};
use tokio::time::{sleep, timeout};

use crate::{args::AgentArgs, certificates::post, static_pods};

/// How long a new node waits for its settings. Without them it starts with its own flags, and a rollout corrects that.
const FIRST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The arguments that this agent runs with. Only a node that has never run needs a master for them.
pub(crate) async fn resolve(given: AgentArgs, kube: &kube::Client, keeper: &Keeper) -> Result<AgentArgs> {
    let mut own = Own::of::<AgentArgs>(&given.given, Scope::Nodes, read_text);
    let own_registries = given.dir.join("registries.yaml");
    let has_own_registries = !own.flags.contains_key(REGISTRIES) && own_registries.exists();
    if has_own_registries {
        own.values.insert(REGISTRIES.to_owned(), Setting::of_words(vec![own_registries.display().to_string()]));
    }

    let is_new = !given.state_dir().join("checkpoint").exists() && !given.dir.join(keeper::DIR).exists();
    if is_new && let Ok(Some(cluster)) = timeout(FIRST_TIMEOUT, fetch(kube)).await {
        keeper.inherit(&own, cluster)?;
    }

    let mut flags = keeper.start(own.clone())?;
    if has_own_registries {
        flags.remove(REGISTRIES);
    }
    let mut args = if flags == own.flags { given.clone() } else { flags::parse::<AgentArgs>(&flags)? };
    args.dir = given.dir;
    args.options.network.dns_program = given.options.network.dns_program;
    args.options.images.default_private_registry = Some(own_registries);
    args.options.pod_manifest_path.get_or_insert_with(|| args.dir.join(static_pods::DIRECTORY));
    args.options.pod_validator = Some(static_pods::validate);
    Ok(args)
}

/// `None` if the masters refuse the request, as those of 0.5.0 do.
async fn fetch(kube: &kube::Client) -> Option<Values> {
    loop {
        match post::<Order>(kube, ORDER_PATH, &None::<Report>).await {
            Ok(order) => return order.settings.map(|wanted| wanted.values),
            Err(error) if matches!(error.downcast_ref::<kube::Error>(), Some(kube::Error::Api(status)) if status.code < 500) =>
            {
                return None;
            }
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}
