//! A real S3 server for the machines of a test.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    process::{Child, Command},
    time::Duration,
};

use chaos_tests::command::run;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::eventually_blocking;

const PATIENCE: Duration = Duration::from_secs(180);
/// On the machines' router, which is this thread's network namespace.
pub(crate) const ENDPOINT: &str = "http://10.0.0.254:8333";
const IDENTITIES: &str = r#"{"identities": [{"name": "kontiki", "actions": ["Admin", "Read", "Write", "List"],
    "credentials": [{"accessKey": "test-key", "secretKey": "test-secret"}]}]}"#;

/// SeaweedFS with the bucket `backups`.
pub(crate) struct S3(Child);

impl S3 {
    /// Writes the access key to the file `s3` in `dir`.
    pub(crate) fn start(dir: &Path) -> Self {
        let weed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/bin/weed");
        assert!(weed.exists(), "SeaweedFS is missing: run `tools/bootstrap test`");
        fs::write(dir.join("s3.json"), IDENTITIES).expect("a file");
        write_private(&dir.join("s3"), "AWS_ACCESS_KEY_ID=test-key\nAWS_SECRET_ACCESS_KEY=test-secret\n");
        // It names its sockets in /tmp after its ports, so two servers in different networks would take each other's.
        let own_tmp =
            "exec 3<\"$0\" && mount --no-canonicalize --bind . /tmp && cd /tmp && exec /proc/self/fd/3 \"$@\"";
        let mut server = Command::new("unshare");
        server.args(["--mount", "sh", "-c", own_tmp]).arg(weed);
        server.current_dir(dir).env_clear().env("PATH", "/usr/bin:/bin");
        server.args(["server", "-dir=.", "-ip=10.0.0.254", "-master.telemetry=false"]);
        server.args(["-master.volumeSizeLimitMB=64", "-volume.max=32", "-volume.minFreeSpace=0"]);
        server.args(["-s3", "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
        let log = fs::File::create(dir.join("weed.log")).expect("a log file");
        let server = Self(server.stdout(log.try_clone().expect("a copy")).stderr(log).spawn().expect("it starts"));
        server.change_bucket("PUT");
        server
    }

    /// Creates or deletes the bucket.
    pub(crate) fn change_bucket(&self, method: &str) {
        let mut request = Command::new("curl");
        request.args(["--silent", "--fail-with-body", "--noproxy", "*", "--max-time", "20", "--request", method]);
        request.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "test-key:test-secret"]);
        request.arg(format!("{ENDPOINT}/backups"));
        eventually_blocking(PATIENCE, || {
            let said = run(&mut request);
            if said.success || said.out.contains("BucketAlready") { Ok(()) } else { Err(said.all()) }
        });
    }

    #[allow(dead_code, reason = "only the slow tests make the server hang")]
    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id().cast_signed()), signal).expect("it runs");
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

pub(crate) fn write_private(path: &Path, text: &str) {
    let file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).expect("a file");
}
