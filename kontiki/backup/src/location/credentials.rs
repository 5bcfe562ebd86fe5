//! The access key for a bucket: from a file, or else from the environment. No metadata service is ever asked.

use std::{collections::BTreeMap, fs::File, os::unix::fs::PermissionsExt as _, path::Path};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use object_store::aws::AwsCredential;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const FILE_MIB_MAX: u64 = 1;
const FORM: &str = "the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...";

pub(super) fn load(file: Option<&Path>) -> Result<AwsCredential> {
    let Some(path) = file else {
        let found = credential(|name| std::env::var(name).ok());
        return found.with_context(|| format!("S3 needs an access key: give --backup-credentials a file with {FORM}"));
    };
    read(path).with_context(|| format!("--backup-credentials {}", path.display()))
}

fn read(path: &Path) -> Result<AwsCredential> {
    let file = File::open(path).map_err(|error| anyhow!("{error}; create it with {FORM}"))?;
    let metadata = file.metadata()?;
    let is_public = metadata.is_file() && metadata.permissions().mode() & 0o004 != 0;
    ensure!(!is_public, "every user can read it: run `chmod 600` on it");
    parse(&apimachinery::text::read(file, FILE_MIB_MAX)?)
}

/// A shell's or systemd's variables, or one profile of `~/.aws/credentials`. An error never quotes a line.
fn parse(text: &str) -> Result<AwsCredential> {
    let mut values = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with(['#', ';', '[']) {
            continue;
        }
        let (name, value) = line.trim_start_matches("export ").split_once('=').unwrap_or_default();
        let Some(name) = [KEY_ID, SECRET, TOKEN].into_iter().find(|it| it.eq_ignore_ascii_case(name.trim())) else {
            bail!("line {number} sets none of {KEY_ID}, {SECRET} and {TOKEN}; the region and endpoint go in the URL");
        };
        let former = values.insert(name, value.trim().trim_matches(['"', '\'']).to_owned());
        ensure!(former.is_none(), "line {number} sets {name} again: keep only one profile in the file");
    }
    credential(|name| values.get(name).cloned()).with_context(|| format!("it must have {FORM}"))
}

fn credential(get: impl Fn(&str) -> Option<String>) -> Option<AwsCredential> {
    // The values go into HTTP headers.
    let get = |name| get(name).filter(|it| !it.is_empty() && it.bytes().all(|byte| matches!(byte, b' '..=b'~')));
    Some(AwsCredential { key_id: get(KEY_ID)?, secret_key: get(SECRET)?, token: get(TOKEN) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_usual_forms_are_read_and_mistakes_are_not_quoted() {
        for text in [
            "export AWS_ACCESS_KEY_ID=id\r\nAWS_SECRET_ACCESS_KEY='hunter2='\r\n",
            "# backups\n[default]\naws_access_key_id = id\naws_secret_access_key = hunter2=\n",
        ] {
            let read = parse(text).unwrap();
            assert_eq!((read.key_id.as_str(), read.secret_key.as_str(), read.token), ("id", "hunter2=", None));
        }
        for (text, reason) in [
            ("hunter2", "line 1 sets none"),
            ("AWS_SECRET_ACCESS_KEY=hunter2\nAWS_ACCESS_KEY_ID=", "it must have"),
            ("[a]\naws_secret_access_key=hunter2\n[b]\naws_secret_access_key=hunter2", "only one profile"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }
}
