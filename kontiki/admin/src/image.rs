//! `kontiki image`: imports, lists and prunes the images of an agent, or of all nodes of a cluster made by `kontiki up`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use kontiki_access::{
    cluster::{Cluster, clusters},
    output::{OutputArgs, cell},
};
use kontiki_host::{files::PathContext as _, text::align};
use kontiki_pki::identity::Node;
use node_agent_runtime::image::{Inventory, Listed};
use serde::Serialize;

/// Where to look without `--dir`, if there is no local cluster.
pub(crate) const AGENT_DIR: &str = "/var/lib/kontiki/agent";

/// Flags of `kontiki image`.
#[derive(Args, Clone, Debug)]
pub struct ImageArgs {
    /// The directory of a local cluster or of an agent; by default that of $KUBECONFIG or .kontiki, then /var/lib/kontiki/agent
    #[arg(long, global = true, env = "KONTIKI_DIR", value_parser = clusters::dir_parser())]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    command: ImageCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum ImageCommand {
    /// Import image archives from `docker save` or in OCI layout; containers that start afterwards use them
    Import {
        /// Tar files, plain or compressed with gzip or zstd; - or no file reads standard input
        #[arg(value_name = "FILE", default_value = "-")]
        files: Vec<PathBuf>,
    },
    /// Show the images that each node can run without a registry
    #[command(visible_alias = "ls")]
    List(OutputArgs),
    /// Remove the images that no pod uses, except those that a container started with in the last two minutes
    Prune,
}

/// Runs the subcommand.
pub fn run(args: &ImageArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let nodes = nodes(args.dir.as_deref(), matches!(args.command, ImageCommand::Import { .. }))?;
    match &args.command {
        ImageCommand::Import { files } => {
            // The nodes of a local cluster share one directory of archives.
            let NodeImages { inventory, .. } =
                nodes.first().context("this cluster has no workers, so it keeps no images")?;
            for file in files {
                for image in import(inventory, file)? {
                    say(&format!("imported {} {}", image.reference, image.id.unwrap_or_default()));
                }
            }
        }
        ImageCommand::List(output) => say(&output.render(&list(&nodes), table)?),
        ImageCommand::Prune => prune(&nodes, say)?,
    }
    Ok(())
}

/// The images of one node.
struct NodeImages {
    name: String,
    /// The agent's state directory.
    state: PathBuf,
    inventory: Inventory,
}

/// A node that fails does not keep the others from being pruned.
fn prune(nodes: &[NodeImages], say: &mut dyn FnMut(&str)) -> Result<()> {
    let mut failures = Vec::new();
    for NodeImages { name, state, .. } in nodes {
        match node_agent::prune_images(state) {
            Ok(bytes) => say(&format!("{name}: freed {}", mebibytes(bytes))),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
                failures.push(format!("the agent of {name} does not run: start it"));
            }
            Err(error) => failures.push(format!("cannot prune the images of {name}: {error}")),
        }
    }
    if failures.is_empty() { Ok(()) } else { bail!(failures.join("\n")) }
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1}MiB", bytes as f64 / 1_048_576.0)
}

fn import(inventory: &Inventory, file: &Path) -> Result<Vec<Listed>> {
    if file != Path::new("-") {
        let archive = File::open(file).cannot("open", file)?;
        if archive.metadata()?.is_dir() {
            bail!("{0} is a directory; for an OCI layout: tar -C {0} -c . | kontiki image import", file.display());
        }
        return Ok(inventory.add(archive, &file.display().to_string())?);
    }
    if io::stdin().is_terminal() {
        bail!("name an archive, or pipe one in: docker save NAME:TAG | kontiki image import");
    }
    Ok(inventory.add(io::stdin().lock(), "standard input")?)
}

/// The nodes in the given or the default directory, by name.
fn nodes(given: Option<&Path>, is_import: bool) -> Result<Vec<NodeImages>> {
    let agent = std::env::var_os("KONTIKI_AGENT_DIR").map_or_else(|| AGENT_DIR.into(), PathBuf::from);
    let candidates = given.map_or_else(|| vec![clusters::current(), agent], |dir| vec![dir.to_owned()]);
    let read = |name: String, agent: &Path, archives: &Path| {
        let state = agent.join("state");
        let inventory = Inventory::read(&state.join("images"), &archives.join("images"))
            .context("cannot read the node's images (this needs root)")?;
        Ok(NodeImages { name, state, inventory })
    };
    for dir in &candidates {
        if let Some(cluster) = Cluster::open(dir)? {
            // An import needs only the archives, which belong to the cluster's owner. The hosts' directories are root's.
            let agent = |name: &str| if is_import { dir.clone() } else { cluster.host_dir(name).join("agent") };
            return cluster.workers().map(|host| read(host.name.clone(), &agent(&host.name), dir)).collect();
        }
        if let Some(node) = Node::load(dir)? {
            return Ok(vec![read(node.name, dir, dir)?]);
        }
    }
    let names: Vec<_> = candidates.iter().map(|dir| dir.display().to_string()).collect();
    bail!("there is no cluster and no agent in {}: name its directory with --dir", names.join(" or "))
}

#[derive(Serialize)]
struct Images<'a> {
    items: Vec<Image<'a>>,
    /// About the archives that cannot be read.
    warnings: BTreeSet<String>,
}

#[derive(Serialize)]
struct Image<'a> {
    reference: String,
    id: Option<String>,
    bytes: Option<u64>,
    source: &'static str,
    nodes: Vec<&'a str>,
}

/// Each image once, with the nodes that have it.
fn list(nodes: &[NodeImages]) -> Images<'_> {
    let mut images: BTreeMap<_, (Option<u64>, Vec<&str>)> = BTreeMap::new();
    let mut warnings = BTreeSet::new();
    for NodeImages { name: node, inventory, .. } in nodes {
        let (listed, errors) = inventory.list();
        warnings.extend(errors.iter().map(ToString::to_string));
        for image in listed {
            let (size, nodes) = images.entry((image.reference, image.id, image.source)).or_default();
            *size = image.size.or(*size);
            nodes.push(node);
        }
    }
    let image = |((reference, id, source), (bytes, nodes))| Image { reference, id, bytes, source, nodes };
    Images { items: images.into_iter().map(image).collect(), warnings }
}

fn table(images: &Images<'_>) -> String {
    let mut rows = vec![["IMAGE", "ID", "SIZE", "SOURCE", "NODES"].map(str::to_owned).to_vec()];
    for Image { reference, id, bytes, source, nodes } in &images.items {
        let id = cell(id.as_ref().map(|id| format!("{:.12}", id.trim_start_matches("sha256:"))));
        let size = cell(bytes.map(mebibytes));
        rows.push(vec![reference.clone(), id, size, (*source).to_owned(), nodes.join(",")]);
    }
    align(&rows) + &String::from_iter(images.warnings.iter().map(|warning| format!("warning: {warning}\n")))
}
