//! Image references: `nginx`, `registry.example:5000/team/app:1.2`, `docker.io/library/nginx@sha256:...`.

use std::fmt;
use std::sync::LazyLock;

use regex::Regex;

const LATEST: &str = "latest";
const DOCKER_HUB: &str = "docker.io";
const PATH_MAX: usize = 255;

/// The grammar of the OCI distribution specification, with the name, the tag and the digest as groups.
static GRAMMAR: LazyLock<Regex> = LazyLock::new(|| {
    let label = "[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?";
    let host = format!(r"{label}(?:\.{label})*(?::[0-9]+)?");
    let component = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*";
    let (tag, digest) = ("[a-zA-Z0-9_][a-zA-Z0-9_.-]{0,127}", "[a-z0-9]+:[a-fA-F0-9]+");
    let whole = format!("^((?:{host}/)?{component}(?:/{component})*)(?::({tag}))?(?:@({digest}))?$");
    Regex::new(&whole).expect("the grammar is a valid expression")
});

/// A name that is not an image reference.
#[derive(Debug, Clone, thiserror::Error)]
#[error("invalid image name {name:?}: {message}; expected [registry/]repository[:tag][@sha256:digest]")]
pub struct InvalidName {
    name: String,
    message: &'static str,
}

/// A normalized reference: with a registry, and with a tag or a digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    registry: String,
    path: String,
    tag: Option<String>,
    digest: Option<String>,
}

impl Reference {
    /// Completes a name as Docker does: `nginx` is `docker.io/library/nginx:latest`.
    pub fn parse(name: &str) -> Result<Self, InvalidName> {
        let invalid = |message| InvalidName { name: name.to_owned(), message };
        if name.len() > 1024 {
            return Err(invalid("longer than 1024 characters"));
        }
        let groups = GRAMMAR.captures(name).ok_or_else(|| invalid("invalid reference format"))?;
        let [tag, digest] = [2, 3].map(|group| groups.get(group).map(|found| found.as_str().to_owned()));
        match digest.as_deref().and_then(|digest| digest.split_once(':')).map(|(hash, hex)| (hash, hex.len())) {
            None | Some(("sha256", 64) | ("sha384", 96) | ("sha512", 128)) => {}
            Some(("sha256" | "sha384" | "sha512", _)) => return Err(invalid("invalid checksum digest length")),
            Some(_) => return Err(invalid("unsupported digest algorithm")),
        }
        let (registry, path) = match groups[1].split_once('/') {
            Some(("index.docker.io", path)) => (DOCKER_HUB, path),
            Some((host, path)) if host == "localhost" || host.contains(['.', ':']) => (host, path),
            _ => (DOCKER_HUB, &groups[1]),
        };
        let is_official = registry == DOCKER_HUB && !path.contains('/');
        let path = if is_official { format!("library/{path}") } else { path.to_owned() };
        if path.len() > PATH_MAX {
            return Err(invalid("repository name must not be more than 255 characters"));
        }
        let tag = tag.or_else(|| digest.is_none().then(|| LATEST.to_owned()));
        Ok(Self { registry: registry.to_owned(), path, tag, digest })
    }

    /// `host[:port]`.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// Name with registry, without tag and digest.
    pub fn repository(&self) -> String {
        format!("{}/{}", self.registry, self.path)
    }

    /// Whether its author has chosen a registry. Docker and Podman put Docker Hub and `localhost` before the name of a local build.
    pub fn names_registry(&self) -> bool {
        ![DOCKER_HUB, "localhost"].contains(&self.registry.as_str())
    }

    /// `sha256:...`, if the name has one.
    pub fn digest(&self) -> Option<&str> {
        self.digest.as_deref()
    }

    /// The repository without its registry.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// What the registry knows the manifest by.
    pub fn tag_or_digest(&self) -> &str {
        self.digest().or(self.tag.as_deref()).unwrap_or(LATEST)
    }

    /// Whether it names the tag `latest`, and no digest.
    pub fn is_latest(&self) -> bool {
        self.tag_or_digest() == LATEST
    }
}

/// Whether `host[:port]` is this node, where plain HTTP is safe.
pub fn is_loopback(registry: &str) -> bool {
    let host = match registry.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => registry.split(':').next().unwrap_or_default(),
    };
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// One name for the several hosts of Docker Hub.
pub fn canonical_registry(registry: &str) -> &str {
    match registry {
        "index.docker.io" | "registry-1.docker.io" | "registry.docker.io" => "docker.io",
        other => other,
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.repository())?;
        match (&self.digest, &self.tag) {
            (Some(digest), _) => write!(f, "@{digest}"),
            (None, Some(tag)) => write!(f, ":{tag}"),
            (None, None) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed_as_everywhere() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (given, expect) in [
            ("nginx", "docker.io/library/nginx:latest".to_owned()),
            ("nginx:1.27", "docker.io/library/nginx:1.27".to_owned()),
            ("team/app", "docker.io/team/app:latest".to_owned()),
            ("localhost:5000/a/b:c", "localhost:5000/a/b:c".to_owned()),
            ("kontiki.io/demo:1", "kontiki.io/demo:1".to_owned()),
            (&format!("nginx@{digest}"), format!("docker.io/library/nginx@{digest}")),
            (&format!("nginx:1@{digest}"), format!("docker.io/library/nginx@{digest}")),
        ] {
            assert_eq!(Reference::parse(given).unwrap().to_string(), expect, "{given}");
        }
    }

    /// The image index holds names as that library normalizes them.
    #[test]
    fn names_are_read_as_by_oci_client() {
        let hosts = ["", "localhost/", "a.b/", "A-b.c:50/", "Up/", "a:1/", "-a.b/", "a_b.c/", "index.docker.io/", "/"];
        let (longest, long) = ("a".repeat(247), "a".repeat(256));
        let paths = ["", "a", "a/b", "a__b", "a___b", "a--b.c", "a..b", "a-", "a//b", "aB", &longest, &long];
        let (longest, long) = (format!(":{}", "t".repeat(128)), format!(":{}", "t".repeat(129)));
        let tags = ["", ":", ":1.2-A_b", ":_", ":.a", ":a/b", ":a\n", &longest, &long];
        let hashes = [("sha256", 64), ("sha256", 63), ("sha384", 96), ("sha512", 128), ("md5", 32), ("SHA256", 64)];
        let digests = hashes.map(|(hash, length)| format!("@{hash}:{}", "f".repeat(length)));
        let mut accepted = 0;
        for name in hosts.iter().flat_map(|host| paths.map(|path| format!("{host}{path}"))) {
            for name in tags.map(|tag| format!("{name}{tag}")) {
                for name in digests.iter().map(|digest| format!("{name}{digest}")).chain([name.clone()]) {
                    let expected = name.parse::<oci_client::Reference>().ok().map(|it| Reference {
                        registry: it.registry().to_owned(),
                        path: it.repository().to_owned(),
                        tag: it.tag().map(str::to_owned),
                        digest: it.digest().map(str::to_owned),
                    });
                    accepted += usize::from(expected.is_some());
                    assert_eq!(Reference::parse(&name).ok(), expected, "{name}");
                }
            }
        }
        assert!(accepted > 500, "{accepted}");
    }

    #[test]
    fn bad_names_are_refused() {
        for name in ["", "UPPER", "a b", "a:", "-/x:?", &"a".repeat(2000)] {
            assert!(Reference::parse(name).is_err(), "{name}");
        }
    }

    #[test]
    fn registries_on_this_node_are_known() {
        for (name, expect) in
            [("localhost:5000/a", true), ("127.0.0.1:1/a", true), ("localhost.example/a", false), ("nginx", false)]
        {
            assert_eq!(is_loopback(Reference::parse(name).unwrap().registry()), expect, "{name}");
        }
    }
}
