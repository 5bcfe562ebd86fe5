//! Flags for a cloud controller manager.

use clap::Args;

const PROVIDER_ID_BYTES_MAX: usize = 1024;

/// The external cloud provider.
#[derive(Debug, Clone, Args)]
pub(crate) struct CloudOptions {
    /// `external`: a new node is tainted until a cloud controller initialises it, and that controller sets its addresses
    #[arg(long, value_name = "NAME", value_parser = provider)]
    cloud_provider: Option<String>,
    /// This machine's ID in its cloud, such as hcloud://123; set if the Node has none [default: the cloud controller's]
    #[arg(long, value_name = "ID", value_parser = provider_id)]
    pub(crate) provider_id: Option<String>,
}

impl CloudOptions {
    pub(crate) fn is_external(&self) -> bool {
        self.cloud_provider.as_deref() == Some("external")
    }
}

fn provider(text: &str) -> Result<String, &'static str> {
    match text {
        "external" | "" => Ok(text.to_owned()),
        _ => Err("no provider is built in: write `external`, and install your cloud's controller manager"),
    }
}

/// An ID cannot be changed, so one that a failed substitution has left empty or with an error message is refused.
fn provider_id(text: &str) -> Result<String, String> {
    let is_unfinished = text.is_empty() || text.ends_with('/') || text.contains('$');
    if is_unfinished || text.len() > PROVIDER_ID_BYTES_MAX || text.contains(char::is_whitespace) {
        return Err(format!(
            "write 1 to {PROVIDER_ID_BYTES_MAX} bytes without spaces, `$` or a final `/`, such as hcloud://123"
        ));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_id_from_a_failed_substitution_is_refused() {
        let is_valid = |id| super::provider_id(id).is_ok();
        assert_eq!(
            ["", "hcloud://", "aws:///$ID", "a b", "hcloud://7"].map(is_valid),
            [false, false, false, false, true]
        );
    }
}
