//! Reads kubeconfigs as kubectl does.
//!
//! [`Merged::read`] parses and merges the files, and [`Merged::access`] resolves one context to addresses and
//! credentials. Those are inline, in files beside the kubeconfig, or come from an exec plugin, which only `access` runs. Kontiki's own
//! plugin is never run: its certificate is in the same file.
//!
//! HTTP proxies, impersonation and unverified TLS are refused. No error quotes a credential.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use kontiki_api::revocation::Certificate;
use kontiki_host::files::PathContext as _;
use kontiki_pki::Pair;
use kube::config::{AuthInfo, Cluster, Context, Kubeconfig};
use secrecy::ExposeSecret as _;
use serde_json::Value;

use crate::api_access::{ApiAccess, plugin};

/// Ends the name of the user entry that has the certificate for a user entry that runs `kontiki credential`.
pub const CERTIFICATE_SUFFIX: &str = "-certificate";
const FILE_MIB_MAX: u64 = 16;
/// Fields of clusters and users that would change where a request goes or who makes it.
const UNSUPPORTED: [&str; 7] =
    ["proxy-url", "insecure-skip-tls-verify", "as", "as-groups", "auth-provider", "username", "exec"];

/// Several kubeconfigs as one. The first definition of a name counts.
#[derive(Default)]
pub struct Merged(Kubeconfig);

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
    let text = fs::File::open(path).and_then(|file| apimachinery::text::read(file, FILE_MIB_MAX));
    text.cannot("read", path)
}

/// One file, with its relative paths resolved. kube's `read_from` does the same, but has no limit on the size and quotes the file.
fn parse(path: &Path) -> Result<Kubeconfig> {
    let mut file = client_base::kubeconfig::parse(&read(path)?).map_err(|error| {
        anyhow!("{} is not a kubeconfig ({error}); `kontiki kubeconfig` writes one", path.display())
    })?;
    // Files that differ in these could not be merged.
    (file.kind, file.api_version) = (None, None);
    file.current_context.take_if(|name| name.is_empty());
    let clusters = file.clusters.iter_mut().filter_map(|entry| entry.cluster.as_mut());
    let mut paths: Vec<_> = clusters.map(|cluster| &mut cluster.certificate_authority).collect();
    for user in file.auth_infos.iter_mut().filter_map(|entry| entry.auth_info.as_mut()) {
        paths.extend([&mut user.client_certificate, &mut user.client_key, &mut user.token_file]);
        // A command without a slash is looked up in PATH.
        let command = user.exec.as_mut().map(|exec| &mut exec.command);
        paths.extend(command.filter(|command| text(command).contains('/')));
    }
    for named in paths.into_iter().flatten().filter(|named| !named.is_empty()) {
        *named = path.with_file_name(&*named).to_string_lossy().into_owned();
    }
    Ok(file)
}

impl Merged {
    /// Reads and merges the files; the first one to define a name wins.
    pub fn read(paths: &[PathBuf]) -> Result<Self> {
        let merge = |merged: Kubeconfig, path: &PathBuf| anyhow::Ok(merged.merge(parse(path)?)?);
        paths.iter().try_fold(Kubeconfig::default(), merge).map(Self)
    }

    /// All entries, for a client that supports more of their fields than [`Self::access`] does.
    pub fn into_kubeconfig(self) -> Kubeconfig {
        self.0
    }

    /// The context whose user runs `kontiki credential` with this ID.
    pub fn context_with_id(&self, id: &str) -> Option<&str> {
        self.0.contexts.iter().map(|entry| entry.name.as_str()).filter(|name| self.id(Some(name)) == Some(id)).min()
    }

    /// The ID with which the context's user runs `kontiki credential`.
    pub fn id(&self, context: Option<&str>) -> Option<&str> {
        self.credential_flag(context, "--id=").filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }

    /// Whether the current context is the one that `kontiki up` wrote.
    pub fn is_of_local_cluster(&self) -> bool {
        self.credential_flag(None, "--dir=").is_some()
    }

    /// The directory of the local cluster that a context leads to through the proxy.
    pub fn local_dir(&self, context: Option<&str>) -> Option<PathBuf> {
        self.credential_flag(context, "--dir=").map(PathBuf::from)
    }

    fn credential_flag(&self, context: Option<&str>, prefix: &str) -> Option<&str> {
        let user = self.user(text(&self.context(context).ok()?.0.user)).ok()?;
        own_plugin_flags(user)?.iter().find_map(|flag| flag.strip_prefix(prefix))
    }

    /// The named context or the current one, and its cluster.
    fn context(&self, name: Option<&str>) -> Result<(&Context, &Cluster)> {
        let name = name.or(self.0.current_context.as_deref());
        let name = name.context("there is no current context: name one with --context")?;
        let entry = self.0.contexts.iter().find(|entry| entry.name == name);
        let context = entry.and_then(|entry| entry.context.as_ref()).with_context(|| missing("context", name))?;
        Ok((context, self.cluster(&context.cluster)?))
    }

    fn cluster(&self, name: &str) -> Result<&Cluster> {
        let entry = self.0.clusters.iter().find(|entry| entry.name == name);
        entry.and_then(|entry| entry.cluster.as_ref()).with_context(|| missing("cluster", name))
    }

    fn user(&self, name: &str) -> Result<&AuthInfo> {
        let entry = self.0.auth_infos.iter().find(|entry| entry.name == name);
        entry.and_then(|entry| entry.auth_info.as_ref()).with_context(|| missing("user", name))
    }

    /// The context's `cluster`, `user` or `namespace`, if it is set.
    pub fn context_field(&self, context: Option<&str>, field: &str) -> Option<&str> {
        let (context, _) = self.context(context).ok()?;
        let value = match field {
            "cluster" => context.cluster.as_str(),
            "user" => text(&context.user),
            "namespace" => text(&context.namespace),
            other => context.other.get(other)?.as_str()?,
        };
        Some(value).filter(|value| !value.is_empty())
    }

    /// The URL that kubectl would use.
    pub fn server(&self, context: Option<&str>) -> Result<&str> {
        Ok(text(&self.context(context)?.1.server))
    }

    /// Whether the context trusts the CA of a Kontiki cluster.
    pub fn is_kontiki(&self, context: Option<&str>) -> Result<bool> {
        let authority = authority(self.context(context)?.1)?.unwrap_or_default();
        Ok(Certificate::all_in(&authority).iter().any(|ca| ca.name.starts_with("kontiki-cluster-")))
    }

    /// What a context gives access to. One that goes through the proxy yields the masters behind it.
    ///
    /// If the user has another program's credential plugin, this runs it and blocks until it ends.
    pub fn access(&self, context: Option<&str>) -> Result<ApiAccess> {
        let (context, cluster) = self.context(context)?;
        let mut user = self.user(text(&context.user))?.clone();
        let mut servers = vec![text(&cluster.server).to_owned()];
        let mut exec = None;
        if own_plugin_flags(&user).is_some() {
            let name = format!("{}{CERTIFICATE_SUFFIX}", text(&context.user));
            user = self.user(&name).context("copy the whole file that `kontiki kubeconfig` wrote")?.clone();
            let contexts = self.0.contexts.iter().filter_map(|entry| entry.context.as_ref());
            let direct = contexts.filter(|context| text(&context.user) == name);
            let clusters = direct.filter_map(|context| self.cluster(&context.cluster).ok());
            servers = clusters.map(|cluster| text(&cluster.server).to_owned()).collect();
        } else {
            exec = user.exec.take();
        }
        refuse_unsupported(cluster, &user)?;
        let key = user.client_key_data.as_ref().map_or("", |key| key.expose_secret());
        let cert = pem("client-certificate", text(&user.client_certificate_data), &user.client_certificate)?;
        let identity = match (cert, pem("client-key", key, &user.client_key)?) {
            (Some(cert), Some(key)) => Some(Pair { cert, key }),
            (None, None) => None,
            _ => bail!("the user needs both a client certificate and a client key"),
        };
        let token = file(&user.token_file)?.or(user.token.map(|token| token.expose_secret().to_owned()));
        let token = token.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty());
        let authority = authority(cluster)?.context("the cluster has no certificate-authority")?;
        let access = ApiAccess { servers, authority, identity, token, plugin: None };
        let Some(mut exec) = exec else { return Ok(access) };
        ensure!(
            access.identity.is_none() && access.token.is_none(),
            "the user has both a credential plugin and a token or certificate: remove one of them"
        );
        if exec.provide_cluster_info {
            exec.cluster = Some(cluster.try_into()?);
        }
        plugin::start(exec, access)
    }
}

fn missing(kind: &str, name: &str) -> String {
    format!("there is no {kind} named {name:?}: see `kubectl config get-{kind}s`")
}

/// As in kubectl, an absent field is the same as an empty one.
fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

/// The flags with which the user runs `kontiki credential`, if that is its plugin.
fn own_plugin_flags(user: &AuthInfo) -> Option<&[String]> {
    let (command, flags) = user.exec.as_ref()?.args.as_ref()?.split_first()?;
    (command == "credential").then_some(flags)
}

/// The fields are looked up by name, so that one in the wrong entry is refused too.
fn refuse_unsupported(cluster: &Cluster, user: &AuthInfo) -> Result<()> {
    let (cluster, user) = (serde_json::to_value(cluster)?, serde_json::to_value(user)?);
    let is_set = |value: &Value| !value.is_null() && *value != false && *value != "";
    if let Some(field) = UNSUPPORTED.iter().find(|it| is_set(&cluster[**it]) || is_set(&user[**it])) {
        let fix = "use a context with a client certificate, a token or a credential plugin";
        bail!("kontiki does not support the field {field:?} here: {fix}");
    }
    Ok(())
}

fn authority(cluster: &Cluster) -> Result<Option<String>> {
    pem("certificate-authority", text(&cluster.certificate_authority_data), &cluster.certificate_authority)
}

/// The content of the file that a field names.
fn file(path: &Option<String>) -> Result<Option<String>> {
    Some(text(path)).filter(|path| !path.is_empty()).map(|path| read(Path::new(path))).transpose()
}

/// The decoded `data` of `<field>-data`, or else the content of the file `path` of `<field>`.
fn pem(field: &str, data: &str, path: &Option<String>) -> Result<Option<String>> {
    let data: String = data.split_whitespace().collect();
    if data.is_empty() {
        return file(path);
    }
    let text = STANDARD.decode(data).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    text.map(Some).with_context(|| format!("{field}-data is not base64 of PEM"))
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

    #[test]
    fn an_incomplete_entry_does_not_spoil_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let users = "[{name: a, user: {auth-provider: {name: gcp, config: null}}}, \
            {name: b, user: {exec: {command: b, interactiveMode: '', env: [{name: A, value: null}]}}}]";
        let texts = [
            "kind: ''".to_owned(),
            format!("users: {users}"),
            format!("{SECOND}- {{context: {{namespace: shop}}}}\nkind: Config"),
        ];
        let files = ["1", "2", "3"].map(|name| dir.path().join(name));
        files.iter().zip(texts).for_each(|(file, text)| fs::write(file, text).unwrap());
        assert_eq!(Merged::read(&files).unwrap().server(Some("a")).unwrap(), "https://api.example");
    }

    #[test]
    fn kontikis_own_plugin_is_not_run_and_leads_to_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let (first, second) = (dir.path().join("1"), dir.path().join("2"));
        fs::write(&second, SECOND).unwrap();
        fs::write(dir.path().join("ca.crt"), "the CA").unwrap();
        let access = |user: &str| {
            let own = "{name: other, user: {exec: {command: ./missing, args: [credential, --id=ab], env: null}}}";
            let users = format!("[{own}, {{name: other-certificate, user: {{{user}}}}}]");
            fs::write(&first, format!("current-context: ''\nusers: {users}\n")).unwrap();
            let merged = Merged::read(&[first.clone(), second.clone()]).unwrap();
            assert_eq!(merged.context_with_id("ab"), Some("b"));
            merged.access(None)
        };
        assert_eq!(access("token: own").unwrap().token.as_deref(), Some("own"));
        assert!(access("exec: {command: ./missing}").err().unwrap().to_string().contains("field \"exec\""));
    }
}
