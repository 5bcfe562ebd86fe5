//! The table of broken clusters in `tests/clusters.txt`: objects, a question, and the expected output.

use std::collections::BTreeSet;

use clap::ValueEnum as _;
use kontiki_problems::list::Topic;
use serde_json::json;

use super::*;
use crate::any_kind::{Catalog, Type};

const TABLE: &str = include_str!("tests/clusters.txt");
const GUIDE: &str = include_str!("../../../../docs/how-to/why.md");
const NOW: &str = "2030-01-01T12:00:00Z";

impl Cause {
    /// The name in JSON and in the manual.
    fn id(self) -> &'static str {
        json!(self).as_str().unwrap().to_owned().leak()
    }
}

struct Case {
    title: &'static str,
    /// `kind/name`.
    question: &'static str,
    /// Each has `kind/name` as its UID. Those of the kinds `log` and `forbidden` describe responses.
    objects: Vec<Value>,
    expected: &'static str,
}

fn types() -> Vec<Type> {
    let known = object::TYPED.iter().copied().chain([&object::CONFIG_MAPS, &object::VOLUMES, &acme::CERTIFICATES]);
    let known = known.chain(own_kinds::TYPES);
    let gateway_api =
        [("Gateway", "gateways"), ("HTTPRoute", "httproutes"), ("BackendTLSPolicy", "backendtlspolicies")];
    let gateway_api = gateway_api.map(|(kind, plural)| Type::new("gateway.networking.k8s.io/v1", kind, plural, true));
    let chart = Type::new("helm.cattle.io/v1", "HelmChart", "helmcharts", true);
    known.cloned().chain(gateway_api).chain([chart, Type::new("example.com/v1", "Widget", "widgets", true)]).collect()
}

fn type_of(kind: &str) -> Option<Type> {
    types().into_iter().find(|it| it.kind.eq_ignore_ascii_case(kind))
}

/// Completes a line like `pod/web of replicaset/web: {spec: ...}`.
fn object(line: &str) -> Value {
    let (head, body) = line.split_once(": ").unwrap();
    let mut object: Value = serde_saphyr::from_str(body).unwrap_or_else(|error| panic!("{line}: {error}"));
    let (own, owner) = head.split_once(" of ").unwrap_or((head, ""));
    let (kind, own_name) = own.split_once('/').unwrap();
    (object["kind"], object["metadata"]["name"], object["metadata"]["uid"]) =
        (kind.into(), own_name.into(), own.into());
    let mut default = |field: &str, value: &str| {
        object["metadata"].as_object_mut().unwrap().entry(field).or_insert(value.into());
    };
    default("creationTimestamp", "2030-01-01T11:00:00Z");
    if type_of(kind).is_some_and(|it| it.namespaced) {
        default("namespace", "shop");
    }
    match type_of(owner.split('/').next().unwrap()) {
        Some(_) if kind == "event" => {
            object["involvedObject"] = json!({"uid": owner, "fieldPath": "spec.containers{app}"})
        }
        Some(it) => {
            object["metadata"]["ownerReferences"] = json!([{"uid": owner, "name": owner.rsplit('/').next(), "kind": it.kind, "apiVersion": it.api_version, "controller": true}]);
        }
        None => {}
    }
    object
}

fn cases() -> Vec<Case> {
    let case = |text: &'static str| {
        let (title, rest) = text.split_once('\n').unwrap();
        let (objects, rest) = rest.split_once("$ kontiki why ").unwrap();
        let (question, expected) = rest.split_once('\n').unwrap();
        let mut objects: Vec<Value> = objects.replace("\n  ", " ").lines().map(object).collect();
        if !objects.iter().any(|it| it["kind"] == "node") {
            objects.push(object("node/w1: {status: {conditions: [{type: Ready, status: 'True'}]}}"));
        }
        Case { title, question, objects, expected: expected.trim_end() }
    };
    TABLE.split("\n== ").skip(1).map(case).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

fn decoded(r#type: &Type, object: &Value) -> Object {
    let mut object = object.clone();
    object["kind"] = json!(r#type.kind);
    Object::decode(r#type, object.to_string().as_bytes())
}

/// Responds as the API would.
fn respond(objects: &[Value], query: &Query) -> Reply {
    let select = |r#type: &Type, keep: &dyn Fn(&Value) -> bool| {
        if objects.iter().any(|it| it["kind"] == "forbidden" && name(it) == r#type.resource) {
            return Reply::Forbidden;
        }
        let found = objects.iter().filter(|it| r#type.kind.eq_ignore_ascii_case(text(&it["kind"])) && keep(it));
        Reply::objects(found.map(|it| world::trim(decoded(r#type, it))).collect())
    };
    match query {
        Query::Get(it) => select(&it.r#type, &|object| name(object) == it.name && namespace(object) == it.namespace),
        Query::List(r#type, within, selector) => select(r#type, &|object| {
            let field = selector.split_once('=').filter(|(field, _)| !field.contains('.'));
            (within.is_empty() || namespace(object) == within)
                && field.is_none_or(|(field, value)| object[field] == value)
        }),
        Query::Log(path) => {
            let log = objects.iter().find(|it| it["kind"] == "log" && path.contains(text(&it["query"])));
            Reply::Log(log.map_or("", |log| text(&log["text"])).to_owned())
        }
        Query::Types => {
            let group = |it: Type| {
                let resources =
                    json!([{"resource": it.resource, "responseKind": {"kind": it.kind}, "scope": "Namespaced"}]);
                json!({"metadata": {"name": it.group()}, "versions": [{"version": "v1", "resources": resources}]})
            };
            let mut catalog = Catalog::default();
            catalog.add(&json!({"items": types().into_iter().map(group).collect::<Vec<_>>()}));
            Reply::Types(catalog)
        }
    }
}

fn solved<T>(objects: &[Value], is_thorough: bool, analyse: impl Fn(&World) -> T) -> T {
    let mut world = World::new(NOW.parse().unwrap(), is_thorough);
    for _ in 0..ROUNDS_MAX {
        let result = analyse(&world);
        let lacking = world.take_lacking();
        if lacking.is_empty() {
            return result;
        }
        for query in lacking {
            let reply = respond(objects, &query);
            world.insert(query, reply);
        }
    }
    panic!("the analysis keeps asking");
}

fn overview(objects: &[Value], namespace: &str) -> overview::Problems {
    solved(objects, false, |world| overview::problems(world, namespace))
}

fn explained(case: &Case) -> Explanation {
    let object = case.objects.iter().find(|it| it["metadata"]["uid"] == case.question).unwrap();
    let r#type = type_of(text(&object["kind"])).unwrap();
    let object = decoded(&r#type, object);
    solved(&case.objects, true, |world| Explanation::of(world, &object.subject(&r#type), &object))
}

/// The position in a decoder's error depends on how the test has written the object.
fn without_positions(text: &str) -> String {
    let lines = text.lines().map(|line| line.split_once(" at line 1 column ").map_or(line, |(line, _)| line));
    lines.collect::<Vec<_>>().join("\n")
}

fn causes(finding: &Finding) -> Vec<&'static str> {
    [finding.cause.id()].into_iter().chain(finding.causes.iter().flat_map(causes)).collect()
}

#[test]
fn every_broken_cluster_is_explained_as_the_table_says() {
    let mut wrong = Vec::new();
    for case in cases() {
        let explanation = explained(&case);
        let cause = case.title.split(':').next().unwrap();
        if without_positions(&explanation.render()) != case.expected || !causes(&explanation.root).contains(&cause) {
            wrong.push(format!("== {}\n{}\n{:?}", case.title, explanation.render(), causes(&explanation.root)));
        }
    }
    assert!(wrong.is_empty(), "these differ:\n{}", wrong.join("\n"));
}

#[test]
fn every_cause_has_a_cluster_and_is_documented() {
    let mut tested: BTreeSet<&str> = cases().iter().filter_map(|case| case.title.split(':').next()).collect();
    // It is about no object, and has a test of its own.
    tested.insert(Cause::Cluster.id());
    assert_eq!(tested, Cause::value_variants().iter().map(|cause| cause.id()).collect());
    for cause in tested {
        assert!(GUIDE.contains(&format!("`{cause}`")), "{cause} is not in docs/how-to/why.md");
    }
}

#[test]
fn the_overview_shows_each_problem_once_and_at_its_top() {
    let shown = |title: &str| {
        let case = cases().into_iter().find(|case| case.title == title).unwrap();
        let found = solved(&case.objects, false, |world| overview::problems(world, ""));
        found.problems.iter().map(|finding| finding.object.label()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(shown("dependent: from an Ingress down to a Secret"), "deployment/web");
    assert_eq!(shown("node-not-ready: under a pod"), "node/w1 pod/web");
    assert_eq!(shown("selector: a typo"), "service/web");
    assert_eq!(shown("undecodable: a pod"), "pod/web");
    assert_eq!(shown("no-endpoints: its only slice cannot be decoded"), "service/legacy endpointslice/legacy-1");
    assert_eq!(shown("annotation: on a pod that runs"), "pod/solo");
    assert_eq!(shown("annotation: on a claim that its StatefulSet owns"), "persistentvolumeclaim/data");
    assert_eq!(shown("invalid-backend: of an HTTPRoute in the overview"), "httproute/r");
    let both = "node/w1 persistentvolumeclaim/data persistentvolumeclaim/data";
    assert_eq!(shown("claim-lost: its node is down, and so are its backups"), both);
    assert_eq!(shown("backup: as the volume records it"), "persistentvolumeclaim/data");
    assert_eq!(shown("acme: a renewal that fails"), "ingress/web");
    assert_eq!(shown("scaled-to-zero: behind a Service"), "");
    assert_eq!(shown("in-progress: a new pod"), "");
    assert_eq!(shown("no-consumer: a claim without a pod"), "");
}

#[test]
fn without_an_object_each_problem_is_shown_with_its_namespace_and_summed_up_in_a_line() {
    let case = cases().into_iter().find(|case| case.title == "backup: as the volume records it").unwrap();
    let text = |namespace| solved(&case.objects, false, |world| overview::problems(world, namespace)).render(namespace);
    assert!(
        text("").starts_with("persistentvolumeclaim/data in namespace shop: is not being backed up"),
        "{}",
        text("")
    );
    assert!(text("shop").starts_with("persistentvolumeclaim/data: is") && text("shop").ends_with("shop: 1."));
    assert_eq!(text("blog"), "Nothing in namespace blog is broken.");
    let summary = json!(overview(&case.objects, "").summary);
    let message = "persistentvolumeclaim/data in namespace shop: is not being backed up as it asks: the bucket is full";
    assert_eq!(
        (&summary["items"][0]["topic"], &summary["items"][0]["message"]),
        (&json!("volumeBackup"), &json!(message))
    );
}

#[test]
fn a_failing_backup_is_not_hidden_by_many_other_problems() {
    let mut objects =
        cases().into_iter().find(|case| case.title == "backup: as the volume records it").unwrap().objects;
    let failed = |number| object(&format!("pod/p{number}: {{spec: {{containers: []}}, status: {{phase: Failed}}}}"));
    objects.extend((0..60).map(failed));
    let summary = json!(overview(&objects, "").summary);
    let topics = Vec::from_iter(summary["items"].as_array().unwrap().iter().map(|item| text(&item["topic"])));
    assert_eq!((topics.len(), topics.last()), (61, Some(&"volumeBackup")));
}

#[test]
fn nodes_restores_and_damage_are_not_mere_workloads() {
    let topics = |objects: &[Value]| Vec::from_iter(overview(objects, "").summary.items.iter().map(|it| it.topic));
    let of = |title: &str| topics(&cases().into_iter().find(|case| case.title == title).unwrap().objects);
    assert_eq!(of("node-not-ready: under a pod"), [Topic::Node, Topic::Workload]);
    assert_eq!(of("node-sick: without a pod network"), [Topic::Node]);
    assert_eq!(of("condition: a restore that has failed"), [Topic::VolumeBackup]);
    assert_eq!(of("backup: damage, of a claim without a policy"), [Topic::VolumeBackup]);
    assert_eq!(topics(&[object("node/s1: {metadata: {labels: {kontiki.io/simulated: 'true'}}}")]), [Topic::Workload]);
}

#[test]
fn a_pod_on_a_lost_node_is_a_consequence_of_its_machine() {
    let case = cases().into_iter().find(|case| case.title == "node-not-ready: under a pod").unwrap();
    let found = overview(&case.objects, "").summary.items;
    let subjects = Vec::from_iter(found.iter().map(|problem| (problem.subject.as_str(), problem.is_consequence)));
    assert_eq!(subjects, [("machine/w1", false), ("pod/web in namespace shop", true)]);

    let of_machines = solved(&case.objects, false, overview::machines).items;
    assert_eq!(Vec::from_iter(of_machines.iter().map(|problem| &problem.message)), [&found[0].message]);
}

#[test]
fn a_node_that_misses_a_sick_one_can_be_left_out() {
    let case = cases().into_iter().find(|case| case.title == "node-network: a closed port").unwrap();
    let found = || overview(&case.objects, "");
    assert_eq!(found().summary.items[0].paths, [("w1".to_owned(), "w2".to_owned())]);
    assert_eq!(found().within_cluster(found().summary).problems.len(), 1);
    assert!(found().within_cluster(Problems::default()).problems.is_empty());
}

#[test]
fn a_failed_or_skipped_check_of_the_cluster_counts_although_no_object_is_broken() {
    let (mut failed, mut skipped) = (Problems::default(), Problems::default());
    failed.add(Topic::Cluster, String::new(), "master m2 does not respond".to_owned(), "start it".to_owned());
    failed.items[0].check = "masters";
    skipped.unchecked.push("crashes: timed out".to_owned());
    let [failed, skipped, fine] =
        [failed, skipped, Problems::default()].map(|all| overview(&[], "").within_cluster(all));
    assert_eq!(failed.render(""), "cluster/masters: master m2 does not respond\n  fix: start it\n\nProblems: 1.");
    assert_eq!(failed.problems[0].cause, Cause::Cluster);
    assert!(skipped.render("").ends_with("have passed.\nNot checked: crashes: timed out"));
    assert_eq!([failed.passes(), skipped.passes(), fine.passes()], [false, false, true]);
}

#[test]
fn nothing_is_broken_only_if_every_kind_in_question_could_be_listed() {
    for (resource, namespace, is_known, passes) in [
        ("deployments", "shop", false, false),
        ("volumebackuppolicies", "shop", false, false),
        ("httproutes", "shop", false, true),
        ("nodes", "shop", true, true),
        ("nodes", "", false, false),
        ("httproutes", "", false, false),
        ("volumerestores", "", false, false),
    ] {
        let found = overview(&[object(&format!("forbidden/{resource}: {{}}"))], namespace);
        let text = found.render(namespace);
        assert_eq!((text.starts_with("Nothing"), found.passes()), (is_known, passes), "{text}");
        assert_eq!(text.matches(resource).count(), 1, "{text}");
    }
}

#[test]
fn json_has_no_control_characters_either() {
    let text = terminal_json(&json!(["\x1b[2J\u{9b}\x7f"])).unwrap();
    assert_eq!(text, "[\n  \"\\u001b[2J\\u009b\\u007f\"\n]");
}
