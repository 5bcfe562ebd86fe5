//! The part of a master or an agent that asks for its order, carries it out, and reports.

use std::{convert::Infallible, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use clap::{Args, builder::NonEmptyStringValueParser};
use futures_util::TryStreamExt as _;
use http_body_util::BodyExt as _;
use kontiki_access::api_access::ApiAccess;
use rand::seq::SliceRandom as _;
use store::command::FEATURE_LEVEL;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    launcher::{Restart, is_test_run},
    programs::{OWN_FILE, Programs, ReceiveError},
    protocol::{Description, Digest, Order, PROGRAMS_PATH, Report, Task, architecture, failure_text},
    rollout,
    state::{Binary, State},
};

mod turns;

/// How often a service asks for its order while an upgrade moves.
const PAUSE: Duration = Duration::from_millis(500);
/// Before the masters are asked for a binary again; most nodes of a large cluster wait for their turn.
const DOWNLOAD_PAUSE: Duration = Duration::from_secs(3);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new binary must stay ready to pass its test run.
const READY_FOR: Duration = Duration::from_secs(3);
/// A run of this length is not part of a crash loop.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// What differs between a master and an agent.
pub trait Link: Sync {
    /// How often to ask for an order while no upgrade moves.
    const IDLE_PAUSE: Duration;
    /// Whether it also keeps the binaries of other architectures, to pass them on.
    const SERVES_BINARIES: bool;

    /// Delivers the report, if there is one, and returns the order, if there has ever been an upgrade.
    fn exchange(&self, report: Option<&Report>) -> impl Future<Output = Result<Option<Order>>> + Send;

    /// The same for the rollouts of settings, restarts and reboots.
    fn check_in(&self, report: &rollout::Report) -> impl Future<Output = Result<rollout::Order>> + Send;

    /// The masters to download from.
    fn access(&self) -> Result<ApiAccess>;

    /// Whether the service does its work.
    fn is_ready(&self) -> bool;

    /// Fails if the service would be worse off with this binary, which then does not pass its test run.
    fn check_stored_data(&self) -> Result<()> {
        Ok(())
    }
}

/// The flags by which a machine decides what its cluster may do to it. They are never shared.
#[derive(Args, Clone, Debug)]
pub struct FollowerArgs {
    /// Refuse the binaries of `kontiki upgrade`; this machine is then upgraded by hand
    #[arg(long)]
    disable_upgrade: bool,
    /// The shell command by which `kontiki reboot` reboots this machine [default: systemctl reboot, for a service of systemd]
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    reboot_command: Option<String>,
}

/// Follows orders until one of them restarts the service.
pub async fn follow(link: &impl Link, restart: Restart, args: FollowerArgs) -> Infallible {
    let programs = restart.programs.clone();
    if is_test_run() {
        prove_ready(link, true).await;
        let recorded = match link.check_stored_data() {
            Ok(()) => {
                tracing::info!("this binary has passed its test run, and restarts in place of the former");
                State::update(&programs.dir, State::accept)
            }
            Err(error) => State::update(&programs.dir, |state| state.reject(failure_text(&error))),
        };
        if let Err(error) = recorded {
            tracing::error!(error = format!("{error:#}"), "cannot record the result of this test run");
        }
    } else {
        let refuses = args.disable_upgrade;
        let upgrades = Follower { link, programs, refuses, own: None, fetched: None, failure: None, cleaned: None };
        tokio::select! {
            () = upgrades.run() => {}
            () = turns::run(link, restart.settings(), args.reboot_command.as_deref()) => restart.keep_binary(),
        }
    }
    restart.begin();
    std::future::pending().await
}

/// Returns when the service has been ready for a while, and with `needs_orders` also able to get those of an upgrade.
async fn prove_ready(link: &impl Link, needs_orders: bool) {
    let mut since = None;
    loop {
        let has_orders =
            !needs_orders || matches!(timeout(EXCHANGE_TIMEOUT, link.exchange(None)).await, Ok(Ok(Some(_))));
        let works = has_orders && link.is_ready();
        since = works.then(|| since.unwrap_or_else(Instant::now));
        if since.is_some_and(|since| since.elapsed() >= READY_FOR) {
            return;
        }
        sleep(PAUSE).await;
    }
}

struct Follower<'a, L> {
    link: &'a L,
    programs: Programs,
    refuses: bool,
    /// Computed at the first need, since that reads the whole binary.
    own: Option<Digest>,
    /// The binary that passed the checks in an attempt.
    fetched: Option<(i64, Binary)>,
    failure: Option<(i64, String)>,
    /// The attempt in which the unused binaries were last removed, and whether the new ones counted as used.
    cleaned: Option<(i64, bool)>,
}

impl<L: Link> Follower<'_, L> {
    /// Returns when the service is to restart.
    async fn run(mut self) {
        let (mut report, mut started) = (None, Some(Instant::now()));
        loop {
            if started.take_if(|at| at.elapsed() >= STABLE_AFTER).is_some() {
                drop(State::update(&self.programs.dir, |state| state.starts = 0));
            }
            let Ok(Ok(Some(order))) = timeout(EXCHANGE_TIMEOUT, self.link.exchange(report.as_ref())).await else {
                let is_first_contact = started.is_some() && self.programs.running().is_some();
                sleep(if report.is_some() || is_first_contact { PAUSE } else { L::IDLE_PAUSE }).await;
                continue;
            };
            // A download takes a while, so the leader first hears that this service is there.
            let is_known = !order.is_open || report.as_ref().is_some_and(|it: &Report| it.attempt == order.attempt);
            if is_known && self.failure.as_ref().is_none_or(|(attempt, _)| *attempt != order.attempt) {
                match self.obey(&order).await {
                    Ok(true) => return,
                    Ok(false) => {}
                    Err(error) => self.fail(&order, &error),
                }
            }
            let next = if order.is_open { Some(self.report(&order).await) } else { None };
            if std::mem::replace(&mut report, next) == report {
                sleep(if order.is_moving { PAUSE } else { L::IDLE_PAUSE }).await;
            }
        }
    }

    fn fail(&mut self, order: &Order, error: &anyhow::Error) {
        let failure = failure_text(error);
        if self.failure.replace((order.attempt, failure.clone())).is_none_or(|(_, last)| last != failure) {
            tracing::error!(error = failure, "cannot take part in the upgrade");
        }
    }

    async fn own(&mut self) -> Result<Digest> {
        let digest = match self.own.take().or_else(|| self.programs.running()) {
            Some(digest) => digest,
            None => tokio::task::spawn_blocking(|| Digest::of_file(Path::new(OWN_FILE))).await??,
        };
        Ok(self.own.insert(digest).clone())
    }

    async fn report(&mut self, order: &Order) -> Report {
        let mut report = Report {
            attempt: order.attempt,
            version: Description::own().version,
            is_ready: self.link.is_ready(),
            refuses: self.refuses,
            has_fetched: self.fetched.as_ref().is_some_and(|(attempt, _)| *attempt == order.attempt),
            ..Report::default()
        };
        match self.own().await.and_then(|own| Ok((own, State::load(&self.programs.dir)?))) {
            Ok((own, state)) => {
                report.has_switched = order.binaries.get(architecture()) == Some(&own);
                report.can_return = state.upgrade == order.upgrade && state.former.is_some();
                report.failure = state.failure.filter(|_| state.attempt == order.attempt);
            }
            Err(error) => self.fail(order, &error),
        }
        let failure = self.failure.clone().filter(|(attempt, _)| *attempt == order.attempt);
        Report { failure: report.failure.or(failure.map(|(_, failure)| failure)), ..report }
    }

    /// True if the service is to restart.
    async fn obey(&mut self, order: &Order) -> Result<bool> {
        let mut has_missed_rollback = false;
        let state = State::update(&self.programs.dir, |state| has_missed_rollback = state.follow(order))?;
        if has_missed_rollback {
            return self.go_back().await;
        }
        // A master that is catching up may still give the order of an earlier upgrade.
        if order.upgrade < state.upgrade || (state.attempt == order.attempt && state.failure.is_some()) {
            return Ok(false);
        }
        match order.task {
            Task::Return if state.former.is_some() => self.go_back().await,
            Task::Return | Task::Finish => self.clean(order, &state).await.map(|()| false),
            Task::Fetch | Task::Switch if !self.refuses => match self.fetch(order, &state).await? {
                Some(binary) if order.task == Task::Switch => self.switch(order, binary).await,
                _ => Ok(false),
            },
            Task::Fetch | Task::Switch | Task::Wait => Ok(false),
        }
    }

    async fn go_back(&self) -> Result<bool> {
        tracing::info!("returning to the former binary");
        let change = |state: &mut State| {
            state.disregard_installed();
            state.go_back();
        };
        let dir = self.programs.dir.clone();
        tokio::task::spawn_blocking(move || State::update(&dir, change)).await?.map(|_| true)
    }

    async fn clean(&mut self, order: &Order, state: &State) -> Result<()> {
        let wants_new = matches!(order.task, Task::Fetch | Task::Switch);
        if self.cleaned.replace((order.attempt, wants_new)) == Some((order.attempt, wants_new)) {
            return Ok(());
        }
        let mut kept: Vec<&Digest> = order.binaries.values().filter(|_| wants_new).collect();
        kept.extend(state.selected.iter().chain(&state.former).map(|binary| &binary.digest));
        self.programs.remove_except(&kept).await.context("cannot remove unused binaries")
    }

    /// This machine's new binary, checked; `None` while no master sends it.
    async fn fetch(&mut self, order: &Order, state: &State) -> Result<Option<Binary>> {
        if let Some((_, binary)) = self.fetched.as_ref().filter(|(attempt, _)| *attempt == order.attempt) {
            return Ok(Some(binary.clone()));
        }
        let digest = order.binaries.get(architecture()).with_context(|| {
            let given: Vec<&str> = order.binaries.keys().map(String::as_str).collect();
            format!("this machine needs a package for {}, not {}: name one", architecture(), given.join(" or "))
        })?;
        self.clean(order, state).await?;
        for wanted in order.binaries.values() {
            let is_needed = L::SERVES_BINARIES || wanted == digest;
            if is_needed && !self.programs.path(wanted).exists() && !self.download(wanted).await? {
                return Ok(None);
            }
        }
        let description = self.programs.describe(digest).await?;
        // A node that was left out of upgrades has data of a lower level than the cluster.
        description.check(order.feature_level.min(FEATURE_LEVEL).max(state.feature_level))?;
        let own = self.own().await?;
        self.programs.keep_own(&own).await?;
        let binary = Binary { digest: digest.clone(), version: description.version };
        self.fetched = Some((order.attempt, binary.clone()));
        Ok(Some(binary))
    }

    /// False if no master sends it now.
    async fn download(&self, digest: &Digest) -> Result<bool> {
        let access = self.link.access()?;
        let mut addresses = access.addresses().await.unwrap_or_default();
        addresses.shuffle(&mut rand::rng());
        for address in addresses {
            let error = match access.get(address, &format!("{PROGRAMS_PATH}{digest}")).await {
                Err(error) => error,
                Ok(response) => {
                    let pieces = response.into_body().into_data_stream().map_err(anyhow::Error::from);
                    match self.programs.receive(digest, pieces).await {
                        Ok(()) => return Ok(true),
                        Err(ReceiveError::Disk(error)) => return Err(error),
                        Err(ReceiveError::Transfer(error)) => error,
                    }
                }
            };
            tracing::info!(%address, reason = format!("{error:#}"), "a master did not send the new binary");
        }
        sleep(DOWNLOAD_PAUSE).await;
        Ok(false)
    }

    async fn switch(&mut self, order: &Order, new: Binary) -> Result<bool> {
        let own = Binary { digest: self.own().await?, version: Description::own().version };
        if own.digest == new.digest {
            return Ok(false);
        }
        tracing::info!(version = new.version, "stopping for a test run of the new binary");
        let is_installed = self.programs.running().is_none();
        State::update(&self.programs.dir, |state| {
            if is_installed {
                state.installed = Some(own.digest.clone());
                state.note_installed_path();
                state.note_digest(Path::new(OWN_FILE), own.digest.clone());
            }
            (state.selected, state.candidate, state.failure) = (Some(own), Some(new), None);
            (state.upgrade, state.attempt) = (order.upgrade, order.attempt);
            state.timeout_seconds = order.timeout_seconds;
        })?;
        Ok(true)
    }
}
