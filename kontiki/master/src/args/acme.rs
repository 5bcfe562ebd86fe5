//! The flags of `kontiki server` for certificates from an ACME CA.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use clap::Args;
use controllers::acme::{Options, WEEKLY_LIMIT};

/// The CA of the Ingresses and Gateways that have the annotation.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "HTTPS certificates (shared by all masters)")]
pub(crate) struct AcmeArgs {
    /// The ACME CA for the annotation kontiki.io/acme: letsencrypt, letsencrypt-staging, or a directory's URL
    #[arg(long, value_name = "URL", value_parser = directory)]
    acme_directory: Option<String>,
    /// Agree to that CA's terms of service
    #[arg(long)]
    acme_agree_tos: bool,
    /// Where the CA can reach you
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',', value_parser = email)]
    acme_email: Vec<String>,
    /// The CA of the directory's server certificate [default: this machine's CAs]
    #[arg(long, value_name = "FILE")]
    acme_ca_file: Option<PathBuf>,
    /// The key ID of an external account binding
    #[arg(long, value_name = "ID")]
    acme_eab_key_id: Option<String>,
    /// A file with that binding's HMAC key, in base64url
    #[arg(long, value_name = "FILE")]
    acme_eab_key_file: Option<PathBuf>,
    /// How many certificates one namespace gets in a week, beside renewals [default: 20]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    acme_weekly_limit: Option<u16>,
}

fn directory(text: &str) -> Result<String, String> {
    let url = match text {
        "letsencrypt" => "https://acme-v02.api.letsencrypt.org/directory",
        "letsencrypt-staging" => "https://acme-staging-v02.api.letsencrypt.org/directory",
        other => other,
    };
    // Tenants see it on their Secrets, so it may hold no password.
    let is_https = |uri: http::Uri| uri.scheme_str() == Some("https") && uri.host().is_some_and(|it| !it.is_empty());
    let is_valid = !url.contains('@') && url.parse::<http::Uri>().is_ok_and(is_https);
    is_valid.then(|| url.to_owned()).ok_or_else(|| "write letsencrypt, letsencrypt-staging or https://HOST/PATH".into())
}

fn email(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|letter| letter.is_ascii_graphic() && !":?".contains(letter));
    let has_parts = text.split_once('@').is_some_and(|(user, domain)| !user.is_empty() && !domain.is_empty());
    (is_plain && has_parts).then(|| text.to_owned()).ok_or_else(|| "write it like ops@example.com".into())
}

fn binding_key(path: &Path) -> Result<Vec<u8>> {
    let flag = || format!("--acme-eab-key-file {}", path.display());
    let text = apimachinery::text::decode(&fs::read(path).with_context(flag)?).with_context(flag)?;
    let text = text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    let key = URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty());
    key.with_context(|| format!("{} holds no key: put only the HMAC key there, in base64url", flag()))
}

impl AcmeArgs {
    /// `None` without a CA. It reads the files.
    pub(crate) fn options(&self) -> Result<Option<Options>> {
        let (id, key_file) = (&self.acme_eab_key_id, &self.acme_eab_key_file);
        ensure!(id.is_some() == key_file.is_some(), "--acme-eab-key-id and --acme-eab-key-file must be given together");
        let Some(directory) = &self.acme_directory else {
            let is_given = self.acme_agree_tos
                || !self.acme_email.is_empty()
                || self.acme_ca_file.is_some()
                || id.is_some()
                || self.acme_weekly_limit.is_some();
            ensure!(!is_given, "the --acme-* flags need --acme-directory, such as letsencrypt");
            return Ok(None);
        };
        ensure!(
            self.acme_agree_tos,
            "--acme-directory needs --acme-agree-tos: read the CA's terms of service, and add it"
        );
        let mut options = Options::new(directory.clone());
        options.contacts = self.acme_email.iter().map(|address| format!("mailto:{address}")).collect();
        options.external_account = id.clone().zip(key_file.as_deref().map(binding_key).transpose()?);
        options.weekly_limit = self.acme_weekly_limit.unwrap_or(WEEKLY_LIMIT);
        if let Some(path) = &self.acme_ca_file {
            let pem = fs::read(path).with_context(|| format!("--acme-ca-file {}", path.display()))?;
            ensure!(options.trust(&pem) > 0, "--acme-ca-file {} holds no certificate: give a PEM file", path.display());
        }
        Ok(Some(options))
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    fn parsed(flags: &str) -> Result<Option<Options>> {
        let command = AcmeArgs::augment_args(Command::new("server")).no_binary_name(true);
        AcmeArgs::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)?.options()
    }

    #[test]
    fn a_ca_needs_agreement_and_usable_files() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "\u{feff}a2V5+w==\r\n").unwrap();
        let (ca, path) = ("--acme-directory=https://ca.test/dir --acme-agree-tos", file.path().display());
        assert!(parsed("").unwrap().is_none());
        let flags = format!("{ca} --acme-email=a@b.test --acme-eab-key-id=id --acme-eab-key-file={path}");
        let options = parsed(&flags).unwrap().unwrap();
        assert_eq!(options.contacts, ["mailto:a@b.test"]);
        assert_eq!(options.external_account, Some(("id".to_owned(), b"key\xfb".to_vec())));
        for (flags, complaint) in [
            ("--acme-directory=https://ca.test/dir".to_owned(), "needs --acme-agree-tos"),
            ("--acme-directory=http://ca.test/dir".to_owned(), "https://HOST"),
            ("--acme-email=a@b.test".to_owned(), "need --acme-directory"),
            (format!("{ca} --acme-email=nobody"), "ops@example.com"),
            (format!("{ca} --acme-eab-key-id=id"), "together"),
            (format!("{ca} --acme-eab-key-id=id --acme-eab-key-file=/dev/null"), "holds no key"),
            (format!("{ca} --acme-ca-file={path}"), "holds no certificate"),
        ] {
            let error = format!("{:#}", parsed(&flags).unwrap_err());
            assert!(error.contains(complaint), "{flags}: {error}");
        }
    }
}
