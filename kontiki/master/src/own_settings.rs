//! The shared settings among a master's own flags, and how a new master takes over those of its cluster.

use anyhow::{Result, ensure};
use apimachinery::text::printable;
use kontiki_pki::join::{
    client,
    preview::{self, Preview},
    token::{Role, Token},
};
use kontiki_upgrade::settings::{Scope, Values, changed, differences, flags::Own, keeper::Keeper};

use crate::{args::ServerArgs, settings::read_setting_file};

pub(crate) fn of(args: &ServerArgs) -> Own {
    Own::of::<ServerArgs>(&args.given, Scope::Masters, read_setting_file)
}

/// The settings of the cluster at `url`. Fails if this machine's flags contradict them.
///
/// A tie-breaker gets none, and a master of 0.5.0 has none to give.
pub(crate) async fn of_cluster(args: &ServerArgs, url: &str, token: &Token) -> Result<Option<Values>> {
    if args.tie_breaker {
        return Ok(None);
    }
    let request = preview::Request { token: token.to_string(), role: Role::Master };
    let preview: Preview = client::post(url, preview::PATH, token, &request).await?;
    let Some(cluster) = preview.shared_settings.map(serde_json::from_value).transpose()? else { return Ok(None) };

    let found = differences(("the cluster", &cluster), ("this machine", &changed(&cluster, &of(args).values)));
    ensure!(
        found.is_empty(),
        "{}. Leave such a flag out to inherit the cluster's setting, or change that first with `kontiki config set`",
        printable(&found.join("; "))
    );
    Ok(Some(cluster))
}

/// Records them for the first start.
pub(crate) fn inherit(args: &ServerArgs, cluster: Option<Values>) -> Result<()> {
    cluster.map_or(Ok(()), |cluster| Keeper::new(&args.dir).inherit(&of(args), cluster))
}
