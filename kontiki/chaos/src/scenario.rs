//! A scenario: the steps and checks of a run. It is read from files or drawn from a seed, and saved so that it can run again.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::codec::yaml::file;
use kontiki_host::files::PathContext as _;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::{Value, json};

use crate::{clients::probes::Probe, faults::step::Step, fields, oracles::evidence::Limits};

mod chaos_mesh;

const API_VERSION: &str = "chaos.kontiki.io/v1";
const FILE_MIB_MAX: u64 = 8;
const DOCUMENTS_MAX: usize = 100;

/// The `spec` of the kind Scenario. Most fields are also flags of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Scenario {
    #[serde(skip)]
    pub(crate) namespace: Option<String>,
    pub(crate) steps: Vec<Step>,
    #[serde(deserialize_with = "fields::or_default")]
    pub(crate) checks: Vec<Probe>,
    pub(crate) workload: Option<String>,
    /// The run takes at least this long.
    #[serde(rename = "for", with = "fields::duration")]
    pub(crate) length: Duration,
    /// Whether Kontiki itself is judged too, under the run's own clients.
    pub(crate) promises: bool,
    #[serde(deserialize_with = "fields::or_default")]
    pub(crate) limits: Limits,
    pub(crate) measure_at: Vec<String>,
    pub(crate) upgrade_to: Option<PathBuf>,
    pub(crate) keep_run_dir: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Document<Spec> {
    api_version: String,
    kind: String,
    #[serde(default, deserialize_with = "fields::or_default")]
    metadata: Metadata,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "a name, labels and annotations are for the file's readers")]
struct Metadata {
    namespace: Option<String>,
    name: Option<String>,
    labels: Option<Value>,
    annotations: Option<Value>,
}

impl Scenario {
    /// Joins all documents of the files. Their steps follow each other, and one Scenario among them gives the rest.
    pub(crate) fn read(files: &[PathBuf]) -> Result<Self> {
        let mut own = None;
        let mut steps = Vec::new();
        let mut status_checks = Vec::new();
        let mut length = Duration::ZERO;
        let mut pause = Duration::ZERO;
        let mut add = |text: &str| {
            // The kind decides how the spec is read, and may come after it.
            let Some(head) = file::read::<Option<Document<IgnoredAny>>>(text)? else { return Ok(()) };
            let Document { api_version, kind, metadata: Metadata { namespace, .. }, .. } = head;
            let (mut part, last_pause) = match (api_version.as_str(), kind.as_str()) {
                (API_VERSION, "Scenario") => {
                    ensure!(own.is_none(), "a run takes one Scenario: join them");
                    let spec = file::read::<Document<Self>>(text)?.spec;
                    (own.insert(Self { namespace, ..spec }).clone(), Duration::ZERO)
                }
                (chaos_mesh::API_VERSION, _) => {
                    let spec = file::read::<Document<Value>>(text)?.spec;
                    let (mut part, last_pause) = chaos_mesh::read(&kind, namespace, spec).context(kind)?;
                    status_checks.append(&mut part.checks);
                    (part, last_pause)
                }
                _ => bail!("{kind} of {api_version} is no scenario: use Scenario of {API_VERSION}"),
            };

            if let Some(first) = part.steps.iter_mut().find(|step| !step.beside) {
                first.after = first.after.saturating_add(std::mem::take(&mut pause));
            }
            pause += last_pause;
            steps.extend(part.steps);
            length = length.saturating_add(part.length);
            Ok(())
        };

        for path in files {
            let name = || path.display().to_string();
            for document in documents(path).with_context(name)? {
                add(&document.text_in_place()).with_context(name)?;
            }
        }
        ensure!(!steps.is_empty(), "steps: the scenario has none, so it would prove nothing");

        let mut scenario = Self { steps, length, ..own.unwrap_or_default() };
        scenario.checks.append(&mut status_checks);
        Ok(scenario)
    }

    /// Where victims, Jobs and short names of Services are, unless they say otherwise.
    pub(crate) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or("default")
    }

    /// Writes it as a file that [`Self::read`] takes, below these comments.
    pub(crate) fn save(&self, file: &Path, comments: &[String]) -> Result<()> {
        let metadata = json!({"namespace": self.namespace()});
        let mut document = json!({"apiVersion": API_VERSION, "kind": "Scenario", "metadata": metadata, "spec": self});
        remove_unset(&mut document);
        let head = String::from_iter(comments.iter().map(|line| format!("# {line}\n")));
        fs::write(file, head + &serde_saphyr::to_string(&document)?).cannot("write", file)
    }
}

/// The documents of a file that have more than comments.
fn documents(path: &Path) -> Result<Vec<file::Document>> {
    let text = apimachinery::text::read(fs::File::open(path)?, FILE_MIB_MAX)?;
    let mut documents = file::split(&text);
    documents.retain(|document| document.content_line.is_some());
    ensure!(documents.len() <= DOCUMENTS_MAX, "a file may have at most {DOCUMENTS_MAX} documents");
    Ok(documents)
}

fn remove_unset(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_unset),
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null() && *field != json!([]));
            fields.values_mut().for_each(remove_unset);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests;
