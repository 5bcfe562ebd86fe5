//! The kubelet's image credential providers: programs on the node that are asked for a registry's password.

use std::{
    collections::{BTreeMap, HashMap},
    fs::{self, File},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use apimachinery::{codec::yaml, duration};
use futures_util::future::join_all;
use kontiki_api::image_reference::Reference;
use kontiki_api::phrase::CREDENTIAL_PROVIDER;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    sync::Semaphore,
    time::Instant,
};

use super::{Credential, PullSecret, keyring};

const CONFIG_GROUP: &str = "kubelet.config.k8s.io";
const PLUGIN_GROUP: &str = "credentialprovider.kubelet.k8s.io";
/// They differ only in what is refused here.
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];
/// The limit for each output stream of a plugin.
const BYTES_MAX: u64 = 1024 * 1024;
const CONFIG_MIB_MAX: u64 = 1;
/// Characters of a failed plugin's standard error that are logged.
const LOGGED_MAX: usize = 2000;
/// The kubelet's; here it includes the wait for a turn.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Processes of one plugin at the same time.
const RUNS_MAX: usize = 8;
/// Responses that are kept of one plugin.
const CACHED_MAX: usize = 1024;

/// The plugins of a `CredentialProviderConfig`, with their cached responses.
pub struct CredentialProviders(Vec<Provider>);

impl std::fmt::Debug for CredentialProviders {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|provider| &provider.entry.name)).finish()
    }
}

struct Provider {
    entry: Entry,
    program: PathBuf,
    default_duration: Duration,
    timeout: Duration,
    turns: Semaphore,
    /// By repository, by registry, or under the empty key for all images; with the time of expiry.
    cache: Mutex<HashMap<String, (Instant, Vec<PullSecret>)>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    providers: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Entry {
    name: String,
    api_version: String,
    match_images: Vec<String>,
    default_cache_duration: String,
    args: Option<Vec<String>>,
    env: Option<Vec<Variable>>,
    token_attributes: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Variable {
    name: String,
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    api_version: String,
    kind: String,
    cache_key_type: String,
    cache_duration: Option<String>,
    auth: Option<BTreeMap<String, Auth>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Auth {
    username: String,
    password: String,
}

impl CredentialProviders {
    /// Reads a configuration file, or the `.json`, `.yaml` and `.yml` files of a directory. Every plugin must be in `bin_dir`.
    pub fn load(config: &Path, bin_dir: &Path) -> Result<Self, String> {
        let mut providers: Vec<Provider> = Vec::new();
        for file in files(config).map_err(|error| format!("{}: {error}", config.display()))? {
            let failed = |message: String| format!("{}: {message}", file.display());
            for entry in read(&file).map_err(failed)? {
                let name = entry.name.clone();
                if providers.iter().any(|other| other.entry.name == name) {
                    return Err(failed(format!("provider {name:?} is named twice")));
                }
                let provider = Provider::new(entry, bin_dir);
                providers.push(provider.map_err(|message| failed(format!("provider {name:?}: {message}")))?);
            }
        }
        if providers.is_empty() {
            return Err(format!("{} names no provider", config.display()));
        }
        Ok(Self(providers))
    }

    /// Whether a plugin is responsible for the image.
    pub(super) fn matches(&self, reference: &Reference) -> bool {
        self.0.iter().any(|provider| provider.matches(reference))
    }

    /// The credentials for an image in the order in which to try them, and a message for each plugin that has failed.
    pub(super) async fn credentials(&self, reference: &Reference) -> (Vec<Credential>, Vec<String>) {
        let mut asked = Vec::new();
        for provider in &self.0 {
            if provider.matches(reference) {
                asked.push(provider.provide(reference));
            }
        }
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        for result in join_all(asked).await {
            match result {
                Ok(secrets) => found.extend(secrets),
                Err(message) => failures.push(message),
            }
        }
        (keyring::matching(reference, &found).into_iter().map(|secret| secret.credential).collect(), failures)
    }
}

fn files(config: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(config)?.is_dir() {
        return Ok(vec![config.to_owned()]);
    }
    let mut files = fs::read_dir(config)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| {
        !file.is_dir() && file.extension().is_some_and(|it| it == "json" || it == "yaml" || it == "yml")
    });
    files.sort();
    Ok(files)
}

fn read(file: &Path) -> Result<Vec<Entry>, String> {
    let text = File::open(file).and_then(|file| apimachinery::text::read(file, CONFIG_MIB_MAX));
    let text = text.map_err(|error| error.to_string())?;
    let document: Document = yaml::file::read(&text).map_err(|error| error.to_string())?;
    if document.kind != "CredentialProviderConfig" || !is_version_of(CONFIG_GROUP, &document.api_version) {
        return Err(format!("needs kind: CredentialProviderConfig and apiVersion: {CONFIG_GROUP}/v1"));
    }
    Ok(document.providers)
}

fn is_version_of(group: &str, api_version: &str) -> bool {
    api_version.split_once('/').is_some_and(|(named, version)| named == group && VERSIONS.contains(&version))
}

impl Provider {
    fn new(entry: Entry, bin_dir: &Path) -> Result<Self, String> {
        if entry.name.contains(['/', ' ']) || matches!(entry.name.as_str(), "" | "." | "..") {
            return Err("the name must be that of a file, without a directory or a space".to_owned());
        }
        if entry.token_attributes.is_some() {
            return Err(
                "tokenAttributes is not supported: remove it, and give the plugin an identity of the node".to_owned()
            );
        }
        if !is_version_of(PLUGIN_GROUP, &entry.api_version) {
            return Err(format!("apiVersion must be {PLUGIN_GROUP}/v1, v1beta1 or v1alpha1"));
        }
        if entry.match_images.is_empty() || entry.match_images.iter().any(|it| it.is_empty() || it.contains(' ')) {
            return Err("matchImages needs patterns like registry.example.com or *.example.com/team".to_owned());
        }
        let default_duration = duration::parse(&entry.default_cache_duration)
            .map_err(|_| "defaultCacheDuration must be like 12h, 5m or 0s")?;
        let program = std::path::absolute(bin_dir.join(&entry.name)).map_err(|error| error.to_string())?;
        if !fs::metadata(&program).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0) {
            return Err(format!("{} is not an executable file: install the plugin there", program.display()));
        }
        let (turns, cache) = (Semaphore::new(RUNS_MAX), Mutex::default());
        Ok(Self { entry, program, default_duration, timeout: TIMEOUT, turns, cache })
    }

    fn matches(&self, reference: &Reference) -> bool {
        self.entry.match_images.iter().any(|pattern| keyring::key_matches(pattern, reference))
    }

    async fn provide(&self, reference: &Reference) -> Result<Vec<PullSecret>, String> {
        if let Some(secrets) = self.cached(reference) {
            return Ok(secrets);
        }
        let result = match tokio::time::timeout(self.timeout, self.ask(reference)).await {
            Ok(result) => result,
            Err(_) => Err(format!("did not respond within {:?}", self.timeout)),
        };
        result.map_err(|why| format!("{CREDENTIAL_PROVIDER} {} {why}", self.entry.name))
    }

    fn cached(&self, reference: &Reference) -> Option<Vec<PullSecret>> {
        let (repository, now) = (reference.repository(), Instant::now());
        let mut cache = self.cache.lock();
        cache.retain(|_, (expiry, _)| *expiry > now);
        let found = [repository.as_str(), reference.registry(), ""].into_iter().find_map(|key| cache.get(key));
        found.map(|(_, secrets)| secrets.clone())
    }

    async fn ask(&self, reference: &Reference) -> Result<Vec<PullSecret>, String> {
        let _turn = self.turns.acquire().await.map_err(|error| error.to_string())?;
        if let Some(secrets) = self.cached(reference) {
            return Ok(secrets);
        }
        let (version, image) = (&self.entry.api_version, reference.repository());
        let request = json!({ "apiVersion": version, "kind": "CredentialProviderRequest", "image": image }).to_string();
        let (status, output, errors) = self.run(&request).await.map_err(|error| format!("cannot be run: {error}"))?;
        if !status.success() {
            // It is about the node's identity, so it is not for the pod's Events.
            let errors: String = String::from_utf8_lossy(&errors).trim().chars().take(LOGGED_MAX).collect();
            tracing::warn!(provider = self.entry.name, image, errors, "a credential provider failed");
            return Err(format!("failed ({status}); the agent's log has its output"));
        }
        self.accept(reference, &output)
    }

    async fn run(&self, request: &str) -> io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
        let mut command = tokio::process::Command::new(&self.program);
        command.args(self.entry.args.iter().flatten());
        for Variable { name, value } in self.entry.env.iter().flatten() {
            command.env(name, value.as_deref().unwrap_or_default());
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        let mut child = command.spawn()?;
        let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        if let Some(mut stdin) = child.stdin.take() {
            // A plugin need not read it.
            stdin.write_all(format!("{request}\n").as_bytes()).await.ok();
        }
        let (output, errors) = tokio::try_join!(read_all(child.stdout.take()), read_all(child.stderr.take()))?;
        let status = child.wait().await?;
        group.disarm();
        Ok((status, output, errors))
    }

    /// Errors never quote the response, which holds passwords.
    fn accept(&self, reference: &Reference, output: &[u8]) -> Result<Vec<PullSecret>, String> {
        let version = &self.entry.api_version;
        let response = serde_json::from_slice::<Response>(output).ok();
        let response = response.filter(|it| it.kind == "CredentialProviderResponse" && it.api_version == *version);
        let response = response.ok_or_else(|| format!("printed no CredentialProviderResponse of {version}"))?;
        let key = match response.cache_key_type.as_str() {
            "Image" => reference.repository(),
            "Registry" => reference.registry().to_owned(),
            "Global" => String::new(),
            _ => return Err("gave a cacheKeyType other than Image, Registry and Global".to_owned()),
        };
        let lifetime = response.cache_duration.as_deref().map_or(Ok(self.default_duration), duration::parse);
        let lifetime = lifetime.map_err(|_| "gave a cacheDuration that is not like 5m or 0s")?;
        let mut secrets = Vec::new();
        for (registry, Auth { username, password }) in response.auth.unwrap_or_default() {
            secrets.push(PullSecret { uid: None, credential: Credential { registry, username, password } });
        }
        let mut cache = self.cache.lock();
        if let Some(expiry) = Instant::now().checked_add(lifetime)
            && !lifetime.is_zero()
            && cache.len() < CACHED_MAX
        {
            cache.insert(key, (expiry, secrets.clone()));
        }
        Ok(secrets)
    }
}

/// Kills a plugin that nobody waits for any more, with all that it has started.
struct Group(Option<Pid>);

impl Group {
    /// The plugin has been reaped, so its ID may be another process's.
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            rustix::process::kill_process_group(leader, Signal::KILL).ok();
        }
    }
}

async fn read_all(stream: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        stream.take(BYTES_MAX + 1).read_to_end(&mut bytes).await?;
    }
    if bytes.len() as u64 > BYTES_MAX {
        return Err(io::Error::other(format!("it prints more than {BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "\u{feff}apiVersion: kubelet.config.k8s.io/v1\r
kind: CredentialProviderConfig\r
providers:\r
  - name: sh\r
    apiVersion: credentialprovider.kubelet.k8s.io/v1\r
    matchImages: ['*.test']\r
    defaultCacheDuration: 1h0m0s\r
";

    fn load(dir: &Path, text: &str) -> Result<CredentialProviders, String> {
        fs::write(dir.join("config.yaml"), text).unwrap();
        CredentialProviders::load(dir, Path::new("/bin"))
    }

    /// The plugin is the shell, which appends each request to the file `calls` and then runs `script`.
    fn plugin(dir: &Path, script: &str) -> CredentialProviders {
        let args = json!(["-c", format!("cat >>\"$CALLS\"; {script}")]);
        let env = json!([{ "name": "CALLS", "value": dir.join("calls") }]);
        load(dir, &format!("{CONFIG}    args: {args}\r\n    env: {env}\r\n")).unwrap()
    }

    fn responding(key_type: &str, lifetime: Option<&str>) -> String {
        let auth = json!({
            "*.test": { "username": "any", "password": "made-up" },
            "a.test/one": { "username": "one", "password": "made-up" },
        });
        let response = json!({
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1", "kind": "CredentialProviderResponse",
            "cacheKeyType": key_type, "cacheDuration": lifetime, "auth": auth,
        });
        format!("echo '{response}'")
    }

    async fn ask(providers: &CredentialProviders, image: &str) -> (String, String) {
        let (found, failures) = providers.credentials(&Reference::parse(image).unwrap()).await;
        let users: Vec<_> = found.into_iter().map(|credential| credential.username).collect();
        (users.join(" "), failures.join("; "))
    }

    #[tokio::test]
    async fn responses_are_cached_by_their_key_type_and_duration() {
        for (key_type, lifetime, calls) in [
            ("Image", None, 3),
            ("Registry", Some("5m"), 2),
            ("Global", None, 1),
            ("Global", Some("0s"), 4),
            ("Global", Some("1ns"), 4),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let providers = plugin(dir.path(), &responding(key_type, lifetime));
            for (image, users) in [
                ("a.test/one:1", "one any"),
                ("a.test/one:2", "one any"),
                ("a.test/two", "any"),
                ("b.test/one", "any"),
                ("a.example/one", ""),
            ] {
                assert_eq!(ask(&providers, image).await, (users.to_owned(), String::new()), "{image}");
            }
            let requests = fs::read_to_string(dir.path().join("calls")).unwrap();
            assert_eq!(requests.lines().count(), calls, "{key_type} {lifetime:?}");
            let first: serde_json::Value = serde_json::from_str(requests.lines().next().unwrap()).unwrap();
            assert_eq!((&first["kind"], &first["image"]), (&json!("CredentialProviderRequest"), &json!("a.test/one")));
        }
    }

    #[tokio::test]
    async fn a_failure_names_the_plugin_and_quotes_none_of_its_output() {
        for (script, expected) in [
            ("echo made-up >&2; exit 3".to_owned(), "exit status: 3"),
            ("echo made-up".to_owned(), "no CredentialProviderResponse"),
            (responding("Global", None).replace("/v1", "/v1beta1"), "no CredentialProviderResponse"),
            (responding("Pod", None), "cacheKeyType"),
            (responding("Global", Some("soon")), "cacheDuration"),
            ("yes".to_owned(), "prints more than"),
            ("sleep 600".to_owned(), "did not respond"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let mut providers = plugin(dir.path(), &script);
            if script.starts_with("sleep") {
                providers.0[0].timeout = Duration::from_millis(100);
            }
            let (users, failure) = ask(&providers, "a.test/one").await;
            assert!(failure.starts_with("the credential provider sh ") && failure.contains(expected), "{failure}");
            assert!(users.is_empty() && !failure.contains("made-up"), "{failure}");
        }
    }

    #[test]
    fn a_bad_configuration_is_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        assert!(CredentialProviders::load(dir.path(), dir.path()).unwrap_err().contains("no provider"));
        for (from, to, expected) in [
            ("kind: Credential", "kind: Other", "kind: CredentialProviderConfig"),
            ("name: sh", "name: ../bin/sh", "without a directory"),
            ("name: sh", "name: not-installed", "install the plugin"),
            ("kubelet.k8s.io/v1", "kubelet.k8s.io/v2", "apiVersion"),
            ("['*.test']", "[]", "matchImages"),
            ("1h0m0s", "-1h", "defaultCacheDuration"),
            ("1h0m0s", "1h\r\n    matchImage: []", "matchImage"),
            ("1h0m0s", "1h\r\n    tokenAttributes: {requireServiceAccount: true}", "tokenAttributes"),
        ] {
            let error = load(dir.path(), &CONFIG.replace(from, to)).unwrap_err();
            assert!(error.contains("config.yaml") && error.contains(expected), "{to}: {error}");
        }
        fs::write(dir.path().join("second.yml"), CONFIG).unwrap();
        assert!(load(dir.path(), CONFIG).unwrap_err().contains("twice"));
    }
}
