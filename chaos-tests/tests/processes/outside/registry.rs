//! Debian's docker-registry on the server, with a private CA and a password.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
};

use chaos_tests::{
    cluster::TIMEOUT,
    command::{run, succeed},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::Value;
use testing::eventually_blocking;

pub(crate) const USER: &str = "shop";
pub(crate) const PASSWORD: &str = "open-sesame";
/// The password's bcrypt hash, at the lowest cost: the registry computes it for every request.
const HASH: &str = "$2b$04$abcdefghijklmnopqrstuuXcjcm5avyCiJoD2uS24xa2lb6fjMB3G";
const NAMES: [&str; 2] = ["registry.example.test", "mirror.example.test"];

/// A running registry; dropping it removes it.
pub(crate) struct Registry {
    child: Child,
    dir: tempfile::TempDir,
    /// A repository that has the blob of each digest.
    blobs: BTreeMap<String, String>,
}

impl Registry {
    /// Starts it on port 443 of `registry.example.test` and `mirror.example.test`.
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        write_certificates(dir.path());
        let config = "{version: 0.1, log: {level: error, accesslog: {disabled: true}},
            storage: {filesystem: {rootdirectory: storage}}, auth: {htpasswd: {realm: test, path: htpasswd}},
            http: {addr: ':443', tls: {certificate: server.crt, key: server.key}}}";
        for (file, content) in [("config.yml", config), ("htpasswd", &format!("{USER}:{HASH}\n"))] {
            fs::write(dir.path().join(file), content).expect("a file is written");
        }
        let log = File::create(dir.path().join("log")).expect("a log");
        let mut command = Command::new("nsenter");
        command.args(["--net=/run/netns/server", "docker-registry", "serve", "config.yml"]).current_dir(dir.path());
        let child = command.stderr(log).spawn().expect("nsenter starts");
        let registry = Self { child, dir, blobs: BTreeMap::new() };
        eventually_blocking(TIMEOUT, || {
            let said = run(registry.curl().arg(url("")));
            let log = fs::read_to_string(registry.dir.path().join("log")).unwrap_or_default();
            if said.success { Ok(()) } else { Err(said.all() + &log) }
        });
        registry
    }

    /// The certificate of its CA.
    pub(crate) fn ca(&self) -> PathBuf {
        self.dir.path().join("ca.crt")
    }

    /// Pushes the image of an OCI archive.
    pub(crate) fn push(&mut self, archive: &Path, repository: &str, tag: &str) {
        let layout = tempfile::tempdir().expect("a temporary directory");
        succeed(Command::new("tar").arg("-C").arg(layout.path()).arg("-xf").arg(archive));
        let json = |path: &Path| -> Value { serde_json::from_slice(&fs::read(path).expect("a file")).expect("JSON") };
        let digest = |descriptor: &Value| descriptor["digest"].as_str().expect("a digest").to_owned();
        let blob = |digest: &str| layout.path().join("blobs").join(digest.replace(':', "/"));
        let manifest_file = blob(&digest(&json(&layout.path().join("index.json"))["manifests"][0]));
        let manifest = json(&manifest_file);
        let uploads = url(&format!("{repository}/blobs/uploads/"));
        for digest in manifest["layers"].as_array().expect("layers").iter().chain([&manifest["config"]]).map(digest) {
            if let Some(other) = self.blobs.get(&digest) {
                succeed(self.curl().args(["-X", "POST", &format!("{uploads}?mount={digest}&from={other}")]));
                continue;
            }
            let headers = succeed(self.curl().args(["-i", "-X", "POST", &uploads]));
            let location = headers.lines().find_map(|line| line.strip_prefix("Location: ")).expect("a location");
            succeed(self.curl().arg("-T").arg(blob(&digest)).arg(format!("{location}&digest={digest}")));
            self.blobs.insert(digest, repository.to_owned());
        }
        let kind = "Content-Type: application/vnd.oci.image.manifest.v1+json";
        succeed(
            self.curl().args(["-H", kind, "-T"]).arg(manifest_file).arg(url(&format!("{repository}/manifests/{tag}"))),
        );
    }

    fn curl(&self) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--http1.1", "--noproxy", "*", "--max-time", "120", "-u", &format!("{USER}:{PASSWORD}")]);
        curl.arg("--cacert").arg(self.ca());
        curl
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn url(path: &str) -> String {
    format!("https://{}/v2/{path}", NAMES[0])
}

fn write_certificates(dir: &Path) {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "registry CA");
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().expect("a key")).expect("a CA");
    let key = KeyPair::generate().expect("a key");
    let names = CertificateParams::new(NAMES.map(str::to_owned)).expect("valid names");
    let server = names.signed_by(&key, &ca).expect("a certificate");
    for (file, pem) in [("ca.crt", ca.pem()), ("server.crt", server.pem()), ("server.key", key.serialize_pem())] {
        fs::write(dir.join(file), pem).expect("a file is written");
    }
}
