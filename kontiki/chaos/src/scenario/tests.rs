//! Files become the right steps, survive being saved, and are refused by field.

use super::*;
use crate::faults::{cuts::Direction, pods::network::question};

const WEB: &str = "mode: one, selector: {labelSelectors: {app: web}}";

fn read(kind: &str, spec: &str) -> Result<Scenario> {
    let file = tempfile::NamedTempFile::new()?;
    let version = if kind == "Scenario" { API_VERSION } else { chaos_mesh::API_VERSION };
    fs::write(
        &file,
        format!("{{apiVersion: {version}, kind: {kind}, metadata: {{namespace: shop}}, spec: {{{spec}}}}}"),
    )?;
    let scenario = Scenario::read(&[file.path().into()])?;
    scenario.steps.iter().try_for_each(|step| step.check(None))?;
    scenario.checks.iter().try_for_each(|check| check.check(None))?;
    Ok(scenario)
}

#[test]
fn mistakes_in_a_scenario_are_refused_by_field() {
    for (spec, named) in [
        ("steps: []", "steps: the scenario has none"),
        ("steps: [{fault: pod-paus}]", "steps[0].fault: there is no fault \"pod-paus\": did you mean pod-pause?"),
        ("steps: [{fault: pause, duration: 1s}]", "steps[0].duration: unknown field"),
        ("steps: [{fault: pause, for: soon}]", "steps[0].for: \"soon\" is not a duration"),
        ("steps: [{fault: pause, after: 5}]", "steps[0].after: \"5\" is not a duration of zero or more: write it like"),
        ("steps: {fault: pause}", "line 1: spec.steps: write a list"),
        ("steps: [pause]", "steps[0]: write a map"),
        ("steps: [{fault: pause, beside: maybe}]", "beside: write true or false"),
        ("steps: [{fault: pod-kill, victim: {pods: a}}]", "victim.pods: write a list"),
        ("steps: [{fault: pod-kill, victim: {labels: a=b, count: 0}}]", "victim.count: write a whole number"),
        ("steps: [{fault: pod-kill, victim: {labels: [a=b]}}]", "a selector like app=web, or a map like {app: web}"),
        ("steps: [{fault: pod-kill, victim: {labels: {matchLabels: {a: b}}}}]", "labels.matchLabels: write one value"),
        ("steps: [{fault: pause, for: 9999h}]", "at most 720h"),
        ("steps: [{fault: pod-delay, victim: {pods: [a]}}]", "delay: give a time like 50ms"),
        ("steps: [{fault: pod-stress, victim: {pods: [a]}, with: {memory: 128m}}]", "memory: give at least 1Mi"),
        (
            "steps: [{fault: pod-stress, victim: {pods: [a]}, with: {disk: 1, load: 5}}]",
            "load: pod-stress would not use it",
        ),
        (
            "steps: [{fault: pause}], checks: [{name: a, command: a, maxFailures: 101%}]",
            "maxFailures: write a percentage",
        ),
        ("steps: [{fault: pause}], checks: [{name: a, command: a, when: after, maxOutage: 1s}]", "during the faults"),
        ("steps: [{fault: pause}], checks: [{name: a, command: a, headers: {a: b}}]", "they are for http"),
        ("steps: [{fault: pause}], checks: [{name: a, http: 'http://a', maxLatency: 3s}]", "give a longer timeout"),
        ("steps: [{fault: power-off}]", "victim: power-off needs one"),
        ("steps: [{fault: kill-all, victim: {host: m1}}]", "victim: kill-all chooses its own"),
        ("steps: [{fault: pod-kill, victim: {}}]", "victim: give one of"),
        ("steps: [{fault: pod-kill, victim: {host: w1}}]", "victim: name pods"),
        ("steps: [{fault: pod-kill, victim: {labels: 'a in'}}]", "victim: labels"),
        ("steps: [{fault: pod-kill, victim: {pods: [a]}, with: {percent: 3}}]", "percent: pod-kill would not use it"),
        ("steps: [{fault: pod-loss, victim: {pods: [a]}}]", "percent: give a number"),
        ("steps: [{fault: pod-slow, victim: {pods: [a]}, with: {qdisc: none}}]", "cannot make the qdisc `none`"),
        ("steps: [{fault: dns-error, victim: {pods: [a]}, with: {patterns: ['*.a']}}]", "patterns: \"*.a\""),
        ("steps: [{fault: pause}], checks: [{name: a, http: 'https://a'}]", "http: begin it with"),
        ("steps: [{fault: pause}], checks: [{name: a, command: ' '}]", "one of http, command and job"),
        ("steps: [{fault: pause}], checks: [{name: a}]", "one of http, command and job"),
    ] {
        let error = format!("{:#}", read("Scenario", spec).unwrap_err());
        assert!(error.contains(named), "{spec}: {error}");
    }
}

#[test]
fn what_chaos_mesh_has_and_we_lack_is_refused_by_name() {
    for (kind, spec, named) in [
        ("IOChaos", "", "IOChaos is not supported: use PodChaos"),
        (
            "NetworkChaos",
            "action: loss, duration: 1s, WEB, loss: {loss: 25}",
            "loss: it must be text: put it in quotes",
        ),
        ("PodChaos", "action: pod-kill, WEB, gracePeriod: soon", "gracePeriod: write a whole number"),
        ("DNSChaos", "action: random, WEB", "action: random"),
        (
            "StressChaos",
            "duration: 1s, WEB, stressors: {cpu: {workers: 1, options: ['--vm 1']}}",
            "options: --vm is not",
        ),
        ("StressChaos", "duration: 1s, WEB, stressors: {}", "give cpu, memory or disk"),
        ("Schedule", "schedule: '0 9 * * *'", "even intervals"),
        ("Schedule", "schedule: '@hourly', type: IOChaos", "type: IOChaos is not supported"),
        ("StatusCheck", "type: HTTP", "only Continuous"),
        ("PodChaos", "action: pod-kill, WEB, remoteCluster: a", "remoteCluster: it is not supported"),
        ("PodChaos", "action: pod-kill, mode: all, selector: {nodes: [a]}", "selector: nodes: it is not"),
        ("PodChaos", "action: pod-failure, WEB", "give it a duration"),
        ("NetworkChaos", "action: partition, duration: 1s, WEB, loss: {loss: '1'}", "loss: it is not supported"),
        ("Workflow", "entry: a, templates: [{name: a}, {name: a}]", "templates: rename one a"),
        ("Workflow", "entry: a, templates: [{name: a, templateType: Task}]", "template a: templateType: Task"),
        ("Workflow", "entry: a, templates: [{name: a, templateType: Serial, children: [a]}]", "contain themselves"),
        ("Workflow", "entry: a, templates: [{name: a, templateType: Serial}, {name: b}]", "does not lead to b"),
    ] {
        let error = format!("{:#}", read(kind, &spec.replace("WEB", WEB)).unwrap_err());
        assert!(error.contains(named), "{spec}: {error}");
    }
}

#[test]
fn a_workflow_keeps_its_order_overlaps_and_deadlines() {
    let spec = "entry: all, templates: [\
        {name: all, templateType: Serial, children: [wait, both, wait, kill, wait]}, \
        {name: both, templateType: Parallel, deadline: 8s, children: [loss, later]}, \
        {name: later, templateType: Serial, children: [wait, kill]}, \
        {name: wait, templateType: Suspend, deadline: 2s}, \
        {name: kill, templateType: PodChaos, podChaos: {action: pod-kill, WEB}}, \
        {name: loss, templateType: NetworkChaos, deadline: 1m, networkChaos: {action: loss, loss: {loss: '25'}, WEB}}]";
    let Scenario { steps, length, .. } = read("Workflow", &spec.replace("WEB", WEB)).unwrap();
    let times =
        steps.iter().map(Step::planned).map(|it| (it.fault.name, it.at.as_secs(), it.lasts.as_secs(), it.beside));
    assert_eq!(Vec::from_iter(times), [("pod-loss", 2, 8, false), ("pod-kill", 2, 1, true), ("pod-kill", 2, 1, false)]);
    assert_eq!(
        (length.as_secs(), steps[0].with.percent, steps[0].with.direction),
        (15, Some(25.0), Some(Direction::Out))
    );
    let victim = steps[0].victim.clone().unwrap();
    assert_eq!((victim.labels.unwrap(), victim.namespaces), ("app=web".into(), vec!["shop".into()]));
}

#[test]
fn a_schedule_fires_until_its_deadline_or_three_times_and_overlaps_only_if_allowed() {
    let starts = |kind, spec: &str| {
        let steps = read(kind, &spec.replace("WEB", WEB)).unwrap().steps;
        Vec::from_iter(steps.iter().map(|step| (step.after.as_secs(), step.planned().lasts.as_secs(), step.beside)))
    };
    let failure = "type: PodChaos, podChaos: {action: pod-failure, duration: 90s, WEB}";
    assert_eq!(
        starts("Schedule", &format!("schedule: '*/5 * * * *', {failure}")),
        [(0, 90, false), (210, 90, false), (210, 90, false)]
    );
    assert_eq!(
        starts("Schedule", &format!("schedule: '@every 1m', {failure}")),
        [(0, 90, false), (30, 90, false), (30, 90, false)]
    );

    let schedule = format!("{{schedule: '@every 1m', concurrencyPolicy: Allow, {failure}}}");
    let workflow =
        format!("entry: a, templates: [{{name: a, templateType: Schedule, deadline: 100s, schedule: {schedule}}}]");
    assert_eq!(starts("Workflow", &workflow), [(0, 90, false), (60, 40, true)]);
}

#[test]
fn stress_and_a_status_check_become_a_step_and_a_check() {
    let spec = "entry: a, templates: [{name: a, templateType: Parallel, children: [up, hot]}, \
        {name: up, templateType: StatusCheck, deadline: 9s, statusCheck: {mode: Continuous, type: HTTP, intervalSeconds: 2, \
            http: {url: 'http://web', criteria: {statusCode: '204'}}}}, \
        {name: hot, templateType: StressChaos, deadline: 9s, stressChaos: {WEB, stressors: {memory: {workers: 2, size: 1GB}, \
            cpu: {workers: 1, load: 20, options: ['--cpu 2', '--timeout 5', '--hdd 1']}}}}]";
    let Scenario { steps, checks, .. } = read("Workflow", &spec.replace("WEB", WEB)).unwrap();
    let with = &steps[0].with;
    assert_eq!((with.cpu, with.load, with.disk, with.memory.as_deref()), (Some(2), Some(20), Some(1), Some("1GB")));
    assert_eq!(steps[0].lasts, Some(Duration::from_secs(5)));
    assert_eq!((checks[0].status, checks[0].max_outage), (Some(204), Some(Duration::from_secs(6))));
}

#[test]
fn a_small_file_cannot_expand_without_bound() {
    let level = |it: usize| {
        format!("{{name: t{it}, templateType: Parallel, children: [{}]}}, ", format!("t{},", it + 1).repeat(10))
    };
    let nested =
        format!("entry: t0, templates: [{}{{name: t12, templateType: Serial}}]", String::from_iter((0..12).map(level)));
    let kill = format!("{{schedule: '@every 1s', type: PodChaos, podChaos: {{action: pod-kill, {WEB}}}}}");
    let frequent =
        format!("entry: a, templates: [{{name: a, templateType: Schedule, deadline: 700h, schedule: {kill}}}]");
    for spec in [nested, frequent] {
        assert!(format!("{:#}", read("Workflow", &spec).unwrap_err()).contains("more than 1000"));
    }
    assert!(format!("{:#}", Scenario::read(&["/dev/zero".into()]).unwrap_err()).contains("larger than 8 MiB"));
}

#[test]
fn the_last_suspend_of_a_workflow_delays_the_next_document() {
    let wait = "{name: wait, templateType: Suspend, deadline: 5s}";
    let kill = format!("{{name: kill, templateType: PodChaos, podChaos: {{action: pod-kill, {WEB}}}}}");
    let all = "{name: all, templateType: Serial, children: [kill, wait]}";
    let documents = [
        (chaos_mesh::API_VERSION, "Workflow", format!("entry: all, templates: [{all}, {kill}, {wait}]")),
        (chaos_mesh::API_VERSION, "Workflow", format!("entry: wait, templates: [{wait}]")),
        (API_VERSION, "Scenario", "for: 1m, steps: [{fault: pause, after: 2s}]".to_owned()),
        (chaos_mesh::API_VERSION, "PodChaos", format!("action: pod-kill, {WEB}")),
    ];
    let texts =
        documents.map(|(version, kind, spec)| format!("apiVersion: {version}\nkind: {kind}\nspec: {{{spec}}}\n"));
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, texts.join("---\n")).unwrap();
    let steps = Scenario::read(&[file.path().into()]).unwrap().steps;
    assert_eq!(Vec::from_iter(steps.iter().map(|step| step.after.as_secs())), [0, 12, 0]);
}

#[test]
fn a_saved_scenario_is_read_back_the_same() {
    let spec = "promises: true, limits: {gap: 1500ms}, steps: [{fault: pause, for: 1.000000007s, pick: 18446744073709551615}], \
                checks: [{name: 'no', when: after, command: \"a\\n  b\\n\"}, {name: j, job: {volumes: [{emptyDir: {}}]}}]";
    let (scenario, file) = (read("Scenario", spec).unwrap(), tempfile::NamedTempFile::new().unwrap());
    scenario.save(file.path(), &["a comment".into()]).unwrap();
    assert_eq!(format!("{:?}", Scenario::read(&[file.path().into()]).unwrap()), format!("{scenario:?}"));
}

#[test]
fn ordinary_yaml_means_what_it_says() {
    let text = "\u{feff}# A comment.\n---
spec:
  for: 2d
  limits:
  checks:
  - {name: 01, command: true, limit: 1d}
  - {name: no, job: {hostNetwork: yes, volumes: [{configMap: {name: '0755', defaultMode: 0755}}]}}
  steps:
  - &first
    fault: pod-pause
    victim: {labels: {app: web, version: 1.10, canary: no}}
    for: 1d
    after: 0
    with:
  - {<<: *first, beside: on, victim: {pods: [007, y, 1_0, 0x1, 1e3]}}
  - {fault: kill, victim: {host: 01, labels: ~}, for: ~}
metadata: {namespace: 0042}
kind: Scenario
apiVersion: chaos.kontiki.io/v1
---\n";
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    let scenario = Scenario::read(&[file.path().into()]).unwrap();

    assert_eq!((scenario.namespace(), scenario.length), ("0042", Duration::from_hours(48)));
    assert_eq!([&scenario.checks[0].name, &scenario.checks[1].name], ["01", "no"]);
    let job = json!({"hostNetwork": true, "volumes": [{"configMap": {"name": "0755", "defaultMode": 0o755}}]});
    assert_eq!(scenario.checks[1].job, Some(job));

    let steps = &scenario.steps;
    let victim = |index: usize| steps[index].victim.clone().unwrap();
    assert_eq!((steps[0].lasts, steps[0].after), (Some(Duration::from_hours(24)), Duration::ZERO));
    assert_eq!(victim(0).labels.unwrap(), "app=web,canary=no,version=1.10");
    assert!(steps[1].beside && steps[1].lasts == steps[0].lasts && steps[2].lasts.is_none());
    assert_eq!(victim(1).pods, ["007", "y", "1_0", "0x1", "1e3"]);
    assert_eq!(victim(2).host.unwrap(), "01");

    scenario.save(file.path(), &[]).unwrap();
    assert_eq!(format!("{:?}", Scenario::read(&[file.path().into()]).unwrap()), format!("{scenario:?}"));
}

#[test]
fn a_mistake_in_a_later_document_names_its_line_in_the_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!("# One.\n---\n---\napiVersion: {API_VERSION}\nkind: Scenario\nspec:\n  promises: surely\n");
    fs::write(&file, text).unwrap();
    let error = format!("{:#}", Scenario::read(&[file.path().into()]).unwrap_err());
    assert_eq!(error, format!("{}: line 7: spec.promises: write true or false", file.path().display()));
}

#[test]
fn a_misspelt_namespace_is_refused() {
    assert!(file::decode::<Metadata>(json!({"name": "a", "namespace": "shop"})).is_ok());
    assert!(file::decode::<Metadata>(json!({"namspace": "shop"})).is_err());
}

#[test]
fn a_deletion_lasts_through_its_grace_period() {
    let scenario = read("PodChaos", &format!("action: pod-kill, gracePeriod: 30, {WEB}")).unwrap();
    assert_eq!(scenario.steps[0].planned().lasts.as_secs(), 31);
}

#[test]
fn a_name_in_dns_matches_only_in_its_namespace() {
    let pod: crate::faults::pods::Pod =
        file::decode(json!({"metadata": {"name": "db-0", "namespace": "shop"}})).unwrap();
    assert_eq!(
        ["db-0.db", "db-0.db.shop.svc", "db-0.db.other.svc"].map(|name| pod.is_called(name)),
        [true, true, false]
    );
}

#[test]
fn a_pattern_matches_the_bytes_that_it_fixes() {
    assert_eq!(question("a?").unwrap(), "@th,160,8 2 @th,168,8 97 @th,184,8 0 ");
    assert_eq!(question("a.b*").unwrap(), "@th,160,8 1 @th,168,8 97 @th,184,8 98 ");
    assert_eq!(question("*").unwrap(), "");
}
