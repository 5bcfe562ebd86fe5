//! Measures admission on one master, beside one kube-apiserver.

use anyhow::Result;
use bench::{
    SETTLING,
    api::{self, Operation},
    api_admission::{self, Webhook},
    kube_apiserver::KubeApiserver,
    masters::Masters,
    table::{self, Run, say},
};

use super::{arguments::Arguments, measuring::costed, servers::temporary_directory};

/// Its name for `--only`.
pub(crate) const NAME: &str = "admission";
const HEAD: &str = "| load, 16 connections | 1 master | kube-apiserver and etcd | ratio | CPU time per operation |\n\
 |---|---|---|---|---|";

/// CEL rules and a webhook on one master and on kube-apiserver, and what hooks cost a request that matches none.
pub(crate) async fn measure(arguments: &Arguments) -> Result<()> {
    let folder = temporary_directory()?;
    let duration = arguments.duration();
    let webhook = Webhook::start(folder.path())?;
    let (master, peer) = (Masters::start(&arguments.kontiki, 1).await?, KubeApiserver::start(folder.path()).await?);
    let sides = [(master.endpoints()[0].clone(), master.pids()), (peer.endpoints()[0].clone(), peer.pids())];
    for (endpoint, _) in &sides {
        webhook.install(endpoint).await?;
    }
    say(&format!("\n{HEAD}"));
    for (name, plural) in
        [("with 20 rules", api_admission::WITH_RULES), ("through one webhook", api_admission::WITH_WEBHOOK)]
    {
        let mut medians = Vec::new();
        for (endpoint, pids) in &sides {
            let mut runs = Vec::new();
            for _ in 0..arguments.runs {
                runs.push(costed(pids, api_admission::run(plural, duration, endpoint)).await?);
            }
            medians.extend(table::median(runs));
            tokio::time::sleep(SETTLING).await;
        }
        say(&format!("| create a custom resource {name} | {} |", side_by_side(&medians)));
    }
    drop((master, peer));

    // With and without hooks in turns, on one server, since the difference is smaller than the machine's drift.
    let master = Masters::start(&arguments.kontiki, 1).await?;
    let (endpoints, pids) = (master.endpoints(), master.pids());
    api::fill(&endpoints[0]).await?;
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for turn in 0..4 * arguments.runs + 2 {
        let hooked = matches!(turn % 4, 1 | 2);
        api_admission::remove_hooks(&endpoints[0]).await?;
        if hooked {
            webhook.add_bystanders(&endpoints[0]).await?;
        }
        let run = costed(&pids, api::run(Operation::Update, duration, endpoints)).await?;
        if hooked { with.push(run) } else { without.push(run) }
    }
    let medians: Vec<Run> = [with, without].into_iter().filter_map(table::median).collect();
    let count = api_admission::BYSTANDERS;
    say(&format!(
        "\n| 1 master | with {count} policies and {count} webhooks | without | ratio | CPU time per operation |"
    ));
    say(&format!(
        "|---|---|---|---|---|\n| update a ConfigMap, which none of them matches | {} |",
        side_by_side(&medians)
    ));
    Ok(())
}

/// The cells of two runs, the ratio of their rates, and their CPU times.
fn side_by_side(runs: &[Run]) -> String {
    let [first, second] = runs else { return String::new() };
    let cells = [first, second].map(|run| table::cell(Some(&run.figures))).join(" | ");
    let costs = [first.servers, second.servers].map(table::micros).join(", ");
    format!("{cells} | {:.2}× | {costs}", first.figures.rate / second.figures.rate)
}
