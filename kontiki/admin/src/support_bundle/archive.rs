//! The file of a support bundle, and the list of what it lacks.

use std::{collections::BTreeSet, fs::File, os::unix::fs::OpenOptionsExt as _, path::Path};

use anyhow::{Context as _, Result, ensure};
use apimachinery::text::printable;
use flate2::{Compression, write::GzEncoder};
use kontiki_access::service_report::ServiceReport;

use super::redaction;

const MODE: u32 = 0o600;

pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<File>>,
    names: BTreeSet<String>,
    missing: Vec<String>,
}

impl Archive {
    /// Fails if the file exists.
    pub(super) fn create(path: &Path) -> Result<Self> {
        let file = File::options().write(true).create_new(true).mode(MODE).open(path);
        let file = file.with_context(|| format!("cannot create {}: name a new file", path.display()))?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Ok(Self { tar, names: BTreeSet::new(), missing: Vec::new() })
    }

    /// Adds a file unless it is there already, or notes why it is missing. Only a failed write is an error.
    pub(super) fn add(&mut self, name: &str, text: Result<String>) -> Result<()> {
        match text {
            Ok(text) if self.names.insert(name.to_owned()) => {
                let mut header = tar::Header::new_gnu();
                header.set_size(text.len() as u64);
                header.set_mode(MODE);
                header.set_mtime(apimachinery::clock::since_epoch().as_secs());
                self.tar.append_data(&mut header, format!("kontiki-support/{name}"), text.as_bytes())?;
            }
            Ok(_) => {}
            Err(error) => self.lacks(name, &error),
        }
        Ok(())
    }

    pub(super) fn add_log(&mut self, machine: &str, role: &str, log: Result<String>) -> Result<()> {
        self.add(&format!("{machine}/{role}.log"), log.map(|log| redaction::filter_log(&log)))
    }

    pub(super) fn add_report(&mut self, role: &str, report: ServiceReport) -> Result<()> {
        let ServiceReport { name, settings, log } = report;
        self.add(&format!("{name}/{role}.json"), Ok(serde_json::to_string_pretty(&settings)?))?;
        self.add_log(&name, role, Ok(log))
    }

    pub(super) fn has_log(&self, machine: &str, role: &str) -> bool {
        self.names.contains(&format!("{machine}/{role}.log"))
    }

    pub(super) fn lacks(&mut self, what: &str, error: &anyhow::Error) {
        self.missing.push(printable(&format!("{what}: {error:#}")));
    }

    pub(super) fn ensure_any_log(&self) -> Result<()> {
        ensure!(
            self.names.iter().any(|name| name.ends_with(".log")),
            "no machine has sent its log: use an administrator's kubeconfig, or run this as root on one\n{}",
            self.missing.join("\n")
        );
        Ok(())
    }

    /// Completes the file, and returns what it lacks.
    pub(super) fn finish(mut self) -> Result<Vec<String>> {
        self.add("missing.txt", Ok(redaction::scrub(&self.missing.join("\n"))))?;
        self.tar.into_inner()?.finish()?;
        Ok(self.missing)
    }
}
