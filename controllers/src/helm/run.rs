//! What Helm is to do for a chart: its arguments, variables and files, or why the chart is refused.

use std::collections::BTreeMap;

use client::{Key, Resource};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{CONFIGS, Chart, RELEASE};
use crate::framework::caches::Caches;
use crate::framework::caches::resources::{CONFIG_MAPS, SECRETS};

/// Where the Job finds its files; `run.sh` has the names below it.
pub(super) const INPUTS: &str = "/helm";
/// With `helm-install-`, it is the longest name of a Job.
const NAME_BYTES_MAX: usize = 50;
/// What a Secret holds.
const FILE_BYTES_MAX: usize = 1 << 20;
const FILES_MAX: usize = 100;
const STABLE_REPO: &str = "https://charts.helm.sh/stable";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Also upgrades.
    Install,
    Delete,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Install => "install",
            Self::Delete => "delete",
        }
    }
}

/// The fields of a HelmChart, or the few of a HelmChartConfig. A field of a newer CRD is an error.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Spec {
    chart: String,
    chart_content: String,
    repo: String,
    version: String,
    target_namespace: String,
    create_namespace: bool,
    driver: String,
    helm_version: String,
    set: BTreeMap<String, Value>,
    values: Value,
    values_content: String,
    values_secrets: Vec<ValuesSecret>,
    timeout: String,
    failure_policy: String,
    take_ownership: bool,
    server_side: String,
    force_conflicts: Option<bool>,
    auth_pass_credentials: bool,
    #[serde(rename = "insecureSkipTLSVerify")]
    insecure_skip_tls_verify: bool,
    #[serde(rename = "plainHTTP")]
    plain_http: bool,
    #[serde(rename = "repoCA")]
    repo_ca: String,
    #[serde(rename = "repoCAConfigMap")]
    pub(super) repo_ca_config_map: Named,
    pub(super) auth_secret: Named,
    pub(super) docker_registry_secret: Named,
    pub(super) job_image: String,
    pub(super) back_off_limit: Option<i32>,
    pub(super) bootstrap: bool,
    pub(super) pod_security_context: Option<Value>,
    pub(super) security_context: Option<Value>,
}

/// An object in the chart's namespace; none if the name is empty.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Named {
    pub(super) name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct ValuesSecret {
    name: String,
    keys: Vec<String>,
    ignore_updates: bool,
}

fn read_spec<T: DeserializeOwned>(kind: &str, spec: &Value) -> Result<T, String> {
    let set = spec.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let set = set.map(|(name, value)| (name.clone(), value.clone())).collect();
    serde_json::from_value(Value::Object(set)).map_err(|error| {
        let error = error.to_string();
        let cause = error.split(", expected one of").next().unwrap_or_default();
        format!("the {kind}'s spec is not supported: {cause}")
    })
}

fn or<'a>(text: &'a str, default: &'a str) -> &'a str {
    if text.is_empty() { default } else { text }
}

/// One run of Helm.
pub(super) struct Run {
    pub(super) operation: Operation,
    pub(super) spec: Spec,
    /// That of the release.
    pub(super) namespace: String,
    pub(super) driver: String,
    pub(super) variables: Vec<(&'static str, String)>,
    /// For `helm upgrade`.
    pub(super) arguments: Vec<String>,
    pub(super) files: Vec<(String, ByteString)>,
    /// Of what the user gave, and not of how Kontiki runs it: a new version of Kontiki upgrades no release.
    inputs: Sha256,
}

impl Run {
    /// The error says why the chart is refused.
    pub(super) fn of(caches: &Caches, chart: &Chart) -> Result<Self, String> {
        let key = chart.key();
        let spec: Spec = read_spec("HelmChart", &chart.spec)?;
        let wanted = (or(&spec.target_namespace, &key.namespace), or(&spec.driver, "secret"));
        let (namespace, driver) = chart.annotation(RELEASE).and_then(|it| it.split_once('/')).unwrap_or(wanted);
        let has_moved = (namespace, driver) != wanted;
        let operation = if chart.is_deleted() { Operation::Delete } else { Operation::Install };
        let variables = vec![
            ("ACTION", operation.name().to_owned()),
            ("NAME", key.name.to_string()),
            ("HELM_NAMESPACE", namespace.to_owned()),
            ("HELM_DRIVER", driver.to_owned()),
            ("TIMEOUT", or(&spec.timeout, "5m").to_owned()),
        ];
        let (namespace, driver) = (namespace.to_owned(), driver.to_owned());
        let inputs = Sha256::new().chain_update(format!("{:?}{}", chart.metadata.uid, chart.spec));
        let (arguments, files) = (Vec::new(), Vec::new());
        let mut run = Self { operation, spec, namespace, driver, variables, arguments, files, inputs };
        if operation == Operation::Delete {
            return Ok(run);
        }
        if has_moved {
            return Err(format!(
                "spec.targetNamespace and spec.driver cannot change: the release is in namespace {}, with the driver {}. \
                 Delete the HelmChart and create it again, or remove its annotation {RELEASE} to leave that release behind",
                run.namespace, run.driver
            ));
        }
        run.check(caches, &key)?;
        run.add_source()?;
        let config = caches.typed_as::<Chart>(&CONFIGS, &key).map_or_default(|config| config.spec);
        run.inputs.update(config.to_string());
        let config: Spec = read_spec("HelmChartConfig", &config)?;
        // `run` is changed while its spec is read.
        let spec = std::mem::take(&mut run.spec);
        run.add_flags(&spec, &config, &key);
        run.add_values(caches, &spec, &key)?;
        run.add_values(caches, &config, &key)?;
        Ok(Self { spec, ..run })
    }

    pub(super) fn hash(&self) -> String {
        hex::encode(&self.inputs.clone().finalize()[..16])
    }

    fn check(&self, caches: &Caches, key: &Key) -> Result<(), String> {
        if key.name.len() > NAME_BYTES_MAX {
            return Err(format!("the name has more than {NAME_BYTES_MAX} characters: choose a shorter one"));
        }
        if !["", "v3"].contains(&self.spec.helm_version.as_str()) {
            return Err("spec.helmVersion can only be v3: remove it".to_owned());
        }
        if !apimachinery::names::dns1123_label(&self.namespace).is_empty() {
            return Err("spec.targetNamespace is not a valid name of a namespace".to_owned());
        }
        let exists = |field: &str, resource: &Resource, Named { name }: &Named| {
            let is_there = || caches.get(resource, &Key::new(key.namespace.clone(), name.as_str())).is_some();
            if name.is_empty() || is_there() { Ok(()) } else { Err(missing(field, name, key)) }
        };
        exists("authSecret", &SECRETS, &self.spec.auth_secret)?;
        exists("dockerRegistrySecret", &SECRETS, &self.spec.docker_registry_secret)?;
        exists("repoCAConfigMap", &CONFIG_MAPS, &self.spec.repo_ca_config_map)?;
        self.check_logins(caches, key)
    }

    /// With other keys, Helm would run without the login, or its pod would never start.
    fn check_logins(&self, caches: &Caches, key: &Key) -> Result<(), String> {
        let data = |name: &str| {
            let secret = caches.typed::<Secret>(&Key::new(key.namespace.clone(), name));
            secret.map(|secret| secret.data.unwrap_or_default())
        };
        let (auth, registry) = (self.spec.auth_secret.name.as_str(), self.spec.docker_registry_secret.name.as_str());
        if let Some(data) = data(auth) {
            let pairs = [["username", "password"], ["tls.crt", "tls.key"]];
            let found = pairs.map(|pair| pair.into_iter().filter(|name| data.contains_key(*name)).count());
            if found.contains(&1) || !found.contains(&2) {
                let fix = "give it the keys username and password, or tls.crt and tls.key";
                return Err(format!("spec.authSecret names {auth:?}, which has no complete login: {fix}"));
            }
        }
        if data(registry).is_some_and(|data| !data.contains_key(".dockerconfigjson")) {
            let fix = "create it with \"kubectl create secret docker-registry\"";
            return Err(format!("spec.dockerRegistrySecret names {registry:?}, which lacks .dockerconfigjson: {fix}"));
        }
        Ok(())
    }

    fn add_file(&mut self, name: String, content: Vec<u8>) -> Result<(), String> {
        self.files.push((name, ByteString(content)));
        let bytes: usize = self.files.iter().map(|(_, content)| content.0.len()).sum();
        if bytes > FILE_BYTES_MAX || self.files.len() > FILES_MAX {
            let limit = format!("1 MiB and {FILES_MAX} files");
            return Err(format!(
                "chartContent, repoCA and the values exceed {limit}: serve the chart from a repository"
            ));
        }
        Ok(())
    }

    /// Where the chart comes from.
    fn add_source(&mut self) -> Result<(), String> {
        let Spec { chart, repo, chart_content, version, repo_ca, .. } = &self.spec;
        let (repo, chart) = match (repo.as_str(), chart.as_str()) {
            _ if !chart_content.is_empty() => ("", format!("{INPUTS}/chart/chart.tgz")),
            (_, "") => return Err("set spec.chart or spec.chartContent".to_owned()),
            (_, chart) if chart.contains("%{KUBERNETES_API}%") => {
                return Err("spec.chart names a static file of a k3s server: put it into spec.chartContent".to_owned());
            }
            ("", url) if url.contains("://") => ("", url.to_owned()),
            (_, url) if url.contains("://") => return Err("spec.chart is a URL: remove spec.repo".to_owned()),
            ("", chart) => match chart.strip_prefix("stable/") {
                Some(name) => (STABLE_REPO, name.to_owned()),
                None => return Err("spec.chart is not a URL: set spec.repo".to_owned()),
            },
            (repo, name) if repo.starts_with("oci://") => ("", format!("{}/{name}", repo.trim_end_matches('/'))),
            (repo, name) => (repo, name.to_owned()),
        };
        self.variables.extend([("REPO", repo.to_owned()), ("CHART", chart)]);
        if chart_content.is_empty() && !version.is_empty() {
            self.arguments.push(format!("--version={version}"));
        }
        let (content, ca): (String, String) = (chart_content.split_whitespace().collect(), repo_ca.clone());
        if !chart_content.is_empty() {
            let archive = serde_json::from_value::<ByteString>(content.into());
            let archive = archive.map_err(|_| "spec.chartContent is not base64: encode the chart's .tgz file")?;
            self.add_file("chart.tgz".to_owned(), archive.0)?;
        }
        if !ca.is_empty() {
            self.add_file("ca.pem".to_owned(), ca.into_bytes())?;
        }
        Ok(())
    }

    fn add_flags(&mut self, spec: &Spec, config: &Spec, key: &Key) {
        let chosen = |flags: &[(bool, &str)]| -> Vec<String> {
            flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| (*flag).to_owned()).collect()
        };
        let access = chosen(&[
            (spec.insecure_skip_tls_verify, "--insecure-skip-tls-verify"),
            (spec.auth_pass_credentials, "--pass-credentials"),
        ]);
        let policy = or(&config.failure_policy, or(&spec.failure_policy, "reinstall"));
        self.variables.extend([("ACCESS", access.join(" ")), ("FAILURE_POLICY", policy.to_owned())]);
        let server_side = or(&config.server_side, &spec.server_side);
        let forces = config.force_conflicts.or(spec.force_conflicts) == Some(true);
        let release_decides = forces && !["true", "false"].contains(&server_side);
        self.variables.push(("FORCE_IF_SERVER_SIDE", release_decides.to_string()));
        let flags = chosen(&[
            // The chart's own namespace exists, and trying to create it would need a right for the whole cluster.
            (spec.create_namespace && *self.namespace != *key.namespace, "--create-namespace"),
            (spec.take_ownership, "--take-ownership"),
            (spec.plain_http, "--plain-http"),
            (server_side == "true", "--server-side=true"),
            (server_side == "false", "--server-side=false"),
            (forces && server_side == "true", "--force-conflicts"),
        ]);
        self.arguments.extend(flags);
        self.arguments.extend(spec.set.iter().map(|(name, value)| set_flag(name, value)));
    }

    /// Later files win, and Helm gets them in the order of their names.
    fn add_values_file(&mut self, content: Vec<u8>) -> Result<(), String> {
        self.add_file(format!("values-{:03}", self.files.len()), content)
    }

    fn add_values(&mut self, caches: &Caches, spec: &Spec, key: &Key) -> Result<(), String> {
        if !spec.values_content.is_empty() {
            self.add_values_file(spec.values_content.clone().into_bytes())?;
        }
        if !spec.values.is_null() {
            self.add_values_file(spec.values.to_string().into_bytes())?;
        }
        if spec.values_secrets.len() > FILES_MAX {
            return Err(format!("spec.valuesSecrets has more than {FILES_MAX} entries: merge some"));
        }
        for ValuesSecret { name, keys, ignore_updates } in &spec.values_secrets {
            if keys.is_empty() {
                return Err(format!("spec.valuesSecrets names no key of the Secret {name:?}: set keys"));
            }
            let secret = match caches.typed::<Secret>(&Key::new(key.namespace.clone(), name.as_str())) {
                Some(secret) => secret,
                None if *ignore_updates => continue,
                None => return Err(missing("valuesSecrets", name, key)),
            };
            for wanted in keys {
                match secret.data.as_ref().and_then(|data| data.get(wanted)) {
                    Some(ByteString(content)) => {
                        if !*ignore_updates {
                            // More users can see the hash than the Secret. Its UID keeps them from trying out passwords.
                            self.inputs.update(format!("{:?}{}:", secret.metadata.uid, content.len()));
                            self.inputs.update(content);
                        }
                        self.add_values_file(content.clone())?;
                    }
                    None if *ignore_updates => {}
                    None => return Err(format!("spec.valuesSecrets names the key {wanted:?}, which {name:?} lacks")),
                }
            }
        }
        Ok(())
    }
}

fn missing(field: &str, name: &str, key: &Key) -> String {
    format!("spec.{field} names {name:?}, which does not exist: create it in namespace {}", key.namespace)
}

/// As in k3s: numbers, Booleans and null keep their type. In a string, a comma does not start another value.
fn set_flag(name: &str, value: &Value) -> String {
    let Some(text) = value.as_str() else { return format!("--set={name}={value}") };
    if ["true", "false", "null"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return format!("--set={name}={text}");
    }
    let (mut flag, mut is_escaped) = (format!("--set-string={name}="), false);
    for character in text.chars() {
        if character == ',' && !is_escaped {
            flag.push('\\');
        }
        flag.push(character);
        is_escaped = character == '\\' && !is_escaped;
    }
    flag
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::caches;

    /// The key `a` holds `a: 1`.
    const SECRET: &str =
        "{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: shop, uid: u}, data: {a: YTogMQ==}}";

    fn run(given: &str, spec: &str) -> Result<Run, String> {
        let chart = format!("{{metadata: {{name: web, namespace: shop}}, spec: {{{spec}}}}}");
        let chart: Value = serde_saphyr::from_str(&chart).unwrap();
        Run::of(&caches(given), &serde_json::from_value(chart).unwrap())
    }

    /// Runs the script with a shell function for Helm, whose `answers` are arms of a `case`. Returns its success and Helm's commands.
    fn script(spec: &str, action: &str, answers: &str) -> (bool, String) {
        script_in(&tempfile::tempdir().unwrap(), spec, action, answers)
    }

    /// The same with a directory for its home and its inputs.
    fn script_in(home: &tempfile::TempDir, spec: &str, action: &str, answers: &str) -> (bool, String) {
        let run = run("", spec).unwrap();
        let helm = format!(r#"helm() {{ case $1 in {answers} *) echo "$*" ;; esac; }}"#);
        let mut shell = std::process::Command::new("sh");
        shell.arg("-c").arg(format!("{helm}\n{}", include_str!("run.sh"))).arg("helm").args(run.arguments);
        shell.envs(run.variables).env("ACTION", action).env("HOME", home.path()).env("INPUTS", home.path());
        let output = shell.output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }

    #[test]
    fn a_release_that_cannot_be_read_does_not_count_as_uninstalled() {
        let delete = |answers: &str| script("chart: 'oci://a.test/web'", "delete", answers);
        assert_eq!(delete(""), (true, "uninstall --wait --timeout=5m -- web\n".to_owned()));
        for (error, is_done) in [("release: not found", true), ("secrets is forbidden: no", true), ("timeout", false)] {
            let answers = format!("history) echo 'Error: {error}' >&2; return 1 ;;");
            assert_eq!(delete(&answers), (is_done, String::new()), "{error}");
        }
    }

    #[test]
    fn only_a_first_attempt_without_data_is_repaired_by_uninstalling_it() {
        let (plain, claim) = ("echo kind: Service", "echo kind: PersistentVolumeClaim");
        let adopts = "takeOwnership: true";
        for (fields, state, revision, manifest, expected) in [
            ("", "failed", "1", plain, "uninstall upgrade"),
            ("", "pending-install", "1", plain, "uninstall upgrade"),
            ("", "uninstalling", "1", plain, "uninstall upgrade"),
            ("", "failed", "2", plain, "upgrade"),
            ("failurePolicy: reinstall", "failed", "2", plain, "upgrade"),
            ("failurePolicy: retry", "failed", "1", plain, "upgrade"),
            ("", "failed", "", plain, "upgrade"),
            ("", "failed", "1", claim, "upgrade"),
            ("", "failed", "1", "return 1", ""),
            ("", "pending-install", "1", claim, ""),
            ("", "uninstalling", "2", plain, ""),
            ("", "unknown", "1", plain, ""),
            (adopts, "failed", "1", plain, "upgrade"),
            (adopts, "pending-install", "1", plain, ""),
        ] {
            let spec = format!("chart: 'oci://a.test/web', {fields}");
            let answers = format!("status) echo STATUS: {state}; echo REVISION: {revision} ;; get) {manifest} ;;");
            let (succeeds, commands) = script(&spec, "install", &answers);
            let verbs: Vec<_> = commands.lines().filter_map(|line| line.split(' ').next()).collect();
            assert_eq!((succeeds, verbs.join(" ").as_str()), (!expected.is_empty(), expected), "{fields}, {answers}");
        }
    }

    #[test]
    fn an_interrupted_upgrade_is_rolled_back_without_deleting_what_it_adopted() {
        for (adopts, target) in [(false, 0), (true, 3)] {
            let spec = format!("chart: 'oci://a.test/web', takeOwnership: {adopts}");
            let (_, commands) = script(&spec, "install", "status) echo STATUS: pending-upgrade; echo REVISION: 3 ;;");
            assert!(commands.starts_with(&format!("rollback --timeout=5m -- web {target}\nupgrade")), "{commands}");
        }
    }

    #[test]
    fn the_password_is_on_no_command_line() {
        let answers = r#"registry | repo) echo "$*" >"$HOME/login"; cat >"$HOME/input" ;;"#;
        for (spec, file, expected) in [
            ("chart: 'oci://a.test:5000/web', plainHTTP: true", "input", "it's secret"),
            ("chart: web, repo: 'https://a.test'", "input", "it's secret"),
            ("chart: 'https://a.test/web.tgz'", "repositories.yaml", "password: 'it''s secret'"),
        ] {
            let home = tempfile::tempdir().unwrap();
            let read = |file: &str| std::fs::read_to_string(home.path().join(file)).unwrap_or_default();
            std::fs::create_dir(home.path().join("auth")).unwrap();
            std::fs::write(home.path().join("auth/username"), "shop").unwrap();
            std::fs::write(home.path().join("auth/password"), "it's secret").unwrap();

            let (succeeds, commands) = script_in(&home, spec, "install", answers);
            let commands = commands + &read("login");
            assert!(succeeds && !commands.contains("secret"), "{spec}: {commands}");
            assert!(read(file).contains(expected), "{spec}: {}", read(file));
        }
    }

    #[test]
    fn conflicts_are_forced_only_in_a_release_that_is_applied_server_side() {
        let (client, server) = ("echo APPLY_METHOD: client-side apply", "echo APPLY_METHOD: server-side apply");
        for (fields, metadata, is_forced) in [
            ("forceConflicts: true", client, false),
            ("forceConflicts: true, serverSide: auto", server, true),
            ("forceConflicts: true", "return 1", true),
            ("forceConflicts: true, serverSide: 'true'", client, true),
            ("forceConflicts: true, serverSide: 'false'", server, false),
            ("serverSide: auto", server, false),
        ] {
            let spec = format!("chart: 'oci://a.test/web', {fields}");
            let (succeeds, commands) = script(&spec, "install", &format!("get) {metadata} ;;"));
            assert!(succeeds && commands.contains("--force-conflicts") == is_forced, "{fields}: {commands}");
        }
    }

    #[test]
    fn every_kind_of_source_reaches_helm() {
        for (spec, repo, chart) in [
            ("chart: web, repo: 'https://a.test'", "https://a.test", "web"),
            ("chart: 'https://a.test/web.tgz'", "", "https://a.test/web.tgz"),
            ("chart: 'oci://a.test/web'", "", "oci://a.test/web"),
            ("chart: web, repo: 'oci://a.test/'", "", "oci://a.test/web"),
            ("chart: stable/web", STABLE_REPO, "web"),
            (r#"chart: web, repo: r, chartContent: "YTog\nMQ==\n""#, "", "/helm/chart/chart.tgz"),
        ] {
            let variables = BTreeMap::from_iter(run("", spec).unwrap().variables);
            assert_eq!((variables["REPO"].as_str(), variables["CHART"].as_str()), (repo, chart), "{spec}");
        }
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        for (spec, named) in [
            ("repo: r", "spec.chartContent"),
            ("chart: web", "spec.repo"),
            ("chart: 'https://a.test/web.tgz', repo: r", "remove spec.repo"),
            ("chart: 'https://%{KUBERNETES_API}%/static/web.tgz'", "static file"),
            ("chartContent: '!'", "base64"),
            ("chart: stable/web, helmVersion: v2", "spec.helmVersion"),
            ("chart: stable/web, targetNamespace: a/b", "spec.targetNamespace"),
            ("chart: stable/web, newer: 1", "unknown field `newer`"),
            ("chart: stable/web, authSecret: {name: t}", "spec.authSecret"),
            ("chart: stable/web, dockerRegistrySecret: {name: s}", "lacks .dockerconfigjson"),
            ("chart: stable/web, repoCAConfigMap: {name: s}", "spec.repoCAConfigMap"),
            ("chart: stable/web, valuesSecrets: [{name: t, keys: [a]}]", "does not exist"),
            ("chart: stable/web, valuesSecrets: [{name: s, keys: [b]}]", "lacks"),
            ("chart: stable/web, valuesSecrets: [{name: s}]", "set keys"),
        ] {
            let refusal = run(SECRET, spec).err().unwrap_or_default();
            assert!(refusal.contains(named), "{spec}: {refusal}");
        }
        let many = format!("chart: stable/web, valuesSecrets: [{{name: s, keys: [{}a]}}]", "a, ".repeat(FILES_MAX));
        assert!(run(SECRET, &many).err().unwrap().contains("100 files"));
    }

    #[test]
    fn an_auth_secret_has_whole_pairs_of_keys() {
        for (data, is_accepted) in [
            ("username: YQ==, password: YQ==", true),
            ("tls.crt: YQ==, tls.key: YQ==, ca.crt: YQ==", true),
            ("token: YQ==", false),
            ("password: YQ==", false),
            ("username: YQ==, tls.crt: YQ==, tls.key: YQ==", false),
        ] {
            let refusal = run(&SECRET.replace("a: YTogMQ==", data), "chart: stable/web, authSecret: {name: s}").err();
            assert_eq!(refusal.is_none(), is_accepted, "{data}: {refusal:?}");
        }
    }

    #[test]
    fn values_come_in_the_order_of_k3s_and_keep_their_types() {
        let spec = r"chart: stable/web, valuesSecrets: [{name: s, keys: [a]}], values: {a: 2}, valuesContent: 'a: 3',
            createNamespace: true, set: {a: 1, b: '1', c: 'True', d: 'x,y\,z\\,'}";
        let run = run(SECRET, spec).unwrap();
        let files: Vec<&[u8]> = run.files.iter().map(|(_, content)| content.0.as_slice()).collect();
        assert_eq!(files, ["a: 3", r#"{"a":2}"#, "a: 1"].map(str::as_bytes));
        assert_eq!(run.arguments, ["--set=a=1", "--set-string=b=1", "--set=c=True", r"--set-string=d=x\,y\,z\\\,"]);
    }

    #[test]
    fn a_changed_secret_changes_the_hash_unless_its_updates_are_ignored() {
        let changed = SECRET.replace("YTogMQ==", "YTogMg==");
        let spec = "chart: stable/web, valuesSecrets: [{name: s, keys: [a]}]";
        assert_ne!(run(SECRET, spec).unwrap().hash(), run(&changed, spec).unwrap().hash());
        let spec = "chart: stable/web, valuesSecrets: [{name: s, keys: [a], ignoreUpdates: true}]";
        assert_eq!(run(SECRET, spec).unwrap().hash(), run("", spec).unwrap().hash());
    }
}
