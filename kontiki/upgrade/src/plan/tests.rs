//! Whole upgrades against services that obey their orders at once.

use super::*;
use crate::protocol::Digest;

struct Cluster {
    plan: Option<Plan>,
    facts: Facts,
    revision: i64,
    silent: Vec<&'static str>,
    crashing: Vec<&'static str>,
    restarts: Vec<String>,
    level_rose: bool,
}

fn settings(digit: &str) -> Settings {
    let binaries = [("amd64".to_owned(), Digest::try_from(digit.repeat(64)).unwrap())].into();
    Settings { binaries, timeout_seconds: 60, trial_seconds: Some(3600), ..Settings::default() }
}

fn name(service: &Service) -> &str {
    let (Service::Master(name) | Service::Node(name)) = service;
    name
}

impl Cluster {
    /// Led by m1.
    fn new() -> Self {
        let masters = ["m2", "m3", "m1"].map(|name| Service::Master(name.into()));
        let services = masters.into_iter().chain(["w1", "w2"].map(|name| Service::Node(name.into())));
        let facts = Facts { services: services.map(|service| (service, None)).collect(), ..Facts::default() };
        Self { plan: None, facts, revision: 0, silent: vec![], crashing: vec![], restarts: vec![], level_rose: false }
    }

    fn refusing(name: &str) -> Self {
        let mut cluster = Self::new();
        let (_, report) = cluster.facts.services.iter_mut().find(|(it, _)| self::name(it) == name).unwrap();
        *report = Some(Report { refuses: true, ..Report::default() });
        cluster
    }

    fn ask(&mut self, request: Request) -> Result<(), String> {
        self.revision += 1;
        let plan = decide(request, self.plan.clone(), &self.facts, self.revision).map_err(|it| it.to_string())?;
        self.plan = Some(plan);
        Ok(())
    }

    fn obey(&mut self, plan: &Plan) {
        for (service, report) in self.facts.services.iter_mut().filter(|(it, _)| !self.silent.contains(&name(it))) {
            let (task, report) = (plan.order(service, 1).task, report.get_or_insert_default());
            report.failure.take_if(|_| report.attempt != plan.attempt);
            (report.attempt, report.is_ready) = (plan.attempt, true);
            match task {
                Task::Fetch => report.has_fetched = !report.refuses,
                Task::Switch if self.crashing.contains(&name(service)) => report.failure = Some("it crashed".into()),
                Task::Switch | Task::Return if report.can_return == (task == Task::Return) => {
                    (report.has_switched, report.can_return) = (task == Task::Switch, task == Task::Switch);
                    self.restarts.push(name(service).to_owned());
                }
                Task::Finish => report.can_return = false,
                _ => {}
            }
        }
    }

    /// Lets ten minutes pass, and returns who has restarted.
    fn run(&mut self) -> String {
        self.facts.waited = Duration::ZERO;
        for _ in 0..600 {
            let plan = self.plan.clone().unwrap();
            self.obey(&plan);
            let step = plan.step(&self.facts);
            self.level_rose |= matches!(step, Step::Commit(_));
            self.facts.waited += Duration::from_secs(1);
            if let Step::Store(next) | Step::Commit(next) = step {
                (self.plan, self.facts.waited) = (Some(next), Duration::ZERO);
            }
        }
        std::mem::take(&mut self.restarts).join(" ")
    }

    fn run_after(&mut self, request: Request) -> String {
        self.ask(request).unwrap();
        self.run()
    }

    fn state(&self) -> (Phase, &str) {
        let plan = self.plan.as_ref().unwrap();
        (plan.phase, plan.stopped.as_deref().unwrap_or_default())
    }

    fn lose(&mut self, master: &'static str) {
        self.facts.problems.push((Service::Master(master.into()), format!("{master} does not respond")));
    }
}

#[test]
fn the_leader_is_the_last_master_and_the_level_rises_after_the_trial() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.run_after(Request::Start(settings("a"))), "m2 m3 m1 w1 w2");
    assert_eq!((cluster.state(), cluster.level_rose), ((Phase::Trial, ""), false));
    assert!(cluster.ask(Request::Start(settings("b"))).unwrap_err().contains("another package is open"));

    cluster.facts.now += SignedDuration::from_hours(1);
    cluster.lose("m3");
    cluster.run();
    assert_eq!(cluster.state(), (Phase::Trial, ""), "an unhealthy master delays the commit");
    cluster.facts.problems.clear();
    cluster.run();
    assert_eq!((cluster.state(), cluster.level_rose), ((Phase::Committed, ""), true));
    assert!(cluster.ask(Request::Rollback).unwrap_err().contains("is committed"));
}

#[test]
fn a_rollback_begins_with_the_nodes_and_passes_over_a_silent_one() {
    let mut cluster = Cluster::new();
    assert!(cluster.ask(Request::Rollback).unwrap_err().contains("no upgrade"));
    cluster.run_after(Request::Start(settings("a")));
    cluster.silent = vec!["w1"];
    assert_eq!(cluster.run_after(Request::Rollback), "w2 m2 m3 m1");
    assert_eq!((cluster.state(), cluster.level_rose), ((Phase::RolledBack, ""), false));
    cluster.silent.clear();
    assert_eq!(cluster.run(), "w1");
}

#[test]
fn a_failure_stops_the_upgrade_until_it_is_resumed() {
    let mut cluster = Cluster::new();
    cluster.crashing = vec!["m3"];
    assert_eq!(cluster.run_after(Request::Start(settings("a"))), "m2");
    assert_eq!(cluster.state(), (Phase::Upgrading, "master m3: it crashed"));
    assert!(cluster.ask(Request::Commit).unwrap_err().contains("not every machine"));
    assert!(cluster.ask(Request::Start(settings("b"))).is_err(), "m2 would lose its former binary");
    cluster.crashing.clear();
    assert_eq!(cluster.run_after(Request::Start(settings("a"))), "m3 m1 w1 w2");
    assert_eq!(cluster.plan.as_ref().unwrap().id, 1);
}

#[test]
fn another_package_may_follow_one_that_changed_nothing() {
    let mut cluster = Cluster::new();
    cluster.crashing = vec!["m2"];
    assert_eq!(cluster.run_after(Request::Start(settings("a"))), "");
    cluster.crashing.clear();
    assert_eq!(cluster.run_after(Request::Start(settings("b"))), "m2 m3 m1 w1 w2");
}

#[test]
fn nothing_restarts_until_all_have_the_binary_and_all_masters_are_healthy() {
    let mut cluster = Cluster::new();
    cluster.silent = vec!["w2"];
    assert_eq!(cluster.run_after(Request::Start(settings("a"))), "");
    assert_eq!(cluster.state().1, "after 150 s, node w2 does not report; leave it out with --skip w2");

    let without = Settings { skipped: ["w2".to_owned()].into(), ..settings("a") };
    cluster.ask(Request::Start(without.clone())).unwrap();
    cluster.lose("m1");
    assert_eq!((cluster.run().as_str(), cluster.state().1), ("", "after 150 s, m1 does not respond"));
    assert!(cluster.ask(Request::Check(without.clone())).unwrap_err().contains("m1 does not respond"));
    cluster.facts.problems.clear();
    assert_eq!(cluster.run_after(Request::Start(without)), "m2 m3 m1 w1");
}

#[test]
fn a_download_may_take_longer_than_a_restart() {
    let mut cluster = Cluster::new();
    cluster.ask(Request::Start(settings("a"))).unwrap();
    cluster.facts.services[0].1 = Some(Report { attempt: 1, ..Report::default() });
    cluster.facts.waited = TRANSFER_TIMEOUT / 2;
    let plan = cluster.plan.unwrap();
    assert_eq!(plan.step(&cluster.facts), Step::Wait(5));
    cluster.facts.waited = TRANSFER_TIMEOUT;
    assert!(matches!(plan.step(&cluster.facts), Step::Store(Plan { stopped: Some(_), .. })));
}

#[test]
fn a_rollback_restarts_no_healthy_master_while_another_is_unhealthy() {
    let mut cluster = Cluster::new();
    cluster.run_after(Request::Start(settings("a")));
    cluster.lose("m3");
    assert_eq!(cluster.run_after(Request::Rollback), "w1 w2 m3");
    cluster.facts.problems.clear();
    assert_eq!(cluster.run_after(Request::Rollback), "m2 m1");
}

#[test]
fn a_refusing_node_is_left_out_and_a_refusing_master_stops_the_upgrade() {
    assert_eq!(Cluster::refusing("w1").run_after(Request::Start(settings("a"))), "m2 m3 m1 w2");
    let mut cluster = Cluster::refusing("m1");
    assert_eq!(cluster.run_after(Request::Start(settings("a"))), "");
    assert!(cluster.state().1.starts_with("master m1 has --disable-upgrade"));
}

#[test]
fn the_level_rises_only_when_no_master_can_return() {
    let mut cluster = Cluster::new();
    cluster.run_after(Request::Start(settings("a")));
    cluster.silent = vec!["m3"];
    cluster.run_after(Request::Commit);
    assert_eq!((cluster.state().0, cluster.level_rose), (Phase::Committing, false));
    assert!(cluster.ask(Request::Rollback).is_err(), "the others have forgotten their former binaries");
    cluster.silent.clear();
    cluster.run_after(Request::Commit);
    assert!(cluster.level_rose);
}

#[test]
fn a_failure_during_the_trial_prevents_the_commit() {
    let mut cluster = Cluster::new();
    cluster.run_after(Request::Start(settings("a")));
    cluster.facts.services[4].1.as_mut().unwrap().failure = Some("it crashed".into());
    cluster.facts.now += SignedDuration::from_hours(2);
    cluster.run();
    assert_eq!((cluster.state(), cluster.level_rose), ((Phase::Trial, "node w2: it crashed"), false));
}

#[test]
fn an_upgrade_by_hand_is_committed_by_the_command() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.run_after(Request::Commit), "");
    assert_eq!((cluster.state(), cluster.level_rose), ((Phase::Committed, ""), true));
}

#[test]
fn a_trial_does_not_end_while_a_master_runs_its_former_binary() {
    let mut cluster = Cluster::new();
    cluster.run_after(Request::Start(settings("a")));
    let report = cluster.facts.services[0].1.as_mut().unwrap();
    (report.has_switched, report.can_return) = (false, false);
    cluster.facts.now += SignedDuration::from_hours(2);
    cluster.run();
    assert_eq!(cluster.state(), (Phase::Trial, "master m2 does not run the new binary"));
    assert_eq!(cluster.run_after(Request::Rollback), "w1 w2 m3 m1");
}

#[test]
fn no_node_holds_up_a_rollback() {
    for failure in [None, Some("its disk is full".to_owned())] {
        let mut cluster = Cluster::new();
        cluster.run_after(Request::Start(settings("a")));
        cluster.ask(Request::Rollback).unwrap();
        let report = cluster.facts.services[3].1.as_mut().unwrap();
        (report.attempt, report.failure, cluster.silent) = (cluster.revision, failure, vec!["w1"]);
        assert_eq!((cluster.run().as_str(), cluster.state()), ("w2 m2 m3 m1", (Phase::RolledBack, "")));
    }
}

#[test]
fn a_rollback_that_needs_no_master_still_waits_for_the_reports_of_nodes() {
    let mut cluster = Cluster::new();
    cluster.run_after(Request::Start(settings("a")));
    cluster.ask(Request::Rollback).unwrap();
    for (_, report) in &mut cluster.facts.services[..3] {
        *report = Some(Report { attempt: cluster.revision, ..Report::default() });
    }
    cluster.facts.waited = Duration::ZERO;
    assert_eq!(cluster.plan.unwrap().step(&cluster.facts), Step::Wait(1));
}

#[test]
fn later_orders_name_the_upgrades_that_were_rolled_back() {
    let mut cluster = Cluster::new();
    for request in [Request::Start(settings("a")), Request::Rollback, Request::Commit, Request::Start(settings("b"))] {
        cluster.run_after(request);
    }
    assert_eq!(cluster.plan.unwrap().order(&Service::Node("w1".into()), 1).rolled_back, [1]);
}

#[test]
fn a_state_is_written_and_read_by_its_released_name() {
    for name in [
        "restarting",
        "committed",
        "no report",
        "failed",
        "on its former binary",
        "upgraded",
        "left out by its --disable-upgrade",
        "has the binary",
        "waiting",
    ] {
        assert_eq!(super::ServiceState::named(name).unwrap().to_string(), name);
    }
    assert_eq!(super::ServiceState::named("paused"), None);
}

#[test]
fn a_trial_that_began_under_a_clock_that_was_ahead_ends_in_time() {
    let mut cluster = Cluster::new();
    cluster.run_after(Request::Start(settings("a")));
    cluster.facts.now -= SignedDuration::from_hours(400 * 24);
    for (seconds, waits) in [(3599, true), (3600, false)] {
        cluster.facts.waited = Duration::from_secs(seconds);
        assert_eq!(matches!(cluster.plan.as_ref().unwrap().step(&cluster.facts), Step::Wait(_)), waits);
    }
}
