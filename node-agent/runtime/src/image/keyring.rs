//! Matches a pod's registry credentials to an image, with the rules of the kubelet's keyring.

use kontiki_api::image_reference::Reference;

use super::{Credential, digest::Digest};

/// A credential, and the UID of the Secret that it came from.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PullSecret {
    /// `None` if it came from no Secret.
    pub uid: Option<String>,
    /// The registry, user and password.
    pub credential: Credential,
}

impl PullSecret {
    /// What the store remembers of a secret that gave access to an image. The same user and password in another
    /// Secret, or a new password in the same Secret, has one of them too.
    pub(super) fn fingerprints(&self, repo_digest: &str) -> Vec<Digest> {
        let Credential { username, password, .. } = &self.credential;
        let login = format!("login {repo_digest:?} {username:?} {password:?}");
        let secret = self.uid.iter().map(|uid| format!("secret {repo_digest:?} {uid:?}"));
        secret.chain([login]).map(|text| Digest::of(text.as_bytes())).collect()
    }
}

/// The secrets whose key matches the image, the most specific key first.
pub(super) fn matching(reference: &Reference, secrets: &[PullSecret]) -> Vec<PullSecret> {
    let keyed = secrets.iter().map(|secret| (Key::parse(&secret.credential.registry), secret));
    let mut found: Vec<_> = keyed.filter(|(key, _)| key.matches(reference)).collect();
    found.sort_by(|(a, _), (b, _)| b.cmp(a));
    found.into_iter().map(|(_, secret)| secret.clone()).collect()
}

/// Whether a key of a Docker configuration, or a pattern of that form, matches the image.
pub(super) fn key_matches(key: &str, reference: &Reference) -> bool {
    Key::parse(key).matches(reference)
}

/// A key of a Docker configuration: `[scheme://]host[:port][/path]`, with `*` allowed in the labels of the host.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    authority: &'a str,
    path: &'a str,
}

impl<'a> Key<'a> {
    fn parse(text: &'a str) -> Self {
        let text = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or(text);
        let (authority, path) = text.split_once('/').unwrap_or((text, ""));
        let path = match path.split_once('/').unwrap_or((path, "")) {
            ("v1" | "v2", rest) => rest,
            _ => path,
        };
        Self { authority: kontiki_api::image_reference::canonical_registry(authority), path }
    }

    fn matches(&self, reference: &Reference) -> bool {
        let ((pattern, wanted_port), (host, port)) = (split_port(self.authority), split_port(reference.registry()));
        wanted_port == port
            && reference.path().starts_with(self.path)
            && pattern.split('.').count() == host.split('.').count()
            && pattern.split('.').zip(host.split('.')).all(|(pattern, label)| glob(pattern, label))
    }
}

fn split_port(authority: &str) -> (&str, &str) {
    authority.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unwrap_or((authority, ""))
}

fn glob(pattern: &str, label: &str) -> bool {
    let Some((first, others)) = pattern.split_once('*') else { return pattern == label };
    let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));
    let rest = label.strip_circumfix(first, last);
    rest.and_then(|rest| middle.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(key: &str) -> PullSecret {
        PullSecret {
            uid: None,
            credential: Credential { registry: key.into(), username: "u".into(), password: "p".into() },
        }
    }

    #[test]
    fn keys_match_as_the_kubelets_do() {
        for (key, image, expected) in [
            ("https://index.docker.io/v1/", "nginx", true),
            ("docker.io", "team/app", true),
            ("registry-1.docker.io", "index.docker.io/team/app", true),
            ("https://index.docker.io/v1/", "quay.io/app", false),
            ("*.k8s.io", "registry.k8s.io/pause", true),
            ("*.k8s.io", "k8s.io/pause", false),
            ("*.k8s.io", "a.b.k8s.io/pause", false),
            ("*.*.k8s.io", "a.b.k8s.io/pause", true),
            ("eu-*-1*.reg.*", "eu-west-1a.reg.example/app", true),
            ("ab*ba.io", "aba.io/app", false),
            ("127.0.*.1:5000", "127.0.0.1:5000/app", true),
            ("reg.example", "reg.example:5000/app", false),
            ("reg.example:*", "reg.example:5000/app", false),
            ("reg.example", "reg.example.org/app", false),
            ("reg.example/team/app", "reg.example/team/app:1", true),
            ("http://reg.example/v2/team", "reg.example/team/app", true),
            ("reg.example/team", "reg.example/teamwork", true),
            ("reg.example/team/", "reg.example/teamwork", false),
            ("reg.example/*", "reg.example/app", false),
            ("", "reg.example/app", false),
        ] {
            let found = matching(&Reference::parse(image).unwrap(), &[secret(key)]);
            assert_eq!(!found.is_empty(), expected, "{key} for {image}");
        }
    }

    #[test]
    fn all_matches_are_tried_the_most_specific_first() {
        let all = ["*.example", "reg.example", "other", "reg.example/team", "https://reg.example"].map(secret);
        let found = matching(&Reference::parse("reg.example/team/app").unwrap(), &all);
        let keys: Vec<_> = found.iter().map(|secret| secret.credential.registry.as_str()).collect();
        assert_eq!(keys, ["reg.example/team", "reg.example", "https://reg.example", "*.example"]);
    }
}
