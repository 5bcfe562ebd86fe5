//! How far a pull has come.

use std::{fmt, time::Duration};

/// How far a pull has come. Its text is meant for an Event.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    /// How much of `size` the node has, also from earlier attempts and other images.
    pub bytes: u64,
    /// Bytes of the layers in the registry; zero while that is not known.
    pub size: u64,
    /// How many of `layers` are unpacked.
    pub unpacked: usize,
    /// Zero until the manifest is there.
    pub layers: usize,
    /// Requests that were repeated.
    pub repeats: u32,
    /// Why the last of them was.
    pub last_failure: Option<String>,
    /// How long the registry has asked to be left alone, if the pull has failed for that.
    pub retry_after: Duration,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        if self.size > 0 {
            write!(f, "{:.1} of {:.1} MiB downloaded, ", mebibytes(self.bytes), mebibytes(self.size))?;
        }
        match self.layers {
            0 => f.write_str("waiting for its manifest, or for other pulls from its registry")?,
            layers => write!(f, "{} of {layers} layers unpacked", self.unpacked)?,
        }
        match &self.last_failure {
            Some(failure) => write!(f, "; repeated requests: {}, the last after: {failure}", self.repeats),
            None => Ok(()),
        }
    }
}
