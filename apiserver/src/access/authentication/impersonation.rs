//! User impersonation through the `Impersonate-*` headers.

use std::{collections::BTreeMap, sync::Arc};

use api::status::Status;
use apimachinery::{names, percent};
use http::HeaderMap;

use super::{ANONYMOUS, UNAUTHENTICATED};
use crate::{
    access::authorization::{Attributes, Authorizer},
    error::{Error, Result},
    request::{
        info::RequestInfo,
        user::{AUTHENTICATED, SERVICE_ACCOUNT_PREFIX, UserInfo},
    },
};

mod constrained;

/// What the names of the headers begin with. They are for this server, and must not be passed on.
pub(crate) const HEADER_PREFIX: &str = "impersonate-";
const AUTHENTICATION: &str = "authentication.k8s.io";

/// Whom a request is served as in place of its sender.
pub(crate) struct Impersonated {
    pub(crate) user: Arc<UserInfo>,
    /// The verb that has allowed it, unless that is `impersonate`.
    pub(crate) constraint: Option<String>,
}

/// Whom the headers name.
#[derive(Debug, Default, PartialEq, Eq)]
struct Wanted {
    name: String,
    uid: String,
    groups: Vec<String>,
    extra: BTreeMap<String, Vec<String>>,
}

/// Whom `sender` asks to be for this request, if it may. `None` if it does not ask.
pub(crate) async fn impersonate(
    authorizer: &Authorizer,
    sender: &UserInfo,
    info: &RequestInfo,
    headers: &HeaderMap,
) -> Result<Option<Impersonated>> {
    let Some(wanted) = wanted(headers)? else { return Ok(None) };
    tracing::debug!(acting_as = wanted.name, "impersonation");

    let Err(refusal) = Box::pin(require(authorizer, sender, &wanted.questions())).await else {
        return Ok(Some(Impersonated { user: Arc::new(wanted.user()), constraint: None }));
    };
    Box::pin(constrained::impersonate(authorizer, sender, info, wanted)).await.map(Some).ok_or(refusal)
}

/// Returns the first refusal.
async fn require(authorizer: &Authorizer, sender: &UserInfo, questions: &[Attributes<'_>]) -> Result<()> {
    for asked in questions {
        let verdict = authorizer.decide(sender, asked).await;
        if !verdict.allowed {
            return Err(verdict.refusal(asked.forbidden(sender)));
        }
    }
    Ok(())
}

/// Refuses an unreadable header. Skipping it would serve the request with its sender's own rights.
fn wanted(headers: &HeaderMap) -> Result<Option<Wanted>> {
    let mut wanted = Wanted::default();
    let mut name = None;
    let mut uid = None;
    for (header, value) in headers {
        let Some(field) = header.as_str().strip_prefix(HEADER_PREFIX) else { continue };
        let unreadable = || Error::from(Status::bad_request(format!("the header {header} must be UTF-8")));
        let value = std::str::from_utf8(value.as_bytes()).map_err(|_| unreadable())?.to_owned();
        match (field, field.strip_prefix("extra-")) {
            ("user", _) => name = name.or(Some(value)),
            ("uid", _) => uid = uid.or(Some(value)),
            ("group", _) => wanted.groups.push(value),
            (_, Some(key)) => wanted.extra.entry(percent::decode(key).ok_or_else(unreadable)?).or_default().push(value),
            _ => {}
        }
    }
    wanted.name = name.unwrap_or_default();
    wanted.uid = uid.unwrap_or_default();

    if wanted == Wanted::default() {
        return Ok(None);
    }
    if wanted.name.is_empty() {
        return Err(Status::bad_request("requested groups, extra or uid without impersonating a user").into());
    }
    Ok(Some(wanted))
}

/// The namespace and name of the service account with this user name. With an invalid one, it is an ordinary user.
fn account_of(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')?;
    let is_valid = names::dns1123_label(namespace).is_empty() && names::dns1123_subdomain(name).is_empty();
    is_valid.then_some((namespace, name))
}

impl Wanted {
    /// Everything the caller must be allowed to impersonate.
    fn questions(&self) -> Vec<Attributes<'_>> {
        let ask = |group, namespace, resource, subresource, name| Attributes {
            verb: "impersonate",
            is_resource: true,
            version: "v1",
            group,
            namespace,
            resource,
            subresource,
            name,
            ..Attributes::default()
        };
        let mut questions = vec![match account_of(&self.name) {
            Some((namespace, name)) => ask("", namespace, "serviceaccounts", "", name),
            None => ask("", "", "users", "", &*self.name),
        }];
        if !self.uid.is_empty() {
            questions.push(ask(AUTHENTICATION, "", "uids", "", &*self.uid));
        }
        questions.extend(self.groups.iter().map(|group| ask("", "", "groups", "", &**group)));
        for (key, values) in &self.extra {
            questions.extend(values.iter().map(|value| ask(AUTHENTICATION, "", "userextras", &**key, &**value)));
        }
        questions
    }

    fn user(self) -> UserInfo {
        let mut groups = self.groups.clone();
        if let (true, Some((namespace, _))) = (groups.is_empty(), account_of(&self.name)) {
            groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
        }
        let is_anonymous = self.name == ANONYMOUS;
        let implied = if is_anonymous { UNAUTHENTICATED } else { AUTHENTICATED };
        if !groups.iter().any(|group| group == implied || group == UNAUTHENTICATED) {
            groups.push(implied.to_owned());
        }
        UserInfo { name: self.name, uid: self.uid, groups, extra: self.extra }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, HeaderValue};

    fn read(pairs: &[(&str, &str)]) -> Result<Option<Wanted>> {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap());
        }
        wanted(&headers)
    }

    #[test]
    fn headers_name_whom_to_act_as() {
        assert_eq!(read(&[("Accept", "*/*")]).unwrap(), None);
        assert!(read(&[("Impersonate-Group", "a")]).is_err());
        let wanted = read(&[
            ("Impersonate-User", "jane"),
            ("Impersonate-Uid", "7"),
            ("Impersonate-Group", "a"),
            ("Impersonate-Group", "b"),
            ("Impersonate-Extra-Example.com%2fScopes", "view"),
        ]);
        let wanted = wanted.unwrap().unwrap();
        let asked =
            wanted.questions().into_iter().map(|asked| [asked.resource, asked.subresource, asked.name].join("/"));
        assert_eq!(
            Vec::from_iter(asked),
            ["users//jane", "uids//7", "groups//a", "groups//b", { "userextras/example.com/scopes/view" }]
        );
        assert_eq!(wanted.user().groups, ["a", "b", AUTHENTICATED]);
    }

    #[test]
    fn groups_follow_from_the_name() {
        for (name, groups, expected) in [
            ("jane", vec![], vec![AUTHENTICATED]),
            (ANONYMOUS, vec![], vec![UNAUTHENTICATED]),
            (ANONYMOUS, vec![AUTHENTICATED], vec![AUTHENTICATED, UNAUTHENTICATED]),
            ("system:serviceaccount:ns:bot:x", vec![], vec![AUTHENTICATED]),
            ("system:serviceaccount:ns:", vec![], vec![AUTHENTICATED]),
            ("jane", vec![UNAUTHENTICATED], vec![UNAUTHENTICATED]),
            ("system:serviceaccount:ns:bot", vec![], {
                vec!["system:serviceaccounts", "system:serviceaccounts:ns", AUTHENTICATED]
            }),
            ("system:serviceaccount:ns:bot", vec!["own"], vec!["own", AUTHENTICATED]),
        ] {
            let groups = groups.into_iter().map(str::to_owned).collect();
            let wanted = Wanted { name: name.to_owned(), groups, ..Wanted::default() };
            assert_eq!(wanted.user().groups, expected, "{name}");
        }
    }
}
