//! Reads kubeconfigs as kubectl does: several files merged, and credentials inline or in files beside them.

use std::{
    collections::BTreeMap,
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use apiserver::revocation::Certificate;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use kontiki_pki::Pair;
use serde_json::Value;

use crate::api_access::ApiAccess;

/// Ends the name of the user entry that has the certificate for a user entry that runs `kontiki credential`.
pub const CERTIFICATE_SUFFIX: &str = "-certificate";
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Fields of clusters and users that would change where a request goes or who makes it.
const UNSUPPORTED: [&str; 7] =
    ["proxy-url", "insecure-skip-tls-verify", "as", "as-groups", "auth-provider", "username", "exec"];

/// A cluster, user or context.
struct Entry {
    fields: Value,
    /// The directory of its file, which relative paths start from.
    dir: PathBuf,
}

/// Several kubeconfigs as one. The first definition of a name counts.
#[derive(Default)]
pub struct Merged {
    clusters: BTreeMap<String, Entry>,
    users: BTreeMap<String, Entry>,
    contexts: BTreeMap<String, Entry>,
    current: Option<String>,
}

/// The files in `KUBECONFIG` that exist, if it is set.
pub fn from_environment() -> Option<Vec<PathBuf>> {
    let list = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty())?;
    Some(std::env::split_paths(&list).filter(|path| path.exists()).collect())
}

/// `~/.kube/config`, if it exists.
pub fn in_home() -> Option<PathBuf> {
    Some(std::env::home_dir()?.join(".kube/config")).filter(|path| path.exists())
}

fn read(path: &Path) -> Result<String> {
    let mut text = String::new();
    let read = fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    let length = read.with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(length as u64 <= FILE_BYTES_MAX, "{} is larger than {} MiB", path.display(), FILE_BYTES_MAX >> 20);
    Ok(text)
}

impl Merged {
    /// Reads and merges the files; the first one to define a name wins.
    pub fn read(paths: &[PathBuf]) -> Result<Self> {
        let mut merged = Self::default();
        for path in paths {
            let text = read(path)?;
            if text.trim().is_empty() {
                continue;
            }
            // The parser's message quotes the file, which holds a key.
            let file = serde_saphyr::from_str::<Value>(&text).ok().filter(Value::is_object);
            let file = file
                .with_context(|| format!("{} is not a kubeconfig: `kontiki kubeconfig` writes one", path.display()))?;
            let dir = path.parent().unwrap_or(Path::new("."));
            for (kind, entries) in
                [("cluster", &mut merged.clusters), ("user", &mut merged.users), ("context", &mut merged.contexts)]
            {
                for entry in file[format!("{kind}s")].as_array().into_iter().flatten() {
                    let name = entry["name"].as_str().unwrap_or_default().to_owned();
                    entries.entry(name).or_insert_with(|| Entry { fields: entry[kind].clone(), dir: dir.to_owned() });
                }
            }
            let current = file["current-context"].as_str().filter(|name| !name.is_empty());
            merged.current = merged.current.take().or(current.map(str::to_owned));
        }
        Ok(merged)
    }

    /// The context whose user runs `kontiki credential` with this ID.
    pub fn context_with_id(&self, id: &str) -> Option<&str> {
        self.contexts.keys().map(String::as_str).find(|name| self.id(Some(name)) == Some(id))
    }

    /// The ID with which the context's user runs `kontiki credential`.
    pub fn id(&self, context: Option<&str>) -> Option<&str> {
        self.credential_flag(context, "--id=").filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }

    /// Whether the current context is the one that `kontiki up` wrote.
    pub fn is_of_local_cluster(&self) -> bool {
        self.credential_flag(None, "--dir=").is_some()
    }

    fn credential_flag(&self, context: Option<&str>, prefix: &str) -> Option<&str> {
        let user = self.users.get(self.context(context).ok()?.0.text("user"))?;
        let args =
            user.fields["exec"]["args"].as_array().filter(|args| args.first().is_some_and(|it| it == "credential"));
        args?.iter().find_map(|arg| arg.as_str()?.strip_prefix(prefix))
    }

    /// The named context or the current one, and its cluster.
    fn context(&self, name: Option<&str>) -> Result<(&Entry, &Entry)> {
        let name = name.or(self.current.as_deref());
        let context =
            find(&self.contexts, "context", name.context("there is no current context: name one with --context")?)?;
        Ok((context, find(&self.clusters, "cluster", context.text("cluster"))?))
    }

    /// A field of the context, such as its namespace, if it is set.
    pub fn context_field(&self, context: Option<&str>, field: &str) -> Option<&str> {
        Some(self.context(context).ok()?.0.text(field)).filter(|value| !value.is_empty())
    }

    /// The URL that kubectl would use.
    pub fn server(&self, context: Option<&str>) -> Result<&str> {
        Ok(self.context(context)?.1.text("server"))
    }

    /// Whether the context trusts the CA of a Kontiki cluster.
    pub fn is_kontiki(&self, context: Option<&str>) -> Result<bool> {
        let authority = self.context(context)?.1.pem("certificate-authority")?.unwrap_or_default();
        Ok(Certificate::all_in(&authority).iter().any(|ca| ca.name.starts_with("kontiki-cluster-")))
    }

    /// What a context gives access to. One that goes through the proxy yields the masters behind it.
    pub fn access(&self, context: Option<&str>) -> Result<ApiAccess> {
        let (context, cluster) = self.context(context)?;
        let mut user = find(&self.users, "user", context.text("user"))?;
        let mut servers = vec![cluster.text("server").to_owned()];
        if user.fields["exec"]["args"][0] == "credential" {
            let name = format!("{}{CERTIFICATE_SUFFIX}", context.text("user"));
            user = find(&self.users, "user", &name).context("copy the whole file that `kontiki kubeconfig` wrote")?;
            let direct = self.contexts.values().filter(|context| context.text("user") == name);
            let clusters = direct.filter_map(|context| self.clusters.get(context.text("cluster")));
            servers = clusters.map(|cluster| cluster.text("server").to_owned()).collect();
        }
        let is_set = |value: &Value| !value.is_null() && *value != false && *value != "";
        if let Some(field) = UNSUPPORTED.iter().find(|it| is_set(&cluster.fields[**it]) || is_set(&user.fields[**it])) {
            bail!("kontiki does not support the field {field:?}: use a context with a client certificate or a token");
        }
        let identity = match (user.pem("client-certificate")?, user.pem("client-key")?) {
            (Some(cert), Some(key)) => Some(Pair { cert, key }),
            (None, None) => None,
            _ => bail!("the user needs both a client certificate and a client key"),
        };
        let token = user.file("tokenFile")?.unwrap_or_else(|| user.text("token").to_owned());
        let token = Some(token.trim().to_owned()).filter(|token| !token.is_empty());
        let authority = cluster.pem("certificate-authority")?.context("the cluster has no certificate-authority")?;
        Ok(ApiAccess { servers, authority, identity, token })
    }
}

fn find<'a>(entries: &'a BTreeMap<String, Entry>, kind: &str, name: &str) -> Result<&'a Entry> {
    entries.get(name).with_context(|| format!("there is no {kind} named {name:?}: see `kubectl config get-{kind}s`"))
}

impl Entry {
    fn text(&self, field: &str) -> &str {
        self.fields[field].as_str().unwrap_or_default()
    }

    /// The content of the file that a field names.
    fn file(&self, field: &str) -> Result<Option<String>> {
        Some(self.text(field)).filter(|path| !path.is_empty()).map(|path| read(&self.dir.join(path))).transpose()
    }

    /// `<field>-data`, or else the file `<field>`.
    fn pem(&self, field: &str) -> Result<Option<String>> {
        let data: String = self.text(&format!("{field}-data")).split_whitespace().collect();
        if data.is_empty() {
            return self.file(field);
        }
        let text = STANDARD.decode(data).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        text.map(Some).with_context(|| format!("{field}-data is not base64 of PEM"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "current-context: a\nclusters: null\nusers:\n- {name: u, user: {token: first}}\n";
    const SECOND: &str = "current-context: b
clusters:
- {name: c, cluster: {server: 'https://api.example', certificate-authority: ca.crt}}
users:
- {name: u, user: {token: second}}
- {name: other, user: {token: x, as: somebody}}
contexts:
- {name: a, context: {cluster: c, user: u}}
- {name: b, context: {cluster: c, user: other}}
";

    #[test]
    fn files_merge_as_in_kubectl_and_nothing_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("1", FIRST), ("2", SECOND), ("3", ""), ("ca.crt", "the CA"), ("bad", "key: [secret")] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let merged = Merged::read(&["1", "2", "3"].map(|name| dir.path().join(name))).unwrap();
        let access = merged.access(None).unwrap();
        assert_eq!(access.servers, ["https://api.example"]);
        assert_eq!((access.authority.as_str(), access.token.as_deref()), ("the CA", Some("first")));
        assert!(!merged.is_kontiki(None).unwrap());
        let refusal = |context| merged.access(Some(context)).err().unwrap().to_string();
        assert!(refusal("b").contains("\"as\""));
        assert!(refusal("z").contains("no context named \"z\""));
        let error = format!("{:#}", Merged::read(&[dir.path().join("bad")]).err().unwrap());
        assert!(error.contains("is not a kubeconfig") && !error.contains("secret"), "{error}");
    }
}
