//! Flags of `kontiki chaos`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use kontiki_access::{cluster::FolderArgs, output::Output};
use kontiki_host::flags::duration;

use crate::faults::{
    self, Fault,
    step::{Options, Victim},
};

/// Flags of `kontiki chaos`.
#[derive(Args, Clone, Debug)]
pub struct ChaosArgs {
    #[command(subcommand)]
    pub(crate) command: ChaosCommand,
}

/// Subcommands of `kontiki chaos`.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum ChaosCommand {
    /// Inject the faults of a scenario or random ones, heal them, and give a verdict
    Run(Box<RunArgs>),
    /// Drop steps of a failing scenario for as long as the same check fails
    Shrink(ShrinkArgs),
    /// Inject any one fault, wait, and heal it
    Inject(Box<InjectArgs>),
    /// List the faults, one line each
    List {
        /// The output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Kill a master's server, a worker's agent or a pod's containers (SIGKILL); `heal` restarts it
    Kill(FaultArgs),
    /// Pause a host's process or a pod (SIGSTOP); `heal` resumes it
    Pause(FaultArgs),
    /// Disconnect a host, a zone or a pod from the network; `heal` reconnects it
    Cut(FaultArgs),
    /// Cut the power of a host or a zone: only the disks remain; `power-on` or `heal` boots it
    PowerOff(PowerOffArgs),
    /// Boot a host or a zone after `power-off`, and leave other faults as they are
    PowerOn(VictimArgs),
    /// Undo the faults that have no time limit, and those of killed runs
    Heal(FolderArgs),
    /// Heal when standard input is closed
    #[command(hide = true)]
    Guard {
        owner: Option<u32>,
        #[command(flatten)]
        folder: FolderArgs,
    },
    /// Use resources until standard input is closed
    #[command(hide = true)]
    Stress(faults::pods::stress::Work),
}

/// Flags of `kontiki chaos shrink`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ShrinkArgs {
    /// The scenario; repeatable
    #[arg(short, long, required = true)]
    pub(crate) file: Vec<PathBuf>,
    /// Reset the cluster to this state of `kontiki save` before each attempt
    #[arg(long, value_name = "STATE")]
    pub(crate) from: Option<String>,
    /// Where to write the shortest scenario that has failed so far
    #[arg(long, value_name = "FILE", default_value = "shrunk.yaml")]
    pub(crate) save: PathBuf,
    #[command(flatten)]
    pub(crate) folder: FolderArgs,
}

/// Flags of `kontiki chaos inject`.
#[derive(Args, Clone, Debug)]
pub(crate) struct InjectArgs {
    /// A name from `kontiki chaos list`
    #[arg(value_parser = faults::parse)]
    pub(crate) fault: &'static Fault,
    /// `leader`, `follower`, a host, zone/NAME, pod/NAME, pod/KEY=VALUE for one such pod, or pods/SELECTOR for all
    pub(crate) victim: Option<Victim>,
    #[command(flatten)]
    pub(crate) with: Options,
    #[command(flatten)]
    pub(crate) single: SingleArgs,
    #[command(flatten)]
    pub(crate) folder: FolderArgs,
}

/// Flags of every single fault.
#[derive(Args, Clone, Debug)]
pub(crate) struct SingleArgs {
    /// End the fault after this time [default: 30s with --via; until `heal` for kill, pause, cut and power-off of a host or zone; else the fault's own]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
    pub(crate) length: Option<Duration>,
    /// The namespace of the pods [default: default]
    #[arg(short, long)]
    pub(crate) namespace: Option<String>,
    /// With json, one line says that the fault has begun, and one that it has ended
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Output,
}

/// The victim of a manual fault.
#[derive(Args, Clone, Debug)]
pub(crate) struct VictimArgs {
    /// `leader`, `follower`, a host like m1 or w2, zone/NAME, pod/NAME, pod/KEY=VALUE for one such pod, or pods/SELECTOR for all
    pub(crate) victim: String,
    #[command(flatten)]
    pub(crate) folder: FolderArgs,
}

/// Flags of the faults that an installed cluster can take too.
#[derive(Args, Clone, Debug)]
pub(crate) struct FaultArgs {
    #[command(flatten)]
    pub(crate) victim: VictimArgs,
    /// Hit a machine of an installed cluster through this command, such as 'ssh root@{address}' or 'ssh {name} sudo -n'; the fault ends by itself
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["namespace", "output"])]
    pub(crate) via: Option<String>,
    #[command(flatten)]
    pub(crate) single: SingleArgs,
    /// With --via: do not ask first
    #[arg(long, requires = "via")]
    pub(crate) yes: bool,
    /// With --via: find the machines through this kubeconfig [default: as for `kontiki status`]
    #[arg(long, value_name = "FILE", requires = "via")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// With --via: the kubeconfig's context [default: the current one]
    #[arg(long, value_name = "NAME", requires = "via")]
    pub(crate) context: Option<String>,
}

/// Flags of `kontiki chaos power-off`.
#[derive(Args, Clone, Debug)]
pub(crate) struct PowerOffArgs {
    #[command(flatten)]
    pub(crate) victim: VictimArgs,
    #[command(flatten)]
    pub(crate) single: SingleArgs,
    /// Keep the agent's directory `run`, as on a machine where it is not a tmpfs
    #[arg(long)]
    pub(crate) keep_run_dir: bool,
}

/// Flags of `kontiki chaos run`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RunArgs {
    /// Run a Scenario, or an experiment, Schedule or Workflow of Chaos Mesh, instead of random faults; repeatable
    #[arg(short, long, conflicts_with_all = ["faults", "length", "interval", "at_once", "victim"])]
    pub(crate) file: Vec<PathBuf>,
    /// Whether to judge Kontiki itself too, under its own clients [default: true without a file]
    #[arg(long, value_name = "BOOL")]
    pub(crate) promises: Option<bool>,
    /// Which faults, by name (`kontiki chaos list`), `machines` for the loss of whole machines, `sick-machines` for machines that work badly, `harmless` for disturbances that must cost nothing, `cuts` for all cuts between clients, nodes and masters, `traffic` for those under load from outside, `applications` for those without masters, `overload` for a tenant's excesses, `zones` for the loss of a zone, or `all` for the others that this cluster can take
    #[arg(long, value_delimiter = ',', default_value = faults::DEFAULT)]
    pub(crate) faults: Vec<String>,
    /// The duration of the run; overloads or machines-busy share it equally
    #[arg(long = "for", value_name = "DURATION", default_value = "60s", value_parser = duration)]
    pub(crate) length: Duration,
    /// The longest pause before each fault
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    pub(crate) interval: Duration,
    /// How many faults overlap, of different kinds and on different hosts: 1 or 2
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=2))]
    pub(crate) at_once: u8,
    /// Repeat the schedule of this seed; by default a random seed is chosen and printed
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// For the cuts of one master and the faults of one machine: hit only `leader`, `follower` or a master like m2, not each in turn
    #[arg(long, value_name = "MASTER")]
    pub(crate) victim: Option<String>,
    /// For `machines`: measure only at these machines, for example while the others run an older release
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    pub(crate) measure_at: Vec<String>,
    /// The binary that rolling-upgrade and machine-upgrade start; defaults to this one
    #[arg(long, value_name = "FILE")]
    pub(crate) upgrade_to: Option<PathBuf>,
    /// Check this every 200 ms: name=http://..., name=COMMAND, or name@HOST=... from a host's network; repeatable
    #[arg(long, value_name = "NAME=WHAT")]
    pub(crate) probe: Vec<String>,
    /// Run this shell command during the faults; it must not fail, nor may a final check that it makes at SIGTERM
    #[arg(long, value_name = "COMMAND")]
    pub(crate) workload: Option<String>,
    /// The longest time that a writer may wait for an acknowledgement [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) max_gap: Option<Duration>,
    /// How long a probe without limits of its own may be out in one step [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) max_outage: Option<Duration>,
    /// The longest outage of the run's Services, its Ingress and cluster DNS when a host fails, and when it returns; a sick machine gets 4s more, or 10s with sick-loss-10 [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) max_app_outage: Option<Duration>,
    /// For `applications`: how soon after its agent's start a rebooted worker must serve [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) max_boot: Option<Duration>,
    /// For `applications` and power-off: the agent's directory `run` survives a reboot, as on a machine where it is not a tmpfs
    #[arg(long)]
    pub(crate) keep_run_dir: bool,
    /// Write a JUnit XML report
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Write a Markdown summary, for CI systems
    #[arg(long, value_name = "FILE")]
    pub(crate) summary: Option<PathBuf>,
    /// Write a self-contained HTML report
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    /// Reset the cluster to this state of `kontiki save` before the run
    #[arg(long, value_name = "STATE")]
    pub(crate) from: Option<String>,
    /// Write the resolved scenario here [default: chaos/scenario.yaml in the cluster directory]
    #[arg(long, value_name = "FILE")]
    pub(crate) save: Option<PathBuf>,
    /// With json, the verdict is one document, and all else goes to standard error
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) folder: FolderArgs,
}
