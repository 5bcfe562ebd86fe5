//! What `install` leaves for its user: a kubeconfig for root on a master, and the lines for the next machines.

use std::{collections::BTreeSet, fs, net::SocketAddr, os::unix::fs::MetadataExt as _, path::Path};

use anyhow::{Context as _, Result};
use client::control_plane::LABEL;
use kontiki_access::admin::Admin;
use kontiki_config::Service;
use kontiki_host::files;
use kontiki_master::ServerArgs;
use kontiki_pki::{
    identity::{Master, Node},
    join::token::{Record, Role, Token},
    records::TOKENS,
};
use kontiki_upgrade::settings::keeper;
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    Manager, Plan,
    readiness::{Connection, REQUEST_TIMEOUT},
    services::LOG_DIR,
};

const KUBECONFIG: &str = "/etc/kontiki/kubeconfig";
const ROOTS_DIR: &str = "/root/.kube";
const ROOTS_KUBECONFIG: &str = "/root/.kube/config";

/// Completes a successful installation, and says what to do next.
pub(super) async fn finish(plan: &Plan, manager: &Manager, say: &mut dyn FnMut(&str)) -> Result<()> {
    if !manager.has_systemd {
        let service = if plan.server.is_some() { Service::Server } else { Service::Agent };
        say(&format!(
            "This machine has no systemd, so nothing restarts Kontiki after a crash or a reboot: run `kontiki install {}` then. \
             The logs are in {LOG_DIR}.",
            service.name()
        ));
    }
    let is_roots = |path: &Path| fs::metadata(path).is_ok_and(|file| file.uid() == 0 && file.mode() & 0o002 == 0);
    if let Some(open) = manager.program.ancestors().find(|path| !is_roots(path)) {
        say(&format!(
            "warning: root runs {}, which other users can replace because they may write to {}: correct that, or copy the \
             program to /usr/local/bin/kontiki and repeat this command",
            manager.program.display(),
            open.display()
        ));
    }
    let overridden = Service::ALL.into_iter().filter_map(|service| plan.dir(service).ok()).flat_map(keeper::overridden);
    for key in BTreeSet::from_iter(overridden).iter().filter(|key| plan.config.0.contains_key(*key)) {
        say(&format!(
            "warning: --{key} has no effect here, since the cluster's setting has changed: see `kontiki config show`"
        ));
    }
    let Some(args) = plan.full_master() else { return Ok(()) };
    let master = Master::load(&args.dir)?.context("the master's identity is gone")?;
    if let Some(node) = plan.agent.as_ref().map(|agent| Node::load(&agent.dir)).transpose()?.flatten() {
        // A node may not give itself a role.
        let label = Patch::Merge(json!({ "metadata": { "labels": { LABEL: "" } } }));
        let connection = Connection::as_admin(&args.dir, &master)?;
        let (nodes, parameters) = (connection.nodes(), PatchParams::default());
        let labelled = async {
            // An administrator may have given it k3s' value, `true`.
            if nodes.get(&node.name).await?.labels().contains_key(LABEL) {
                return Ok(());
            }
            nodes.patch(&node.name, &parameters, &label).await.map(drop)
        };
        if !timeout(REQUEST_TIMEOUT, labelled).await.is_ok_and(|labelled| labelled.is_ok()) {
            say("warning: the Node did not get its control-plane label: repeat this command");
        }
    }
    let flag =
        if write_kubeconfig(&args.dir, &master)? { String::new() } else { format!(" --kubeconfig {KUBECONFIG}") };
    say(&format!("\nUse the cluster on this machine:\n  sudo kubectl{flag} get nodes"));
    say("Or from another machine, with this file:\n  sudo kontiki kubeconfig > admin.yaml");
    say(&join_lines(args, &master).await);
    super::backups::advice(plan, args).await.iter().for_each(|advice| say(advice));
    Ok(())
}

/// Returns whether it is root's default kubeconfig. It names the master's certificate files, which are renewed in place.
fn write_kubeconfig(dir: &Path, master: &Master) -> Result<bool> {
    let file = |name: &str| Value::from(dir.join("pki").join(name).display().to_string());
    let server = format!("https://127.0.0.1:{}", master.ports.api);
    let (authority, cert, key) = (file("cluster-ca.crt"), file("admin.crt"), file("admin.key"));
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: kontiki\n\
         clusters:\n- name: kontiki\n  cluster:\n    server: {server}\n    certificate-authority: {authority}\n\
         users:\n- name: kontiki\n  user:\n    client-certificate: {cert}\n    client-key: {key}\n\
         contexts:\n- name: kontiki\n  context:\n    cluster: kontiki\n    user: kontiki\n"
    );
    // `kubectl config` may have changed it.
    let is_current =
        |present: String| present.contains(&server) && key.as_str().is_some_and(|key| present.contains(key));
    if !fs::read_to_string(KUBECONFIG).is_ok_and(is_current) {
        super::write(KUBECONFIG, &text, 0o600)?;
    }
    // Root's own file stays, and a read-only home only costs a flag.
    let linked = fs::create_dir_all(ROOTS_DIR).and_then(|()| std::os::unix::fs::symlink(KUBECONFIG, ROOTS_KUBECONFIG));
    Ok(linked.is_ok() || is_linked())
}

fn is_linked() -> bool {
    fs::read_link(ROOTS_KUBECONFIG).is_ok_and(|target| target == Path::new(KUBECONFIG))
}

pub(super) fn remove_kubeconfig() -> Result<()> {
    if is_linked() {
        files::remove_durably(Path::new(ROOTS_KUBECONFIG))?;
    }
    files::remove_durably(Path::new(KUBECONFIG))
}

/// The commands for further machines. The shell's own `echo` keeps the token out of the process list.
async fn join_lines(args: &ServerArgs, master: &Master) -> String {
    let url = master.url(master.ports.api);
    let mut text = String::new();
    for (role, file, service, what) in [
        (Role::Master, "master", Service::Server, "Add a master (three tolerate one failure)"),
        (Role::Node, "node", Service::Agent, "Add a node"),
    ] {
        let service = service.name();
        let line = |token: &str| format!("echo {token} | sudo kontiki install {service} --join {url} --token -");
        text.push_str(&match first_token(&args.dir, file, role).await {
            Some(token) => format!("\n{what}:\n  {}", line(&token.to_string())),
            None => {
                format!("\n{what}, with a TOKEN from `sudo kontiki token create --role {file}`:\n  {}", line("TOKEN"))
            }
        });
    }
    if let Some(external) = args.external_address {
        let url = format!("https://{}", SocketAddr::new(external, master.ports.api));
        text.push_str(&format!("\nA node outside this network uses --join {url}"));
    }
    text
}

/// A token that the cluster was created with, while it is valid.
async fn first_token(dir: &Path, file: &str, role: Role) -> Option<Token> {
    let token: Token = fs::read_to_string(dir.join("tokens").join(file)).ok()?.parse().ok()?;
    let row = Admin::connect(&[dir]).await.ok()?.get(&format!("{TOKENS}{}", token.id)).await.ok()??;
    let record: Record = serde_json::from_slice(&row.value).ok()?;
    token.check(&record, role, apimachinery::clock::since_epoch().as_secs()).is_ok().then_some(token)
}
