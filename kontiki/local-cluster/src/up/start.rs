//! Starts a host's server or agent: with a token the first time, and from its directory afterwards.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use anyhow::{Context as _, Result};
use kontiki_access::{
    admin::Admin,
    cluster::{Cluster, Host, PODS_V6, SERVICES_V6},
};
use kontiki_host::{
    clock_offset, files, flags, networks,
    process::{self, Process},
};
use kontiki_pki::{join::token::Role, overlaps::free_range};

use super::{rejoin, settings::Settings};
use crate::memory;

/// The file of the cluster's directory that tells every agent about mirrors and private registries.
pub(super) const REGISTRIES: &str = "registries.yaml";

/// Starts the process of this role on a host with this program's own file and records it. `creates` makes the server the first
/// of a new cluster.
pub(crate) fn start(cluster: &Cluster, host: &Host, role: &str, creates: bool) -> Result<Child> {
    let program = own_file()?;
    let child = spawn(cluster, host, role, creates, &program)?;
    keep(cluster, &host.name, role, &program)?;
    Ok(child)
}

/// Starts it again with the file that it was last started with.
pub fn again(cluster: &Cluster, host: &Host, role: &str) -> Result<Child> {
    let last = fs::read_to_string(program_file(cluster, &host.name, role)).map(PathBuf::from);
    match last.ok().filter(|file| file.exists()) {
        Some(file) => spawn(cluster, host, role, false, &file),
        None => start(cluster, host, role, false),
    }
}

/// Starts it with another file, once.
pub fn with(cluster: &Cluster, host: &Host, role: &str, program: &Path) -> Result<Child> {
    spawn(cluster, host, role, false, program)
}

/// From now on it is started again with this file.
pub fn keep(cluster: &Cluster, host: &str, role: &str, program: &Path) -> Result<()> {
    files::write_durably(&program_file(cluster, host, role), program.as_os_str().as_encoded_bytes(), 0o600)
}

fn program_file(cluster: &Cluster, host: &str, role: &str) -> PathBuf {
    cluster.host_dir(host).join(format!("{role}.program"))
}

fn own_file() -> Result<PathBuf> {
    std::env::current_exe().context("cannot find this program's executable")
}

fn spawn(cluster: &Cluster, host: &Host, role: &str, creates: bool, program: &Path) -> Result<Child> {
    let folder = cluster.host_dir(&host.name);
    let dir = folder.join(role);
    files::private_folder(&folder)?;
    let (settings, program) = (Settings::load(&cluster.dir)?, std::path::absolute(program)?);
    let mut command = match settings.memory {
        Some(limit) => memory::command(cluster, &host.name, limit, &program)?,
        None => Command::new(program),
    };
    command.env(clock_offset::VARIABLE, cluster.clock_file(&host.name));
    // The settings of a Kontiki that is installed on this machine are not those of its local clusters.
    command.env(flags::CONFIG_VARIABLE, "/dev/null").env_remove("KONTIKI_SERVER_DIR");
    command.env("KONTIKI_DISABLE", &settings.disabled);
    if role == "server" {
        let pool = settings.load_balancer_pool.unwrap_or_else(|| cluster.load_balancer_pool());
        command.env("KONTIKI_LOAD_BALANCER_POOL", pool);
        command.args(server_arguments(cluster, host, &dir, creates)).args(settings.server_args);
        link(cluster, &dir, kontiki_master::MANIFESTS_DIR)?;
    } else {
        command.envs(memory::budget(&settings.server_args).map(|size| ("KONTIKI_MEMORY_BUDGET", size)));
        command.args(agent_arguments(cluster, host, &dir, settings.machines)).args(settings.agent_args);
        if let Some(working_dir) = settings.agent_working_dir.filter(|working_dir| working_dir.is_dir()) {
            command.current_dir(working_dir);
        }
        command.env(kontiki_agent::SHUTDOWN_FILE, cluster.dir.join(crate::down::STOPPING));
        link(cluster, &dir, REGISTRIES)?;
    }
    command.args(host.zone.as_ref().map(|zone| format!("--zone={zone}")));
    let (netns, log) = (cluster.netns_path(&host.name), folder.join(format!("{role}.log")));
    if let Some(former) = Process::load(&cluster.process_file(&host.name, role)) {
        former.await_release();
    }
    let child = process::spawn_in_netns(&netns, host.name.clone(), command, &log)?;
    if role == "server" && (settings.machines || settings.memory.is_some()) {
        // An installed master gets this from its systemd unit. The agent protects itself.
        node_agent_runtime::runtime::protect_from_oom_killer(child.id());
    }
    if let Some(process) = i32::try_from(child.id()).ok().and_then(Process::find) {
        process.save(&cluster.process_file(&host.name, role))?;
    }
    Ok(child)
}

/// Links an entry of the cluster's directory into that of a server or an agent. It need not exist yet: they keep looking for it.
fn link(cluster: &Cluster, dir: &Path, name: &str) -> Result<()> {
    fs::create_dir_all(dir)?;
    match std::os::unix::fs::symlink(cluster.dir.join(name), dir.join(name)) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            Err(error).with_context(|| format!("cannot link {name} into {}", dir.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn server_arguments(cluster: &Cluster, host: &Host, dir: &Path, creates: bool) -> Vec<String> {
    let mut arguments = vec!["server".to_owned(), format!("--dir={}", dir.display())];
    let scheduler_config = super::scheduler_config::path(&cluster.dir);
    if scheduler_config.exists() {
        arguments.push(format!("--scheduler-config={}", scheduler_config.display()));
    }
    if !cluster.runtime_config.is_empty() {
        arguments.push(format!("--runtime-config={}", cluster.runtime_config.join(",")));
    }
    let again = rejoin::arguments(cluster, host, "server");
    // A restart reads everything from the directory.
    if !dir.join("master.json").exists() {
        arguments.push(format!("--name={}", host.name));
        arguments.push(format!("--advertise-address={}", host.address));
        if creates {
            arguments.push("--init".into());
            if cluster.is_dual_stack() {
                // Of this machine's networks, the hosts share only its name servers.
                let taken = networks::name_servers();
                let pods = free_range(kontiki_master::CLUSTER_CIDR, "", &taken);
                let services = free_range(kontiki_master::SERVICE_CIDR, &pods, &taken);
                arguments.push(format!("--cluster-cidr={pods},{PODS_V6}"));
                arguments.push(format!("--service-cidr={services},{SERVICES_V6}"));
            }
        } else if again.is_none() {
            arguments.extend(join_arguments(cluster, "master"));
        }
    }
    arguments.extend(again.into_iter().flatten());
    arguments
}

fn agent_arguments(cluster: &Cluster, host: &Host, dir: &Path, as_installed: bool) -> Vec<String> {
    let mut arguments = vec![
        "agent".to_owned(),
        format!("--dir={}", dir.display()),
        format!("--images={}", cluster.dir.join("images").display()),
        format!("--cgroup-root={}/{}", cluster.cgroup_root(), host.name),
        "--shared-machine".to_owned(),
    ];
    let again = rejoin::arguments(cluster, host, "agent");
    let joins_locally = as_installed && host.master;
    if joins_locally {
        arguments.push(format!("--server-dir={}", dir.with_file_name("server").display()));
    }
    if again.is_some() || !(joins_locally || dir.join("node.json").exists()) {
        arguments.push(format!("--name={}", host.name));
        arguments.push(format!("--node-address={}", host.address));
        arguments.extend(again.unwrap_or_else(|| join_arguments(cluster, "node")));
    }
    arguments
}

/// The first master's address and the token for a role, as someone would carry them to another machine.
fn join_arguments(cluster: &Cluster, role: &str) -> [String; 2] {
    let first = &cluster.hosts[0];
    [format!("--join=https://{}:6443", first.address), format!("--token=@{}", token_file(cluster, role).display())]
}

fn token_file(cluster: &Cluster, role: &str) -> PathBuf {
    cluster.host_dir(&cluster.hosts[0].name).join("server/tokens").join(role)
}

/// Replaces the first master's token for masters, if it admits too few for this cluster.
pub(super) async fn admit_all_masters(cluster: &Cluster) -> Result<()> {
    let joining = u32::try_from(cluster.masters().skip(1).count())?;
    if joining <= kontiki_master::FIRST_MASTER_TOKEN_USES {
        return Ok(());
    }

    let token = Admin::of_cluster(cluster).await?.create_token(Role::Master, 1, joining).await?;
    files::write_durably(&token_file(cluster, "master"), token.to_string().as_bytes(), 0o600)
}
