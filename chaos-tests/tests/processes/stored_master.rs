//! A master's directory and its backup as a release wrote them (testing/fixtures), and what they must serve.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command},
};

use chaos_tests::{
    cluster::TIMEOUT,
    command::{Said, run, succeed},
    offline::close_network,
};
use testing::{eventually_blocking, fixtures::Release};

/// The address in the fixture's certificates.
pub(crate) const ADDRESS: &str = "192.0.2.1";
/// The directory that the release wrote.
pub(crate) const WRITTEN: &str = "master";
/// The directory into which its backup is restored.
pub(crate) const RESTORED: &str = "restored";

/// Gives the test a network of its own, with [`ADDRESS`].
pub(crate) fn take_address() {
    close_network();
    succeed(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"]));
}

/// A running `kontiki server`. Dropping it kills the process.
pub(crate) struct Master(pub(crate) Child);

impl Drop for Master {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The unpacked files of one release, with [`WRITTEN`] and [`RESTORED`].
pub(crate) struct Fixture(tempfile::TempDir);

impl Fixture {
    /// `program` restores the backup.
    pub(crate) fn unpack(release: Release, program: &Path) -> Self {
        eprintln!("{release:?}");
        let fixture = Self(tempfile::tempdir().expect("a temporary directory"));
        release.unpack_master(fixture.dir());
        fs::copy(fixture.dir().join("master/pki/cluster-ca.crt"), fixture.dir().join("ca.crt")).expect("a copy");

        let restore = format!("snapshot restore backup --keys-from {WRITTEN} --dir {RESTORED} --name m1");
        succeed(fixture.command(program, &restore).args(["--advertise-address", ADDRESS]));
        fixture
    }

    pub(crate) fn dir(&self) -> &Path {
        self.0.path()
    }

    /// A command that runs in the fixture's directory.
    pub(crate) fn command(&self, program: &Path, words: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.dir()).args(words.split_whitespace());
        command
    }

    /// Starts the master of a directory. All masters write to one log.
    pub(crate) fn start(&self, program: &Path, master: &str, flags: &str) -> Master {
        let log = File::options().create(true).append(true).open(self.dir().join("server.log")).expect("a log file");
        let mut server = self.command(program, &format!("server --dir {master} {flags}"));
        Master(server.stderr(log).spawn().expect("it starts"))
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.dir().join("server.log")).unwrap_or_default()
    }

    fn kubectl(&self, port: u16, credentials: &str, words: &str) -> Said {
        let flags = format!("--server=https://{ADDRESS}:{port} --certificate-authority=ca.crt {credentials}");
        let mut kubectl = self.command(Path::new("kubectl"), &format!("{flags} {words}"));
        run(kubectl.env("HOME", self.dir()).env_remove("KUBECONFIG").env("NO_PROXY", ADDRESS))
    }

    /// The master of this directory and API port has all objects and tokens, and the cluster leaves the first feature level.
    pub(crate) fn assert_serves(&self, master: &str, port: u16) {
        let admin = format!("--client-certificate={master}/pki/admin.crt --client-key={master}/pki/admin.key");
        let kubectl = |words: &str| self.kubectl(port, &admin, words);
        let await_output = |words: &str, text: &str| {
            eventually_blocking(TIMEOUT, || match kubectl(words) {
                said if said.success && said.out.contains(text) => Ok(()),
                said => Err(format!("{}\n{}", said.all(), self.log())),
            });
        };
        await_output("get secret kept -o jsonpath={.data.password}", "aW4tcGxhaW4tc2lnaHQ=");
        await_output("get configmap greeting -o jsonpath={.data.hello}", "world");

        let robot = format!("--token={}", fs::read_to_string(self.dir().join("token")).expect("the token"));
        let refused = self.kubectl(port, &robot, "get secret kept").err;
        assert!(refused.contains("User \"system:serviceaccount:default:robot\" cannot get"), "{refused}");

        // Every stored object can be decoded, and new ones can be written.
        let kinds = kubectl("api-resources --verbs=list -o name").out;
        let listed = kubectl(&format!("get {} --all-namespaces -o name", kinds.trim().replace('\n', ",")));
        assert!(listed.success && listed.out.lines().count() > 200, "{}", listed.all());
        let created = kubectl(&format!("create secret generic through-{port} --from-literal=password=later"));
        assert!(created.success, "{}", created.all());

        eventually_blocking(TIMEOUT, || match kubectl("get --raw /kontiki/v1/upgrade") {
            said if said.success && !said.out.contains(r#""featureLevel":1"#) => Ok(()),
            said => Err(format!("{}\n{}", said.all(), self.log())),
        });
    }
}
