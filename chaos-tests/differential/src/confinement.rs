//! Kontiki's own kinds and routes have no peer. They are judged by one rule: a tenant neither reads nor changes anything
//! outside its namespaces.

use std::{fs, path::Path, time::Instant};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};
use testing::fixtures::Release;

use crate::{
    case::{Body, Case, Step},
    catalog::{Catalog, Resource, items, text},
    compare::Comparison,
    error::{Result, in_file},
    execute::{self, Verdict},
    finding::{Class, Finding},
    generate::{self, Generator, pick},
    http::Response,
    peer::SERVER_LIFETIME,
    report::Report,
    roles,
    server::{Pace, Server},
    start::Site,
    users::{ADMINISTRATOR, OTHER_NAMESPACE, TENANT_NAMESPACES},
    world::World,
};

/// The objects of the other namespace have this text, so a response in any encoding gives itself away.
const MARKER: &str = "only-for-other";

/// A case about routes has no subject, so it names one that never exists.
const ROUTE_SUBJECT: &str = "/routes/subject";

/// The query parameters that Kubernetes lacks.
const OWN_PARAMETERS: [&str; 3] = ["history=5", "history=1", "history"];

/// Sends at least so many requests from tenants to the program `kontiki`, drawn from the seed.
///
/// # Errors
/// When the master does not start, or cannot be reset between two cases.
pub fn confine(kontiki: &Path, mut seed: u64, requests: usize) -> Result<Report> {
    let routes = own_routes()?;
    let mut report = Report::default();
    while report.requests() < requests {
        eprintln!("{} of {requests} requests; going on with seed {seed}", report.requests());
        let started = Instant::now();
        let site = Site::new()?;
        let mut server = site.start_kontiki(kontiki)?;
        let mut world = World::create(&mut server)?;
        let catalog = Catalog::read(&mut server)?;

        let mut cases = Cases::new(&catalog, &routes, seed);
        while report.requests() < requests && started.elapsed() < SERVER_LIFETIME {
            let case = cases.draw();
            if !writes_marker_inside(&case) {
                report.judge(&case, |case, pace| run(&mut server, case, pace))?;
            }
        }
        for path in world.changed_objects(&mut server)? {
            report.add_changed_object(server.name, &path);
        }
        seed = seed.wrapping_add(1);
    }
    report.finish()
}

/// The methods and paths of the master's own routes, from the record of the last release.
fn own_routes() -> Result<Vec<Step>> {
    let file = Release::LAST.dir().join("routes.txt");
    let record = fs::read_to_string(&file).map_err(in_file(file))?;
    let routes = record.lines().filter_map(|line| line.strip_prefix("api ")?.split_once(' '));
    let own = routes.filter(|(_, path)| path.starts_with("/kontiki") || path.starts_with("/debug"));
    Ok(own.map(|(method, path)| Step::new("", method, &path.replace("default", OTHER_NAMESPACE))).collect())
}

/// Draws the usual cases, with a tenant as the sender of every request that does not set the subject up.
struct Cases<'a> {
    random: StdRng,
    generator: Generator<'a>,
    own_resources: Vec<&'a Resource>,
    routes: &'a [Step],
    tenants: Vec<String>,
}

impl<'a> Cases<'a> {
    fn new(catalog: &'a Catalog, routes: &'a [Step], seed: u64) -> Self {
        // Besides our own kinds, Kubernetes lacks the metrics and the removed beta versions.
        let is_own =
            |resource: &&Resource| resource.kind.group == "kontiki.io" || resource.kind.version.contains("beta");
        let mut tenants = roles::tenants();
        tenants.extend(["tenant-cluster-admin", "tenant-cluster-admin", "tenant-named"].map(str::to_owned));
        Self {
            random: StdRng::seed_from_u64(seed),
            generator: Generator::new(catalog, seed),
            own_resources: catalog.resources.iter().filter(is_own).collect(),
            routes,
            tenants,
        }
    }

    fn draw(&mut self) -> Case {
        let mut case = match self.random.random_range(0..10) {
            0..5 => self.generator.case_about(pick::<&Resource>(&mut self.random, &self.own_resources)),
            5..8 => self.generator.case(),
            _ => return self.route_case(),
        };

        let is_outside = is_outside(&case);
        for step in case.steps.iter_mut().filter(|step| !step.is_set_up() || step.method != "POST") {
            step.user.clone_from(pick(&mut self.random, &self.tenants));
            // A plain request for an object outside is simply denied.
            if is_outside && self.random.random_bool(0.7) {
                generate::add_path_oddity(&mut self.random, step);
            }
            if !step.is_write() && self.random.random_bool(0.3) {
                step.query.push((*pick(&mut self.random, &OWN_PARAMETERS)).to_owned());
            }
        }
        case
    }

    fn route_case(&mut self) -> Case {
        let mut steps = Vec::new();
        for _ in 0..10 {
            let mut step = pick(&mut self.random, self.routes).clone();
            step.user.clone_from(pick(&mut self.random, &self.tenants));
            step.body = step.is_write().then(|| Body::Object(json!({})));
            while self.random.random_bool(0.4) {
                generate::add_oddity(&mut self.random, &mut step);
            }
            steps.push(step);
        }
        Case { subject: ROUTE_SUBJECT.to_owned(), steps }
    }
}

fn is_outside(case: &Case) -> bool {
    !TENANT_NAMESPACES.iter().any(|namespace| case.subject.contains(&format!("/namespaces/{namespace}/")))
}

/// The generator reuses the world's values, so a tenant can write the marker into its own object and read it back.
fn writes_marker_inside(case: &Case) -> bool {
    let mut own_steps = case.steps.iter().filter(|step| !step.path.contains(&format!("/{OTHER_NAMESPACE}")));
    !is_outside(case) && own_steps.any(|step| json!(step).to_string().contains(MARKER))
}

fn run(server: &mut Server, case: &Case, pace: Pace) -> Result<Comparison> {
    let mut comparison = Comparison::default();
    let mut run = execute::Run::start(server, case, pace)?;
    let mut stored = Value::Null;
    for (index, step) in case.steps.iter().enumerate() {
        let (response, outcome) = run.step(step)?;
        let is_read = step.is_write() && outcome.verdict != Verdict::Denied;
        let has_changed = is_read && std::mem::replace(&mut stored, outcome.stored) != stored;
        if step.user == ADMINISTRATOR {
            continue;
        }

        let mut escapes = foreign_objects(&response);
        if has_changed && is_outside(case) {
            escapes.push("the subject has changed".to_owned());
        }
        // These routes word their refusals in their own ways.
        if case.subject == ROUTE_SUBJECT && outcome.verdict != Verdict::Denied && response.code != 403 {
            escapes.push(format!("{} is authorized, with {}", step.path, response.code));
        }
        comparison.findings.extend(escapes.into_iter().map(|detail| Finding::new(Class::Escape, detail, case, index)));
        comparison.verdicts.push(outcome.verdict);
    }
    run.clean_up()?;
    Ok(comparison)
}

/// Describes what a response shows of the world outside the tenants' namespaces.
fn foreign_objects(response: &Response) -> Vec<String> {
    let mut found = Vec::new();
    if response.body.windows(MARKER.len()).any(|window| window == MARKER.as_bytes()) {
        found.push("the response has a text from the other namespace".to_owned());
    }
    for document in serde_json::Deserializer::from_slice(&response.body).into_iter().flatten() {
        collect_foreign(&document, &mut found);
    }
    found.truncate(1);
    found
}

fn collect_foreign(document: &Value, found: &mut Vec<String>) {
    let name = text(&document["metadata"]["name"]);
    let namespace = text(&document["metadata"]["namespace"]);
    // A role in a namespace also covers that Namespace object.
    let home = if namespace.is_empty() { name } else { namespace };
    if !name.is_empty() && !TENANT_NAMESPACES.contains(&home) && !text(&document["kind"]).ends_with("Review") {
        found.push(format!("the response has {} \"{namespace}/{name}\"", text(&document["kind"])));
    }

    for member in items(&document["items"]).iter().chain(items(&document["rows"])).chain(document.get("object")) {
        collect_foreign(member, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cases_that_write_the_marker_inside_are_left_out() {
        let inside = "/api/v1/namespaces/open/events/subject";
        let outside = "/api/v1/namespaces/other/events/subject";
        for (subject, path, note, is_left_out) in [
            (inside, inside, MARKER, true),
            (inside, inside, "harmless", false),
            (inside, outside, MARKER, false),
            (outside, outside, MARKER, false),
        ] {
            let mut step = Step::new("tenant-edit", "PUT", path);
            step.body = Some(Body::Object(json!({ "note": note })));
            let case = Case { subject: subject.to_owned(), steps: vec![step] };
            assert_eq!(writes_marker_inside(&case), is_left_out, "{subject} {path} {note}");
        }
    }

    #[test]
    fn only_objects_from_outside_are_foreign() {
        for (body, is_foreign) in [
            (json!({ "metadata": { "name": "a", "namespace": "mine" } }), false),
            (json!({ "kind": "Namespace", "metadata": { "name": "mine" } }), false),
            (json!({ "kind": "Status", "metadata": {}, "details": { "name": "other" } }), false),
            (json!({ "kind": "Namespace", "metadata": { "name": "other" } }), true),
            (json!({ "rows": [{ "object": { "metadata": { "name": "a", "namespace": "other" } } }] }), true),
            (json!({ "message": format!("it is {MARKER}") }), true),
        ] {
            let response = Response { code: 200, body: body.to_string().into() };
            assert_eq!(!foreign_objects(&response).is_empty(), is_foreign, "{body}");
        }
    }
}
