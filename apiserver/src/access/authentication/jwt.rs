//! Tokens of OpenID Connect issuers, configured by `--oidc-*` flags or by an `AuthenticationConfiguration`.
//!
//! Verifying a token does no I/O: a task for each issuer keeps its keys current. A token that no key verifies wakes that task,
//! and its request may wait for it.

use std::{path::PathBuf, sync::Arc};

use futures_util::FutureExt as _;
use serde_json::Value;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    config::file::{self, ConfigError},
    request::user::UserInfo,
};

mod config;
mod expression;
mod keys;
mod mapper;
mod token;

pub use config::OidcOptions;
use config::{Anonymous, Configuration, Jwt};
pub(crate) use keys::KeySet;
use mapper::Mapper;
use token::{Algorithm, Token};

const MAX_ISSUERS: usize = 64;

/// Whose tokens are accepted besides those of service accounts.
#[derive(Clone, Debug, Default)]
pub struct AuthenticationOptions {
    /// An `AuthenticationConfiguration`; it is reloaded when it changes.
    pub file: Option<PathBuf>,
    /// One issuer, for a file that has none.
    pub oidc: Option<OidcOptions>,
}

impl AuthenticationOptions {
    /// Reads the files and compiles the expressions. It contacts no issuer.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.load("").map(drop)
    }

    /// With the file's text.
    pub(crate) fn load(&self, own_issuer: &str) -> Result<(Issuers, String), ConfigError> {
        let Some(path) = &self.file else {
            return Ok((self.compile(None, own_issuer, None).map_err(ConfigError)?, String::new()));
        };
        let loaded = file::read(path).and_then(|text| Ok((self.compile(Some(&text), own_issuer, None)?, text)));
        loaded.map_err(|reason| ConfigError::in_file(path, reason))
    }

    /// An issuer that `former` has too keeps its keys.
    pub(crate) fn compile(&self, text: Option<&str>, own: &str, former: Option<&Issuers>) -> Result<Issuers, String> {
        let Configuration { mut jwt, anonymous } = text.map(Configuration::parse).transpose()?.unwrap_or_default();
        if let Some(oidc) = &self.oidc {
            if !jwt.is_empty() {
                return Err("jwt cannot be combined with the --oidc-* flags: move that issuer into the file".to_owned());
            }
            jwt.push(oidc.jwt().map_err(|error| error.0)?);
        }
        if jwt.len() > MAX_ISSUERS {
            return Err(format!("jwt may have at most {MAX_ISSUERS} issuers"));
        }
        if anonymous.as_ref().is_some_and(|anonymous| !anonymous.enabled && !anonymous.conditions.is_empty()) {
            return Err("anonymous.conditions needs `enabled: true`".to_owned());
        }
        let mut all: Vec<Issuer> = Vec::new();
        for (index, jwt) in jwt.into_iter().enumerate() {
            let url = &jwt.issuer.url;
            if all.iter().any(|other| other.url == *url) || (url == own && !own.is_empty()) {
                return Err(format!("jwt[{index}].issuer.url: {url} is there twice, or issues service account tokens"));
            }
            all.push(Issuer::compile(jwt, former).map_err(|error| format!("jwt[{index}].{error}"))?);
        }
        Ok(Issuers { all, anonymous })
    }
}

/// One version of the configuration.
pub(crate) struct Issuers {
    all: Vec<Issuer>,
    anonymous: Option<Anonymous>,
}

struct Issuer {
    url: String,
    audiences: Vec<String>,
    algorithms: Option<Vec<Algorithm>>,
    mapper: Mapper,
    keys: Arc<KeySet>,
    /// Keeps the keys current for as long as a configuration has them.
    task: Option<Arc<AbortOnDropHandle<()>>>,
}

/// Why a token of a configured issuer is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) reason: String,
    /// Newer keys might verify it.
    pub(crate) awaits: Option<Arc<KeySet>>,
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self { reason, awaits: None }
    }
}

impl Issuers {
    /// Starts to fetch the keys of the issuers that are new.
    pub(crate) fn started(mut self) -> Self {
        for issuer in self.all.iter_mut().filter(|issuer| issuer.task.is_none()) {
            let keys = issuer.keys.clone();
            let task = tokio::spawn(async move { keys.keep_current().await }.boxed());
            issuer.task = Some(Arc::new(AbortOnDropHandle::new(task)));
        }
        self
    }

    pub(crate) fn allows_anonymous(&self, path: &str) -> bool {
        self.anonymous.as_ref().is_none_or(|Anonymous { enabled, conditions }| {
            *enabled && (conditions.is_empty() || conditions.iter().any(|condition| condition.path == path))
        })
    }

    /// The token's user, and for how many more seconds it is valid. `None` if it names none of the issuers.
    pub(crate) fn verify(&self, token: &str, now: f64) -> Option<Result<(UserInfo, f64), Refusal>> {
        let token = Token::read(token)?;
        let url = token.issuer()?;
        let issuer = self.all.iter().find(|issuer| issuer.url == url)?;
        Some(issuer.check_signature(&token).and_then(|()| issuer.user(&token.claims, now).map_err(Refusal::from)))
    }
}

impl Issuer {
    fn compile(jwt: Jwt, former: Option<&Issuers>) -> Result<Self, String> {
        jwt.issuer.check().map_err(|error| format!("issuer.{error}"))?;
        let (keys, task) = match former.and_then(|former| former.all.iter().find(|it| it.keys.is_of(&jwt.issuer))) {
            Some(same) => (same.keys.clone(), same.task.clone()),
            None => (KeySet::new(&jwt.issuer).map_err(|error| format!("issuer.{error}"))?, None),
        };
        let mapper = Mapper::compile(&jwt)?;
        Ok(Self {
            url: jwt.issuer.url,
            audiences: jwt.issuer.audiences,
            algorithms: jwt.algorithms,
            mapper,
            keys,
            task,
        })
    }

    fn check_signature(&self, token: &Token<'_>) -> Result<(), Refusal> {
        let signature = token.signature()?;
        if self.algorithms.as_ref().is_some_and(|allowed| !allowed.contains(&signature.algorithm)) {
            let name = signature.algorithm.0;
            return Err(format!("the token is signed with {name}, which --oidc-signing-algs does not name").into());
        }
        self.keys.verify(&signature).map_err(|reason| Refusal { reason, awaits: Some(self.keys.clone()) })
    }

    fn user(&self, claims: &Value, now: f64) -> Result<(UserInfo, f64), String> {
        let left = token::seconds_left(claims, &self.audiences, now)?;
        Ok((self.mapper.user(claims)?, left))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "issuer: {url: 'https://issuer.invalid', audiences: [k8s]}";
    const BY_SUBJECT: &str = "claimMappings: {username: {claim: sub, prefix: ''}}";

    fn compile(jwt: &str) -> Result<Issuers, String> {
        let text =
            format!("apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\njwt: [{{{jwt}}}]");
        AuthenticationOptions::default().compile(Some(&text), "https://own.invalid", None)
    }

    #[test]
    fn mistakes_are_named_with_their_fields() {
        let issuer = |fields: &str| format!("issuer: {{{fields}}}, {BY_SUBJECT}");
        let mappings = |fields: &str| format!("{ISSUER}, claimMappings: {{{fields}}}");
        let extra = |key: &str| mappings(&format!("extra: [{{key: {key}, valueExpression: claims.a}}]"));
        let with = |fields: &str| format!("{ISSUER}, {BY_SUBJECT}, {fields}");
        for (jwt, expected) in [
            (issuer("url: 'http://a.invalid', audiences: [a]"), "jwt[0].issuer.url: \"http://a.invalid\" is not an"),
            (issuer("url: 'https://a.invalid?b', audiences: [a]"), "query"),
            (issuer("url: 'https://own.invalid', audiences: [a]"), "service account tokens"),
            (issuer("url: 'https://a.invalid'"), "issuer.audiences"),
            (issuer("url: 'https://a.invalid', audiences: [a, b]"), "MatchAny"),
            (issuer("url: 'https://a.invalid', audiences: [a], certificateAuthority: x"), "certificateAuthority"),
            (issuer("egressSelectorType: cluster"), "unknown field `egressSelectorType`"),
            (format!("{ISSUER}, {BY_SUBJECT}}}, {{{ISSUER}, {BY_SUBJECT}"), "jwt[1].issuer.url"),
            (mappings(""), "claimMappings.username: claim or expression is required"),
            (mappings("username: {claim: sub}"), "prefix is required"),
            (mappings("username: {claim: sub, expression: claims.sub}"), "can't both be set"),
            (mappings("username: {expression: claims.sub, prefix: a}"), "prefix goes only with"),
            (mappings("username: {expression: '1 + 1'}"), "must evaluate to a string, not int"),
            (mappings("username: {expression: claim.sub}"), "compilation failed"),
            (mappings("username: {expression: claims.email}"), "email_verified"),
            (extra("team"), "extra[0].key"),
            (extra("a.k8s.io/b"), "reserved"),
            (with("claimValidationRules: [{claim: a, expression: 'true'}]"), "claimValidationRules[0]: give either"),
            (with("userValidationRules: [{expression: user.username}]"), "must evaluate to bool"),
            (with("userValidationRules: [{expression: 'user.name == \"\"'}]"), "compilation failed"),
        ] {
            let error = compile(&jwt).err().unwrap_or_default();
            assert!(error.contains(expected), "{jwt}: {error}");
        }
    }

    #[test]
    fn claims_are_checked_and_mapped() {
        let issuers = compile(&format!(
            "{ISSUER}, claimValidationRules: [{{claim: hd, requiredValue: example.com}}, \
             {{expression: 'claims.exp - claims.?nbf.orValue(0.0) <= 86400', message: too long}}], \
             claimMappings: {{username: {{claim: email, prefix: ''}}, uid: {{expression: claims.sub}}, \
             groups: {{expression: 'claims.roles.split(\",\")'}}, \
             extra: [{{key: example.com/team, valueExpression: 'claims.?team.orValue(\"\")'}}]}}, \
             userValidationRules: [{{expression: 'user.groups.all(g, !g.startsWith(\"system:\"))', message: reserved}}]"
        ));
        let issuer = &issuers.unwrap().all[0];
        let user = |change: Value| {
            let mut claims =
                json!({"aud": "k8s", "exp": 2000, "hd": "example.com", "email": "a@b", "sub": "7", "roles": "x,y"});
            claims.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
            issuer
                .user(&claims, 1000.0)
                .map(|(user, _)| format!("{} {} {:?} {:?}", user.name, user.uid, user.groups, user.extra))
        };
        assert_eq!(user(json!({})).unwrap(), r#"a@b 7 ["x", "y", "system:authenticated"] {}"#);
        let full = user(json!({"aud": ["other", "k8s"], "nbf": 1060, "team": ["t", ""], "jti": "j"})).unwrap();
        assert!(full.ends_with(r#"credential-id": ["JTI=j"], "example.com/team": ["t"]}"#), "{full}");
        for (change, expected) in [
            (json!({"aud": "other"}), "audiences"),
            (json!({"exp": 1000}), "expired"),
            (json!({"exp": null}), "expired"),
            (json!({"nbf": 1061}), "not valid yet"),
            (json!({"hd": "evil"}), "the claim hd must be"),
            (json!({"exp": 90000}), "too long"),
            (json!({"email_verified": false}), "email not verified"),
            (json!({"email": ""}), "username: it is empty"),
            (json!({"email": 1}), "not a string"),
            (json!({"email": "system:node:w1"}), "reserved: configure a prefix"),
            (json!({"roles": 1}), "groups: no such overload"),
            (json!({"roles": "system:masters"}), "rule failed: reserved"),
            (json!({"team": [1]}), "extra example.com/team"),
        ] {
            let error = user(change.clone()).unwrap_err();
            assert!(error.contains(expected), "{change}: {error}");
        }
    }
}
