//! Makes a user from a verified token's claims: validation rules, claim mappings, then the rules for the user.

use std::collections::BTreeMap;

use apimachinery::view::View as _;
use serde_json::{Value, json};

use super::{
    config::{Extra, Jwt, Mapping, Rule},
    expression::{Expression, Variable},
    token::StandardClaims,
};
use crate::request::user::{AUTHENTICATED, UserInfo, is_reserved};

enum Check {
    Claim { name: String, value: String },
    Expression { expression: Expression, message: String },
}

enum Source {
    Claim { name: String, prefix: String },
    Expression(Expression),
}

pub(super) struct Mapper {
    claim_rules: Vec<Check>,
    username: Source,
    groups: Option<Source>,
    uid: Option<Source>,
    extra: BTreeMap<String, Expression>,
    user_rules: Vec<Check>,
}

impl Mapper {
    /// An error begins with the field's path.
    pub(super) fn compile(jwt: &Jwt) -> Result<Self, String> {
        let rules = |field: &str, rules: &[Rule], variable: Variable| -> Result<Vec<Check>, String> {
            let compile = |(index, rule): (usize, &Rule)| {
                Check::compile(rule, variable).map_err(|error| format!("{field}[{index}]: {error}"))
            };
            rules.iter().enumerate().map(compile).collect()
        };
        let source = |field: &str, mapping: &Mapping| {
            Source::compile(field, mapping).map_err(|error| format!("claimMappings.{field}: {error}"))
        };
        let (mappings, mut extra) = (&jwt.claim_mappings, BTreeMap::new());
        for (index, mapping) in mappings.extra.iter().enumerate() {
            let path = format!("claimMappings.extra[{index}]");
            let expression = compile_extra(mapping).map_err(|error| format!("{path}.{error}"))?;
            if extra.insert(mapping.key.clone(), expression).is_some() {
                return Err(format!("{path}.key: {:?} is there twice", mapping.key));
            }
        }
        check_email(jwt)?;
        Ok(Self {
            claim_rules: rules("claimValidationRules", &jwt.claim_validation_rules, Variable::Claims)?,
            username: source("username", &mappings.username)?
                .ok_or("claimMappings.username: claim or expression is required")?,
            groups: source("groups", &mappings.groups)?,
            uid: source("uid", &mappings.uid)?,
            extra,
            user_rules: rules("userValidationRules", &jwt.user_validation_rules, Variable::User)?,
        })
    }

    pub(super) fn user(&self, claims: &Value) -> Result<UserInfo, String> {
        self.claim_rules.iter().try_for_each(|rule| rule.check(claims))?;
        let name = self.username.one(claims).map_err(|error| format!("username: {error}"))?;
        let is_email = matches!(&self.username, Source::Claim { name, .. } if name == "email");
        if is_email && claims.get("email_verified").is_some_and(|verified| verified.as_bool() != Some(true)) {
            return Err("email not verified".to_owned());
        }
        if is_reserved(&name) {
            return Err(format!("the user name {name:?} is reserved: configure a prefix"));
        }
        let mut user = UserInfo { name, ..UserInfo::default() };
        if let Some(groups) = &self.groups {
            user.groups = groups.many(claims).map_err(|error| format!("groups: {error}"))?;
        }
        if let Some(uid) = &self.uid {
            user.uid = uid.text(claims).map_err(|error| format!("uid: {error}"))?;
        }
        for (key, expression) in &self.extra {
            let values = expression.evaluate(claims).and_then(|value| strings(&value));
            user.extra.insert(key.clone(), values.map_err(|error| format!("extra {key}: {error}"))?);
        }
        user.extra.retain(|_, values| !values.is_empty());
        if let Some(id) = StandardClaims::of(claims).id().filter(|id| !id.is_empty()) {
            user.extra.insert("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")]);
        }
        if !self.user_rules.is_empty() {
            let user = json!({ "username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra });
            self.user_rules.iter().try_for_each(|rule| rule.check(&user))?;
        }
        if !user.in_group(AUTHENTICATED) {
            user.groups.push(AUTHENTICATED.to_owned());
        }
        Ok(user)
    }
}

impl Check {
    fn compile(rule: &Rule, variable: Variable) -> Result<Self, String> {
        let Rule { claim, required_value, expression, message } = rule;
        if claim.is_empty() && required_value.is_empty() {
            let message = if message.is_empty() { expression.clone() } else { message.clone() };
            return Ok(Self::Expression { expression: Expression::condition(expression, variable)?, message });
        }
        match variable {
            Variable::Claims if !claim.is_empty() && expression.is_empty() && message.is_empty() => {
                Ok(Self::Claim { name: claim.clone(), value: required_value.clone() })
            }
            Variable::Claims => Err("give either claim and requiredValue, or expression and message".to_owned()),
            Variable::User => Err("only expression and message may be given".to_owned()),
        }
    }

    fn check(&self, variable: &Value) -> Result<(), String> {
        match self {
            Self::Claim { name, value } if variable[name.as_str()] == value.as_str() => Ok(()),
            Self::Claim { name, value } => Err(format!("the claim {name} must be {value:?}")),
            Self::Expression { expression, message } => match expression.evaluate(variable) {
                Ok(Value::Bool(true)) => Ok(()),
                Ok(_) => Err(format!("a validation rule failed: {message}")),
                Err(error) => Err(format!("a validation rule failed: {message} ({error})")),
            },
        }
    }
}

impl Source {
    fn compile(field: &str, Mapping { claim, prefix, expression }: &Mapping) -> Result<Option<Self>, String> {
        let takes_prefix = !claim.is_empty() && field != "uid";
        if !claim.is_empty() && !expression.is_empty() {
            Err("claim and expression can't both be set".to_owned())
        } else if takes_prefix && prefix.is_none() {
            Err("prefix is required when claim is set; it may be \"\"".to_owned())
        } else if !takes_prefix && prefix.is_some() {
            Err("prefix goes only with the claim of username or groups".to_owned())
        } else if !claim.is_empty() {
            Ok(Some(Self::Claim { name: claim.clone(), prefix: prefix.clone().unwrap_or_default() }))
        } else if expression.is_empty() {
            Ok(None)
        } else {
            Ok(Some(Self::Expression(Expression::mapping(expression, field == "groups")?)))
        }
    }

    fn prefixed(&self, text: &str) -> String {
        match self {
            Self::Claim { prefix, .. } => format!("{prefix}{text}"),
            Self::Expression(_) => text.to_owned(),
        }
    }

    /// Without the prefix.
    fn text(&self, claims: &Value) -> Result<String, String> {
        let (value, what) = match self {
            Self::Claim { name, .. } => (claims[name.as_str()].clone(), format!("the claim {name} is missing, or")),
            Self::Expression(expression) => (expression.evaluate(claims)?, "the result is".to_owned()),
        };
        value.as_str().map(str::to_owned).ok_or_else(|| format!("{what} not a string"))
    }

    fn one(&self, claims: &Value) -> Result<String, String> {
        let text = self.text(claims)?;
        if text.is_empty() { Err("it is empty".to_owned()) } else { Ok(self.prefixed(&text)) }
    }

    fn many(&self, claims: &Value) -> Result<Vec<String>, String> {
        let distributed = StandardClaims::of(claims).distributed();
        let values = match self {
            Self::Claim { name, .. } if claims.get(name).is_none() && distributed.member(name).as_json().is_some() => {
                return Err(format!("{name} is a distributed claim: make the issuer put it into the token"));
            }
            Self::Claim { name, .. } => strings(&claims[name.as_str()])?,
            Self::Expression(expression) => strings(&expression.evaluate(claims)?)?,
        };
        Ok(values.iter().map(|value| self.prefixed(value)).collect())
    }
}

/// Of a string, a list of strings or `null`, without the empty ones.
fn strings(value: &Value) -> Result<Vec<String>, String> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let present = items.iter().filter(|item| !item.is_null() && item.as_str() != Some(""));
    let texts: Option<Vec<String>> = present.map(|item| item.as_str().map(str::to_owned)).collect();
    texts.ok_or_else(|| "it is not a string or a list of strings".to_owned())
}

fn compile_extra(Extra { key, value_expression }: &Extra) -> Result<Expression, String> {
    let (domain, path) = key.split_once('/').unwrap_or_default();
    if path.is_empty() || !apimachinery::names::dns1123_subdomain(domain).is_empty() || *key != key.to_lowercase() {
        return Err(format!("key: {key:?} must be a domain-prefixed path in lower case, such as example.com/team"));
    }
    if [".k8s.io", ".kubernetes.io"].into_iter().any(|reserved| format!(".{domain}").ends_with(reserved)) {
        return Err("key: k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use".to_owned());
    }
    Expression::mapping(value_expression, true).map_err(|error| format!("valueExpression: {error}"))
}

/// With many issuers, users can put any address into `email`.
fn check_email(jwt: &Jwt) -> Result<(), String> {
    let reads = |expression: &str, claim: &str| {
        let ends = |rest: &str| !rest.starts_with(|next: char| next.is_ascii_alphanumeric() || next == '_');
        let mut fields = expression.split("claims.").skip(1);
        fields.any(|field| field.trim_start_matches('?').strip_prefix(claim).is_some_and(ends))
    };
    let username = &jwt.claim_mappings.username.expression;
    let extra = jwt.claim_mappings.extra.iter().map(|extra| &extra.value_expression);
    let mut all = jwt.claim_validation_rules.iter().map(|rule| &rule.expression).chain(extra).chain([username]);
    if reads(username, "email") && !all.any(|expression| reads(expression, "email_verified")) {
        let fix = "add the claim validation rule `claims.?email_verified.orValue(true) == true`";
        return Err(format!("claimMappings.username: claims.email is used without claims.email_verified: {fix}"));
    }
    Ok(())
}
