//! What `install` is to run, from its flags and the present configuration file.

use std::{io::Read as _, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_admin::restore::Backup;
use kontiki_agent::AgentArgs;
use kontiki_config::{Config, Service, names_file};
use kontiki_master::ServerArgs;

use crate::install::{args::InstallArgs, tie_breaker};

/// Settings that are needed once. Stored, they would let a removed machine join again, or one that lost its disk found a new cluster.
const NOT_STORED: [&str; 3] = ["init", "join", "token"];
/// Addresses that the services read from the file, and remember once they are ready. The next move would make them wrong.
const UNTIL_READY: [&str; 2] = ["master", "peer"];
const TOKEN_BYTES_MAX: u64 = 4096;
const HEADER: &str = "# Settings of `kontiki server` and `kontiki agent`: the keys are their flags.\n\
                      # After a change, repeat `kontiki install server` or `kontiki install agent`.\n";

pub(super) struct Plan {
    /// The present file, if there is one.
    pub(super) former_text: Option<String>,
    /// The file to write, and its settings.
    pub(super) text: String,
    pub(super) config: Config,
    pub(super) server: Option<ServerArgs>,
    pub(super) agent: Option<AgentArgs>,
    /// The agent that a master with `--disable-agent` may have had.
    pub(super) disabled_agent: Option<AgentArgs>,
    /// The backup of `--restore`.
    pub(super) backup: Option<Backup>,
    /// With a backup: the hash of `--restore` and `--take-over`, by which a repeated command is recognised.
    pub(super) restore_stamp: String,
    /// Whether this command says where backups go, or how they get there.
    pub(super) sets_backups: bool,
    /// The file of `--export-key`.
    pub(super) export_key: Option<std::path::PathBuf>,
}

impl Plan {
    pub(super) fn new(mut args: InstallArgs) -> Result<Self> {
        if args.given.get("token") == Some("-") {
            let mut token = String::new();
            std::io::stdin().take(TOKEN_BYTES_MAX).read_to_string(&mut token).context("cannot read the token")?;
            ensure!(!token.trim().is_empty(), "--token -: the standard input is empty; pipe the token into it");
            args.given.0.insert("token".to_owned(), vec![token.trim().to_owned()]);
        }
        Self::with(args, Config::read(Path::new(kontiki_host::config_file::PATH))?)
    }

    fn with(install: InstallArgs, file: Option<(String, Config)>) -> Result<Self> {
        let InstallArgs { service, given, .. } = &install;
        let (former_text, former) = file.unzip();
        let mut config = former.unwrap_or_default();
        let before = config.clone();
        let (once, lasting): (Vec<_>, Vec<_>) =
            given.0.clone().into_iter().partition(|(key, _)| NOT_STORED.contains(&key.as_str()));
        config.0.extend(lasting);
        let mut effective = config.clone();
        effective.0.extend(once);
        let (mut server, mut agent, mut disabled_agent) = (None, None, None);
        if *service == Service::Server {
            let args: ServerArgs = effective.args_of(Service::Server)?;
            // With it, the agent joins through this master.
            config.0.insert("server-dir".to_owned(), vec![args.dir.display().to_string()]);
            let own: AgentArgs = lasting_only(config.clone()).args_of(Service::Agent)?;
            ensure!(
                !own.dir.starts_with(&args.dir) && !args.dir.starts_with(&own.dir),
                "--dir and --agent-dir must be separate directories"
            );
            if args.tie_breaker {
                tie_breaker::check_installation(&install, &own)?;
                disabled_agent = Some(own);
            } else if config.get(kontiki_config::DISABLE_AGENT) == Some("true") {
                refuse_agent_flags(given)?;
                disabled_agent = Some(own);
            } else {
                agent = Some(own);
            }
            server = Some(args);
        } else {
            // A master that ran no pods gets some now, and must keep them if it becomes a master again.
            config.0.remove(kontiki_config::DISABLE_AGENT);
            config.0.remove(tie_breaker::KEY);
            agent = Some(effective.args_of(Service::Agent)?);
        }
        agent.as_ref().map(AgentArgs::labels).transpose()?;
        refuse_moves(&lasting_only(before), server.as_ref(), agent.as_ref())?;
        let text = config.to_text(former_text.as_deref().unwrap_or(HEADER));
        let sets_backups =
            ["backup-to", "backup-credentials", "backup-ca-file"].iter().any(|key| given.0.contains_key(*key));
        Ok(Self {
            former_text,
            text,
            config,
            server,
            agent,
            disabled_agent,
            backup: None,
            restore_stamp: String::new(),
            sets_backups,
            export_key: install.key.export_key,
        })
    }

    /// The settings to keep once the services are ready.
    pub(super) fn final_config(&self) -> Config {
        let mut config = self.config.clone();
        config.0.retain(|key, _| !UNTIL_READY.contains(&key.as_str()));
        config
    }

    pub(super) fn final_text(&self) -> String {
        self.final_config().to_text(&self.text)
    }

    /// The master that is being installed, unless it is a tie-breaker.
    pub(super) fn full_master(&self) -> Option<&ServerArgs> {
        self.server.as_ref().filter(|args| !args.tie_breaker)
    }

    /// The files that a service's flags name.
    pub(super) fn files_of(&self, service: Service) -> Vec<&str> {
        service
            .flags()
            .iter()
            .filter(|(_, flag)| names_file(flag))
            .filter_map(|(key, _)| self.config.get(key))
            .collect()
    }

    /// The directory of a service that is to run.
    pub(super) fn dir(&self, service: Service) -> Result<&Path> {
        let dir = match service {
            Service::Server => self.server.as_ref().map(|args| args.dir.as_path()),
            Service::Agent => self.agent.as_ref().map(|args| args.dir.as_path()),
        };
        dir.with_context(|| format!("no {} is being installed", service.name()))
    }
}

/// The settings without those that only create or join a cluster.
pub(super) fn lasting_only(mut config: Config) -> Config {
    config.0.retain(|key, _| !NOT_STORED.contains(&key.as_str()));
    config
}

fn refuse_agent_flags(given: &Config) -> Result<()> {
    let of_server = Service::Server.flags();
    let is_agents =
        |key: &&String| *key != kontiki_config::DISABLE_AGENT && of_server.iter().all(|(own, _)| own != *key);
    match given.0.keys().find(is_agents) {
        Some(key) => {
            bail!("--{key} is a flag of the agent, which is disabled: add --disable-agent=false, or leave it out")
        }
        None => Ok(()),
    }
}

/// An installed service would lose its data or its pods in another directory or cgroup.
fn refuse_moves(before: &Config, server: Option<&ServerArgs>, agent: Option<&AgentArgs>) -> Result<()> {
    let is_installed = |dir: &Path| dir.join(super::STAMP).exists();
    let advice = "run `kontiki uninstall` first, which keeps the data";
    if let (Some(now), Ok(former)) = (server, before.args_of::<ServerArgs>(Service::Server)) {
        let dir = former.dir.display();
        ensure!(now.dir == former.dir || !is_installed(&former.dir), "a master is installed in {dir}: {advice}");
    }
    if let (Some(now), Ok(former)) = (agent, before.args_of::<AgentArgs>(Service::Agent)) {
        ensure!(
            (now.dir == former.dir && now.cgroup_root == former.cgroup_root) || !is_installed(&former.dir),
            "a node is installed in {} with --cgroup-root {}: {advice}",
            former.dir.display(),
            former.cgroup_root
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Config {
        Config(pairs.iter().map(|(key, value)| ((*key).to_owned(), vec![(*value).to_owned()])).collect())
    }

    fn plan(service: Service, given: &[(&str, &str)], file: &[(&str, &str)]) -> Result<Plan> {
        let file = settings(file);
        Plan::with(
            InstallArgs {
                service,
                given: settings(given),
                restore: None,
                key: Default::default(),
                secrets: Default::default(),
            },
            Some((file.to_text(""), file)),
        )
    }

    #[test]
    fn flags_are_added_to_the_file_but_a_token_is_not() {
        let given = [("join", "https://m1:6443"), ("token", "secret"), ("max-pods", "7")];
        let plan = plan(Service::Server, &given, &[("max-pods", "5"), ("name", "m2")]).unwrap();
        assert_eq!(plan.text, "name: \"m2\"\nmax-pods: \"7\"\nserver-dir: \"/var/lib/kontiki/server\"\n");
        let (server, agent) = (plan.server.unwrap(), plan.agent.unwrap());
        assert_eq!((server.token.as_deref(), agent.token, agent.max_pods), (Some("secret"), None, 7));
        assert_eq!(agent.server_dir, Some(server.dir));
    }

    #[test]
    fn new_addresses_are_in_the_file_only_until_the_services_are_ready() {
        let given = [("peer", "m2=10.1.0.2"), ("master", "10.1.0.2")];
        let plan = plan(Service::Server, &given, &[("name", "m1")]).unwrap();

        assert!(plan.text.contains("peer: ") && plan.text.contains("master: "));
        assert_eq!(plan.final_text(), "name: \"m1\"\nserver-dir: \"/var/lib/kontiki/server\"\n");
    }

    /// A default belongs to the flag itself, where `kontiki up --machines` gets it too.
    #[test]
    fn an_installation_sets_nothing_that_the_machines_of_a_local_cluster_lack() {
        let server = plan(Service::Server, &[("init", "true")], &[]).unwrap();
        assert_eq!(Vec::from_iter(server.config.0.keys()), ["server-dir"]);
        let agent = plan(Service::Agent, &[("join", "https://m1:6443"), ("token", "secret")], &[]).unwrap();
        assert!(agent.config.0.is_empty());
    }

    #[test]
    fn a_worker_no_longer_has_its_agent_disabled() {
        let plan = plan(Service::Agent, &[], &[("disable-agent", "true"), ("name", "m2")]).unwrap();
        assert_eq!(plan.text, "name: \"m2\"\n");
    }

    #[test]
    fn contradictions_are_refused() {
        let complaint = |service, given: &[_], file: &[_]| plan(service, given, file).err().unwrap().to_string();
        assert!(complaint(Service::Agent, &[("join", "https://m1:6443")], &[]).contains("--token"));
        assert!(complaint(Service::Server, &[("max-pods", "7")], &[("disable-agent", "true")]).contains("--max-pods"));
        assert!(complaint(Service::Server, &[("server-dir", "/a"), ("agent-dir", "/a/b")], &[]).contains("separate"));
        let label = [("node-label", "topology.kubernetes.io/zone=attic")];
        assert!(complaint(Service::Server, &[("zone", "cellar")], &label).contains("contradicts"));
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(crate::install::STAMP), "").unwrap();
        let file = [("agent-dir", dir.path().to_str().unwrap())];
        assert!(
            plan(Service::Agent, &[("agent-dir", "/b")], &file).is_err_and(|it| it.to_string().contains("uninstall"))
        );
    }

    #[test]
    fn a_tie_breaker_has_no_agent_and_takes_no_flag_without_effect() {
        let dir = tempfile::tempdir().unwrap();
        let file = [("tie-breaker", "true"), ("agent-dir", dir.path().to_str().unwrap())];
        let complaint = |given: &[_]| plan(Service::Server, given, &file).err().unwrap().to_string();

        assert!(plan(Service::Server, &[("zone", "shed")], &file).unwrap().agent.is_none());
        assert!(plan(Service::Server, &[("tie-breaker", "false")], &file).unwrap().agent.is_some());
        assert!(!plan(Service::Agent, &[], &file).unwrap().text.contains("tie-breaker"));
        assert!(complaint(&[("tls-san", "a.test")]).contains("--tls-san"));
        assert!(complaint(&[("max-pods", "7")]).contains("--max-pods"));
        assert!(complaint(&[("disable-agent", "false")]).contains("runs no pods"));

        std::fs::write(dir.path().join(crate::install::STAMP), "").unwrap();
        assert!(complaint(&[]).contains("add --disable-agent"));
        assert!(plan(Service::Server, &[("disable-agent", "true")], &file).is_ok());
    }

    #[test]
    fn a_masters_zone_labels_its_node() {
        let plan = plan(Service::Server, &[("zone", "cellar")], &[]).unwrap();
        assert_eq!(plan.server.unwrap().zone.as_deref(), Some("cellar"));
        assert_eq!(plan.agent.unwrap().labels().unwrap()["topology.kubernetes.io/zone"], "cellar");
    }

    #[test]
    fn the_agent_learns_its_masters_memory_budget() {
        let plan = plan(Service::Server, &[("memory-budget", "300MiB")], &[]).unwrap();
        for service in Service::ALL {
            assert!(plan.config.flags_of(service).contains(&"--memory-budget=300MiB".to_owned()));
        }
    }
}
