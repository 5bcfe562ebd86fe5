//! A real ACME CA for the clusters of a test.

use std::{
    fs,
    net::Ipv4Addr,
    path::PathBuf,
    process::{Child, Command},
    time::Duration,
};

use chaos_tests::command::{run, succeed};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;
use testing::{eventually_blocking, free_address};

const PATIENCE: Duration = Duration::from_secs(180);
/// So each is renewed after 80 s.
const LIFETIME_SECONDS: u32 = 120;
const BINDING_KEY: &str = "a2V5LWZvci10aGUtdGVzdC1vZi1hY21lLWJpbmRpbmc";

/// Pebble and its DNS server. It reuses every valid authorization, and requires an external account binding.
pub(crate) struct Pebble {
    children: Vec<Child>,
    dir: tempfile::TempDir,
    directory: String,
    dns_management: String,
}

pub(crate) fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", "5"]);
    curl
}

impl Pebble {
    /// `address` is this machine's in the hosts' network.
    pub(crate) fn start(address: Ipv4Addr) -> Self {
        let [api, management, dns, dns_management] = [(); 4].map(|()| free_address());
        let mut pebble = Self {
            children: Vec::new(),
            dir: tempfile::tempdir().expect("a temporary directory"),
            directory: format!("https://{address}:{}/dir", api.port()),
            dns_management: format!("http://{dns_management}"),
        };
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, "the CA of Pebble's server");
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().expect("a key")).expect("a CA");
        let key = KeyPair::generate().expect("a key");
        let names = CertificateParams::new([address.to_string(), management.ip().to_string()]).expect("valid names");
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:{}", api.port()), "managementListenAddress": management.to_string(),
            "certificate": "server.crt", "privateKey": "server.key", "httpPort": 80,
            "certificateValidityPeriod": LIFETIME_SECONDS, "domainBlocklist": ["blocked.test"],
            "externalAccountBindingRequired": true, "externalAccountMACKeys": {"kontiki": BINDING_KEY},
        }});
        for (file, text) in [
            ("ca.crt", ca.pem()),
            ("server.crt", names.signed_by(&key, &ca).expect("a certificate").pem()),
            ("server.key", key.serialize_pem()),
            ("binding.key", format!("{BINDING_KEY}\n")),
            ("pebble.json", config.to_string()),
        ] {
            fs::write(pebble.file(file), text).expect("a file is written");
        }
        // A name has no address until the test gives it one.
        let unused = "-http01= -https01= -tlsalpn01= -defaultIPv4= -defaultIPv6=";
        pebble.spawn("pebble-challtestsrv", &format!("-dns01={dns} -management={dns_management} {unused}"));
        pebble.spawn("pebble", &format!("-config=pebble.json -dnsserver={dns}"));
        eventually_blocking(PATIENCE, || {
            let mut root = curl();
            root.arg("--fail").arg("--cacert").arg(pebble.file("ca.crt")).arg("--output").arg(pebble.file("root.crt"));
            let said = run(root.arg(format!("https://{management}/roots/0")));
            if said.success { Ok(()) } else { Err(said.all() + &pebble.log()) }
        });
        pebble
    }

    /// The flags that make a master order its certificates here.
    pub(crate) fn server_flags(&self) -> [String; 6] {
        let flags = [
            format!("directory={}", self.directory),
            format!("ca-file={}", self.file("ca.crt").display()),
            format!("eab-key-file={}", self.file("binding.key").display()),
            "eab-key-id=kontiki".to_owned(),
            "email=ops@example.com".to_owned(),
            "agree-tos".to_owned(),
        ];
        flags.map(|flag| format!("--acme-{flag}"))
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn spawn(&mut self, name: &str, flags: &str) {
        let log = fs::File::create(self.file(&format!("{name}.log"))).expect("a log file");
        let mut command = Command::new(name);
        command.args(flags.split(' ')).current_dir(self.dir.path()).env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_AUTHZREUSE", "100"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
        command.stdout(log.try_clone().expect("a copy")).stderr(log);
        self.children.push(command.spawn().expect("Pebble is installed: run `tools/bootstrap test`"));
    }

    fn log(&self) -> String {
        fs::read_to_string(self.file("pebble.log")).unwrap_or_default()
    }

    pub(crate) fn resolve(&self, host: &str, address: &str) {
        let record = json!({"host": host, "addresses": [address]}).to_string();
        succeed(curl().args(["--fail", "--data", record.as_str()]).arg(format!("{}/add-a", self.dns_management)));
    }

    /// Waits until `host` responds at `address`, with a certificate for it from this CA, and returns the body.
    pub(crate) fn await_https(&self, host: &str, address: &str) -> String {
        eventually_blocking(PATIENCE, || {
            let mut request = curl();
            request.arg("--cacert").arg(self.file("root.crt")).arg("--resolve").arg(format!("{host}:443:{address}"));
            let said = run(request.arg(format!("https://{host}/")));
            if said.success { Ok(said.out) } else { Err(said.all()) }
        })
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
        for child in &mut self.children {
            child.kill().ok();
            child.wait().ok();
        }
    }
}
