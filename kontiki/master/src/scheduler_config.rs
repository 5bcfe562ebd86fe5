//! `--scheduler-config`: the file is read and checked with the command line, before anything is started or written.

use std::{fs::File, io::Read as _};

use scheduler::SchedulerConfiguration;

const FILE_BYTES_MAX: u64 = 1 << 20;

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
        let mut text = String::new();
        let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
        if read.map_err(|error| format!("cannot read the file: {error}"))? as u64 > FILE_BYTES_MAX {
            return Err("the file is larger than 1 MiB".to_owned());
        }
        let parsed = SchedulerConfiguration::parse(&text).map_err(|error| error.to_string())?;
        Ok(Self { text, parsed })
    }
}
