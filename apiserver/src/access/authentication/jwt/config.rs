//! The `AuthenticationConfiguration` file, and the `--oidc-*` flags as a special case of it.

use std::path::PathBuf;

use serde::Deserialize;

use super::token::Algorithm;
use crate::config::file::{self, ConfigError};

const VERSIONS: [&str; 3] =
    ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];

/// kube-apiserver's `--oidc-*` flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OidcOptions {
    /// The issuer's HTTPS URL.
    pub issuer_url: String,
    /// The audience that tokens must have.
    pub client_id: String,
    /// The CAs of the issuer's certificate; without it, the machine's.
    pub ca_file: Option<PathBuf>,
    /// The claim with the user's name; `sub` by default.
    pub username_claim: Option<String>,
    /// `-` is none. The default is the issuer's URL and `#`, except for the claim `email`.
    pub username_prefix: Option<String>,
    /// The claim with the user's groups.
    pub groups_claim: Option<String>,
    /// Precedes every group.
    pub groups_prefix: Option<String>,
    /// Claims that tokens must have, with their values.
    pub required_claims: Vec<(String, String)>,
    /// The accepted signature algorithms; `RS256` by default.
    pub signing_algs: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Configuration {
    pub(super) jwt: Vec<Jwt>,
    pub(super) anonymous: Option<Anonymous>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Anonymous {
    pub(super) enabled: bool,
    pub(super) conditions: Vec<Condition>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Condition {
    pub(super) path: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Jwt {
    pub(super) issuer: Issuer,
    pub(super) claim_validation_rules: Vec<Rule>,
    pub(super) claim_mappings: Mappings,
    pub(super) user_validation_rules: Vec<Rule>,
    /// Only the flags restrict them.
    #[serde(skip)]
    pub(super) algorithms: Option<Vec<Algorithm>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Issuer {
    pub(super) url: String,
    #[serde(rename = "discoveryURL")]
    pub(super) discovery_url: String,
    pub(super) certificate_authority: String,
    pub(super) audiences: Vec<String>,
    audience_match_policy: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Rule {
    pub(super) claim: String,
    pub(super) required_value: String,
    pub(super) expression: String,
    pub(super) message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Mappings {
    pub(super) username: Mapping,
    pub(super) groups: Mapping,
    pub(super) uid: Mapping,
    pub(super) extra: Vec<Extra>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Mapping {
    pub(super) claim: String,
    pub(super) prefix: Option<String>,
    pub(super) expression: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Extra {
    pub(super) key: String,
    pub(super) value_expression: String,
}

impl Configuration {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        file::parse(text, "AuthenticationConfiguration", &VERSIONS)
    }
}

impl Issuer {
    pub(super) fn check(&self) -> Result<(), String> {
        check_url(&self.url).map_err(|error| format!("url: {error}"))?;
        if !self.discovery_url.is_empty() {
            check_url(&self.discovery_url).map_err(|error| format!("discoveryURL: {error}"))?;
            if self.discovery_url.trim_end_matches('/') == self.url.trim_end_matches('/') {
                return Err("discoveryURL must be different from url: leave it out".to_owned());
            }
        }
        if self.audiences.is_empty() || self.audiences.iter().any(String::is_empty) {
            return Err("audiences: at least one is required, such as the client ID, and none may be empty".to_owned());
        }
        match (self.audience_match_policy.as_str(), self.audiences.len()) {
            ("MatchAny", _) | ("", 1) => Ok(()),
            _ => Err("audienceMatchPolicy must be MatchAny; with one audience it may be left out".to_owned()),
        }
    }
}

fn check_url(text: &str) -> Result<(), String> {
    let url = reqwest::Url::parse(text).ok().filter(|url| url.scheme() == "https");
    let url = url.ok_or_else(|| format!("{text:?} is not an https:// URL"))?;
    if !url.username().is_empty() || url.password().is_some() || url.query().is_some() || url.fragment().is_some() {
        return Err("the URL must not contain a user name, password, query or fragment".to_owned());
    }
    Ok(())
}

impl OidcOptions {
    pub(super) fn jwt(&self) -> Result<Jwt, ConfigError> {
        check_url(&self.issuer_url).map_err(|error| ConfigError(format!("--oidc-issuer-url: {error}")))?;
        if self.client_id.is_empty() {
            return Err(ConfigError("--oidc-issuer-url and --oidc-client-id must be given together".to_owned()));
        }
        let mut jwt = Jwt::default();
        jwt.issuer.url.clone_from(&self.issuer_url);
        jwt.issuer.audiences.push(self.client_id.clone());
        if let Some(path) = &self.ca_file {
            let holds_pem = |text: String| match text.contains("-----BEGIN CERTIFICATE-----") {
                true => Ok(text),
                false => Err("--oidc-ca-file must hold a PEM certificate".to_owned()),
            };
            let text = file::read(path).and_then(holds_pem);
            jwt.issuer.certificate_authority = text.map_err(|reason| ConfigError::in_file(path, reason))?;
        }
        let claim = self.username_claim.clone().unwrap_or_else(|| "sub".to_owned());
        let prefix = match self.username_prefix.as_deref().unwrap_or_default() {
            "" if claim != "email" => format!("{}#", self.issuer_url),
            "-" => String::new(),
            prefix => prefix.to_owned(),
        };
        jwt.claim_mappings.username = Mapping { claim, prefix: Some(prefix), ..Mapping::default() };
        match (self.groups_claim.clone().filter(|claim| !claim.is_empty()), self.groups_prefix.clone()) {
            (Some(claim), prefix) => {
                jwt.claim_mappings.groups =
                    Mapping { claim, prefix: prefix.or(Some(String::new())), ..Mapping::default() };
            }
            (None, Some(_)) => return Err(ConfigError("--oidc-groups-prefix needs --oidc-groups-claim".to_owned())),
            (None, None) => {}
        }
        let rule = |(claim, required_value): (String, String)| Rule { claim, required_value, ..Rule::default() };
        jwt.claim_validation_rules = self.required_claims.iter().cloned().map(rule).collect();
        let default = ["RS256".to_owned()];
        let names = if self.signing_algs.is_empty() { &default[..] } else { &self.signing_algs[..] };
        let algorithms: Result<Vec<_>, String> = names.iter().map(|name| Algorithm::named(name)).collect();
        jwt.algorithms = Some(algorithms.map_err(|error| ConfigError(format!("--oidc-signing-algs: {error}")))?);
        Ok(jwt)
    }
}
