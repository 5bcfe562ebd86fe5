//! `--scheduler-config`: the file is read and checked with the command line, before anything is started or written.

use std::fs::File;

use scheduler::SchedulerConfiguration;

const FILE_MIB_MAX: u64 = 1;

/// A valid configuration with its text. An empty text stands for the default.
#[derive(Clone, Debug, Default)]
pub struct SchedulerConfig {
    /// The contents of the file.
    pub text: String,
    pub(crate) parsed: SchedulerConfiguration,
}

impl SchedulerConfig {
    /// An empty path gives the default.
    pub fn read(path: &str) -> Result<Self, String> {
        if path.is_empty() {
            return Ok(Self::default());
        }
        let text = File::open(path).and_then(|file| apimachinery::text::read(file, FILE_MIB_MAX));
        let text = text.map_err(|error| format!("cannot read the file: {error}"))?;
        let parsed = SchedulerConfiguration::parse(&text).map_err(|error| error.to_string())?;
        Ok(Self { text, parsed })
    }
}
