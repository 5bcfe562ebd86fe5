//! Whole rollouts against services that obey their orders at once.

use super::*;

const SETTINGS: i64 = 7;

struct Cluster {
    plan: Option<Rollout>,
    facts: Facts,
    revision: i64,
    /// The machines that take no order.
    deaf: Vec<&'static str>,
    /// The machines whose turns fail.
    failing: Vec<&'static str>,
    log: Vec<String>,
}

fn options() -> Options {
    Options { timeout_seconds: 60, ..Options::default() }
}

impl Cluster {
    /// Led by m1. The master m2 has no agent.
    fn new() -> Self {
        let masters = ["m2", "m3", "m1"].map(|name| Service::Master(name.into()));
        let nodes = ["m1", "m3", "w1"].map(|name| Service::Node(name.into()));
        let report = Report { is_ready: true, can_reboot: true, revision: SETTINGS, ..Report::default() };
        let services = masters.into_iter().chain(nodes).map(|service| (service, Some(report.clone()))).collect();
        let facts = Facts { services, ..Facts::default() };
        Self { plan: None, facts, revision: 0, deaf: vec![], failing: vec![], log: vec![] }
    }

    fn request(&mut self, request: Request, vital: &[String]) -> Result<(), String> {
        let (Request::Start(action, _) | Request::Cancel(action)) = &request;
        self.revision += 1;
        let fresh = Rollout::new(*action, 1, self.revision, 60);
        let plan = decide(request, self.plan.clone(), fresh, &self.facts, vital).map_err(|it| it.to_string())?;
        self.plan = Some(plan);
        Ok(())
    }

    fn reports(&mut self) -> impl Iterator<Item = &mut Report> {
        self.facts.services.iter_mut().filter_map(|(_, report)| report.as_mut())
    }

    fn obey(&mut self, plan: &Rollout) {
        for (service, report) in self.facts.services.iter_mut().filter(|(it, _)| !self.deaf.contains(&it.name())) {
            let report = report.as_mut().unwrap();
            let Some(task) = plan.task(service).filter(|it| it.turn != report.turn && it.boot == report.boot) else {
                continue;
            };
            report.turn = task.turn;
            report.failure = self.failing.contains(&service.name()).then(|| "it failed".to_owned());
            if report.failure.is_none() {
                report.is_outdated = false;
                report.boot.extend((task.action == Action::Reboot).then_some('+'));
                self.log.push(service.name().to_owned());
            }
        }
    }

    /// Lets some seconds pass, and returns what has happened.
    fn run(&mut self, seconds: u32) -> String {
        self.facts.waited = Duration::ZERO;
        for _ in 0..seconds {
            let plan = self.plan.clone().unwrap();
            self.obey(&plan);
            self.revision += 1;
            let step = plan.step(&self.facts, SETTINGS, self.revision);
            self.facts.waited += Duration::from_secs(1);
            match &step {
                Step::Drain(_) => self.log.push("drain".to_owned()),
                Step::TakeBack(_) => self.log.push("back".to_owned()),
                _ => {}
            }
            if let Step::Store(next) | Step::Drain(next) | Step::Release(next) | Step::TakeBack(next) = step {
                self.plan = Some(next);
                self.facts.waited = Duration::ZERO;
            }
            if self.log.last().is_some_and(|last| last == "back") {
                break;
            }
        }
        std::mem::take(&mut self.log).join(" ")
    }

    fn start(&mut self, action: Action, options: Options) -> String {
        self.request(Request::Start(action, options), &[]).unwrap();
        self.run(600)
    }

    fn summary(&self) -> String {
        self.plan.as_ref().unwrap().summary()
    }

    fn lose(&mut self, master: &str) {
        self.facts.problems.push((Service::Master(master.into()), format!("{master} does not respond")));
    }
}

#[test]
fn each_machine_reboots_once_after_its_drain_and_the_leader_is_the_last_master() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.start(Action::Reboot, options()), "m2 drain m3 drain m1 drain w1");
    assert_eq!(cluster.summary(), "The reboot is complete.");
    assert_eq!(cluster.start(Action::Restart, options()), "m2 m3 m1 m1 m3 w1");
    assert_eq!(cluster.start(Action::Reboot, Options { machines: ["w1".to_owned()].into(), ..options() }), "drain w1");
}

#[test]
fn it_stops_at_a_machine_that_does_not_return_and_does_not_reboot_it_again() {
    let mut cluster = Cluster::new();
    cluster.deaf = vec!["m3"];
    assert_eq!(cluster.start(Action::Reboot, options()), "m2 drain");
    assert!(cluster.summary().contains("after 60 s, node m3 has not come back"));
    assert!(cluster.request(Request::Start(Action::Restart, options()), &[]).unwrap_err().contains("--cancel"));

    cluster.deaf.clear();
    assert_eq!(cluster.run(600), "", "a plan that has stopped gives no order");
    cluster.reports().nth(4).unwrap().boot = "late".to_owned();
    assert_eq!(cluster.start(Action::Reboot, options()), "drain m1 drain w1");
}

#[test]
fn a_cancelled_or_skipped_order_is_withdrawn() {
    let skipping = Request::Start(Action::Reboot, Options { skipped: ["m2".to_owned()].into(), ..options() });
    for (request, rest) in [(Request::Cancel(Action::Reboot), ""), (skipping, "drain m3 drain m1 drain w1")] {
        let mut cluster = Cluster::new();
        cluster.deaf = vec!["m2"];
        cluster.request(Request::Start(Action::Reboot, options()), &[]).unwrap();
        cluster.run(9);

        cluster.deaf.clear();
        cluster.request(request, &[]).unwrap();
        assert_eq!(cluster.run(600), rest);
        assert!(!cluster.plan.unwrap().is_open());
    }
}

#[test]
fn nobody_acts_while_another_master_is_unhealthy() {
    let mut cluster = Cluster::new();
    cluster.deaf = vec!["m2"];
    cluster.request(Request::Start(Action::Reboot, options()), &[]).unwrap();
    cluster.run(9);
    cluster.lose("m3");
    cluster.run(1);

    cluster.deaf.clear();
    assert_eq!(cluster.run(600), "");
    assert!(cluster.summary().contains("m3 does not respond"));
}

#[test]
fn a_reboot_that_cannot_work_is_refused_before_anything_changes() {
    let mut cluster = Cluster::new();
    let vital = ["m1".to_owned()];
    let reboot = |options| Request::Start(Action::Reboot, options);
    assert!(cluster.request(reboot(options()), &vital).unwrap_err().contains("--allow-downtime"));
    let unknown = Options { machines: ["w9".to_owned()].into(), ..options() };
    assert!(cluster.request(reboot(unknown), &[]).unwrap_err().contains("no machine \"w9\""));

    cluster.reports().last().unwrap().can_reboot = false;
    assert!(
        cluster
            .request(reboot(options()), &[])
            .unwrap_err()
            .contains("--reboot-command, or leave it out with --skip w1")
    );
    assert_eq!(cluster.plan, None);
    let allowed = Options { allows_downtime: true, skipped: ["w1".to_owned()].into(), ..options() };
    assert_eq!(cluster.request(reboot(allowed), &vital), Ok(()));
}

#[test]
fn a_stopped_reboot_names_the_command_that_resumes_it() {
    let mut cluster = Cluster::new();
    let reboot = |options| Request::Start(Action::Reboot, options);
    let of_w1 = Options { machines: ["w1".to_owned()].into(), ..options() };
    let of_nobody = Options { skipped: of_w1.machines.clone(), ..of_w1.clone() };
    assert!(cluster.request(reboot(of_nobody.clone()), &[]).unwrap_err().contains("leaves no machine"));

    cluster.deaf = vec!["w1"];
    cluster.request(reboot(of_w1), &[]).unwrap();
    cluster.run(600);
    assert!(cluster.plan.as_ref().unwrap().summary().contains("Repeat `kontiki reboot w1`"));
    assert!(cluster.request(reboot(options()), &[]).unwrap_err().contains("repeat `kontiki reboot w1`"));
    assert_eq!(cluster.request(reboot(of_nobody), &[]), Ok(()));
}

#[test]
fn settings_reach_those_that_need_them_and_are_taken_back_once() {
    let mut cluster = Cluster::new();
    cluster.reports().take(3).for_each(|report| report.is_outdated = true);
    cluster.failing = vec!["m3"];
    cluster.plan = Some(Rollout { can_take_back: true, ..Rollout::new(Action::Configure, 1, 0, 60) });
    assert_eq!(cluster.run(600), "m2 back");

    cluster.reports().enumerate().for_each(|(at, report)| report.is_outdated = at == 0);
    cluster.reports().last().unwrap().revision = 0;
    assert_eq!(cluster.run(600), "m2", "a silent node holds nothing up");
    assert_eq!(cluster.summary(), "the change of settings was taken back: master m3: it failed");
}

#[test]
fn format_40_opens() {
    let plan: Rollout = serde_json::from_str(include_str!("../../../../testing/fixtures/format-40/plan.json")).unwrap();
    assert_eq!(plan.task(&Service::Node("w1".into())).unwrap().turn, 712);
    let report = include_str!("../../../../testing/fixtures/format-40/report.json");
    assert_eq!(serde_json::from_str::<Report>(report).unwrap().boot, plan.turn.unwrap().boot);
}
