//! Makes a service run the binary that its directory selects. The process keeps its ID, so no service manager is involved.
//!
//! A new binary first has a test run as a child of the former one. Only if it becomes ready does it replace that process.

use std::{
    env,
    ffi::OsString,
    fs,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use kontiki_host::{runtime::block_on, shutdown, systemd};
use nix::{
    sys::{
        prctl::set_pdeathsig,
        signal::{Signal, kill},
        wait::waitpid,
    },
    unistd::Pid,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    programs::{OWN_FILE, Programs},
    protocol::{Description, Digest, LOWEST_FEATURE_LEVEL, failure_text},
    settings::keeper::Keeper,
    state::{Binary, State},
};

/// Set for a test run: the ID of the parent of the service's main process.
const MANAGER_VARIABLE: &str = "KONTIKI_TEST_RUN_MANAGER";
const REAPER_STACK_BYTES: usize = 64 << 10;

/// The ID of the process that started this service, which in a test run is not this process's parent.
pub fn service_manager() -> u32 {
    env::var(MANAGER_VARIABLE).ok().and_then(|id| id.parse().ok()).unwrap_or_else(std::os::unix::process::parent_id)
}

/// Fails if the service of this command line would not start again.
pub type RestartCheck = fn(Vec<OsString>) -> Result<()>;

static RESTART_CHECK: OnceLock<RestartCheck> = OnceLock::new();

/// Sets what a rollout asks before it stops this process. Only the program knows the flags of both services.
pub fn check_restarts_with(check: RestartCheck) {
    RESTART_CHECK.get_or_init(|| check);
}

pub(crate) fn check_restart() -> Result<()> {
    let Some(check) = RESTART_CHECK.get() else { return Ok(()) };
    check(env::args_os().collect()).context("it keeps running, because it could not start again")
}

/// Whether this process is the test run of a new binary.
pub fn is_test_run() -> bool {
    env::var_os(MANAGER_VARIABLE).is_some()
}

/// Called before a service reads its flags, some of which only the selected binary may know. It returns true if this process is to
/// run the service, and false if it is to end; or it becomes another program.
pub fn launch(service_dir: &Path) -> Result<bool> {
    let programs = Programs::of(service_dir);
    if is_test_run() {
        set_pdeathsig(Signal::SIGKILL)?;
        let state = State::update(&programs.dir, State::reject_unsupported_upgrade)?;
        return Ok(state.candidate.is_some());
    }
    reap_inherited_children();
    if !programs.dir.is_dir() {
        return Ok(true);
    }
    let remedy = || format!("to run the installed binary instead, remove {}", programs.dir.display());
    let mut state = State::load(&programs.dir).with_context(remedy)?;
    if programs.running().is_some() {
        if let Some(candidate) = &state.candidate {
            let goes_on = block_on(test_run(&programs, &candidate.digest, state.timeout_seconds))?;
            return if goes_on { Err(execute_selected(&programs)) } else { Ok(false) };
        }
    } else if state.selected.is_some() {
        let installed = Binary { digest: state.digest_of(Path::new(OWN_FILE))?, version: Description::own().version };
        // A package that had taken over, and has been replaced in turn, has no copy here.
        state.selected.take_if(|it| it.digest != installed.digest && !programs.path(&it.digest).exists());
        state.note_installed_path();
        state.start(&installed);
        // A master must start on a full disk, too.
        if let Err(error) = State::update(&programs.dir, |stored| stored.clone_from(&state)) {
            tracing::warn!(error = format!("{error:#}"), "cannot record this start");
        }
        if let Some(selected) = state.selected.as_ref().filter(|selected| **selected != installed) {
            return Err(execute(&programs, selected).context(remedy()));
        }
    }
    Description::own().check(state.feature_level.max(LOWEST_FEATURE_LEVEL))?;
    Ok(true)
}

fn command(programs: &Programs, digest: &Digest) -> Command {
    let mut command = Command::new(programs.path(digest));
    command.args(env::args_os().skip(1));
    command
}

/// Returns only if it fails.
fn execute(programs: &Programs, binary: &Binary) -> anyhow::Error {
    let path = programs.path(&binary.digest);
    tracing::info!(version = binary.version, path = %path.display(), "running the binary that `kontiki upgrade` selected");
    anyhow::Error::from(command(programs, &binary.digest).exec()).context(format!("cannot run {}", path.display()))
}

fn execute_selected(programs: &Programs) -> anyhow::Error {
    match State::load(&programs.dir).and_then(|state| state.selected.context("no binary is selected")) {
        Ok(selected) => execute(programs, &selected),
        Err(error) => error,
    }
}

/// Starts this program again from its path, where a package may have replaced it. Returns only if it fails.
fn execute_own() -> anyhow::Error {
    let path = env::current_exe().map(|path| PathBuf::from(path.to_string_lossy().trim_end_matches(" (deleted)")));
    let path = path.ok().filter(|path| path.exists()).unwrap_or_else(|| OWN_FILE.into());
    let error = Command::new(&path).args(env::args_os().skip(1)).exec();
    anyhow::Error::from(error).context(format!("cannot run {}", path.display()))
}

/// Runs the candidate, which selects itself once it is ready, and exits. False if this process was told to end.
async fn test_run(programs: &Programs, candidate: &Digest, timeout_seconds: u32) -> Result<bool> {
    let signal = shutdown::on_signal();
    let mut command = tokio::process::Command::from(command(programs, candidate));
    command.env(MANAGER_VARIABLE, service_manager().to_string()).env_remove(systemd::SOCKET_VARIABLE);
    let outcome = match command.spawn() {
        Err(error) => format!("did not start ({error})"),
        Ok(mut child) => tokio::select! {
            biased;
            () = signal.cancelled() => {
                if let Some(id) = child.id() {
                    kill(Pid::from_raw(id.try_into()?), Signal::SIGTERM)?;
                }
                child.wait().await?;
                return Ok(false);
            }
            status = child.wait() => format!("ended before it was ready ({})", status?),
            () = sleep(Duration::from_secs(timeout_seconds.into())) => {
                child.kill().await?;
                format!("was not ready after {timeout_seconds} s")
            }
        },
    };
    let failure = format!("the new binary {outcome}, and the former runs again; the service's log has the details");
    State::update(&programs.dir, |state| state.reject(failure))?;
    Ok(!signal.is_cancelled())
}

/// The shims and the DNS process of the program before this one are still children of this process.
fn reap_inherited_children() {
    let own = std::process::id().to_string();
    let is_child = |id: &i32| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        stat.rsplit_once(')').and_then(|(_, fields)| fields.split_ascii_whitespace().nth(1)) == Some(&own)
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    for id in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_child) {
        let reaper = std::thread::Builder::new().stack_size(REAPER_STACK_BYTES);
        if let Err(error) = reaper.spawn(move || waitpid(Pid::from_raw(id), None)) {
            tracing::warn!(%error, id, "a child process will stay a zombie when it ends");
        }
    }
}

/// Lets an upgrade or a rollout stop a service as a signal does, and then start it again.
#[derive(Clone, Debug)]
pub struct Restart {
    pub(crate) programs: Programs,
    settings: Arc<Keeper>,
    keeps_binary: Arc<AtomicBool>,
    signal: CancellationToken,
    stop: CancellationToken,
}

impl Restart {
    /// For the service in this directory, which ends for good at `signal`.
    pub fn new(service_dir: &Path, signal: CancellationToken) -> Self {
        let settings = Arc::new(Keeper::new(service_dir));
        Self {
            programs: Programs::of(service_dir),
            settings,
            keeps_binary: Arc::default(),
            stop: signal.child_token(),
            signal,
        }
    }

    /// The service's settings.
    pub fn settings(&self) -> &Arc<Keeper> {
        &self.settings
    }

    /// The coming restart is no upgrade.
    pub(crate) fn keep_binary(&self) {
        self.keeps_binary.store(true, Ordering::Relaxed);
    }

    /// Tells the service to stop, for either reason.
    pub fn stop(&self) -> CancellationToken {
        self.stop.child_token()
    }

    pub(crate) fn begin(&self) {
        systemd::stay_active();
        self.stop.cancel();
    }

    /// Called with the result of the stopped service. If an upgrade stopped it, this process becomes the selected binary.
    /// If it has failed with new settings, it starts again with the last ones, so that no service manager is needed for that.
    pub fn finish(&self, ended: Result<()>) -> Result<()> {
        if let Err(error) = &ended
            && self.settings.trial().is_some()
            && self.settings.fail_turn(&failure_text(error))
        {
            self.keep_binary();
            self.begin();
        }
        if is_test_run() || !self.stop.is_cancelled() {
            return ended;
        }
        if self.signal.is_cancelled() {
            // An orderly stop is no crash, however short the run.
            drop(State::update(&self.programs.dir, |state| state.starts = 0));
            return ended;
        }
        if let Err(error) = ended {
            tracing::warn!(error = format!("{error:#}"), "the service did not stop cleanly");
        }
        Err(if self.keeps_binary.load(Ordering::Relaxed) { execute_own() } else { execute_selected(&self.programs) })
    }
}
