use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};

use super::*;

/// A repository `site.git` behind `git daemon`, which is started for each connection. `index` holds "one" at the tag `v1`,
/// and "two" after it.
struct Server {
    url: String,
    dir: tempfile::TempDir,
}

impl Server {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let script = "git init -q -b main site.git && cd site.git && git config user.name a && git config user.email a@b \
            && echo one >index && git add . && git commit -qm one && git tag v1 \
            && echo two >index && head -c 3000000 /dev/zero >large && git add . && git commit -qm two";
        let mut create = Command::new("sh");
        create.args(["-c", script]).current_dir(dir.path()).env("GIT_CONFIG_GLOBAL", "/dev/null");
        assert!(create.status().unwrap().success());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("git://{}", listener.local_addr().unwrap());
        let base = format!("--base-path={}", dir.path().display());
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut daemon = Command::new("git");
                daemon.args(["daemon", "--inetd", "--export-all", &base]).stderr(Stdio::null());
                daemon.stdin(OwnedFd::from(stream.try_clone().unwrap())).stdout(OwnedFd::from(stream));
                daemon.status().unwrap();
            }
        });
        Self { url, dir }
    }

    /// The finished volume. A failure must leave nothing.
    async fn stage(&self, source: GitRepoVolumeSource, limits: Limits) -> Result<PathBuf, String> {
        let staging = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        let result = stage(source, staging.clone(), limits).await;
        assert_eq!(fs::read_dir(&staging).unwrap().count(), 2 * usize::from(result.is_ok()), "{result:?}");
        result.map(|()| staging.join(VOLUME)).map_err(|error| error.to_string())
    }
}

fn source(repository: &str, revision: &str, directory: &str) -> GitRepoVolumeSource {
    let (revision, directory) = (Some(revision.to_owned()), Some(directory.to_owned()));
    GitRepoVolumeSource { repository: repository.to_owned(), revision, directory }
}

#[tokio::test]
async fn a_revision_is_cloned_into_its_directory_once() {
    let server = Server::start();
    let url = format!("{}/site.git", server.url);
    for (revision, directory, file, content) in
        [("", "", "site/index", "two\n"), ("v1", ".", "index", "one\n"), ("main", "a/b", "a/b/index", "two\n")]
    {
        let volume = server.stage(source(&url, revision, directory), LIMITS).await.unwrap();
        let file = volume.join(file);
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
        assert_eq!(fs::metadata(&file).map(|file| (file.uid(), file.mode() & 0o777)).unwrap(), (0, 0o644));
        assert!(!file.with_file_name(".git/hooks").exists());
        fs::write(&file, "changed").unwrap();
        stage(source(&url, revision, directory), volume.parent().unwrap().to_owned(), LIMITS).await.unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "changed");
    }
}

#[test]
fn a_clone_of_an_earlier_boot_counts_only_if_it_reached_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join(VOLUME)).unwrap();
    for (state, expected) in [("", false), ("earlier\n", false), ("earlier\nsynced", true), (boot_id().as_str(), true)]
    {
        fs::write(dir.path().join(STATE), state).unwrap();
        assert_eq!(is_finished(dir.path()), expected, "{state}");
    }
}

#[tokio::test]
async fn a_bad_source_or_a_clone_beyond_the_limits_is_an_error() {
    let server = Server::start();
    let url = format!("{}/site.git", server.url);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_url = format!("git://{}/site.git", silent.local_addr().unwrap());
    let local = server.dir.path().join("site.git").display().to_string();
    for (source, limits, expected) in [
        (source(&local, "", ""), LIMITS, "must begin with https://"),
        (source(&url, "--orphan=a", ""), LIMITS, "must not begin with"),
        (source(&url, "", "../a"), LIMITS, "a relative path"),
        (source(&url, "v2", ""), LIMITS, "v2"),
        (source(&format!("{}/missing", server.url), "", ""), LIMITS, "not exported"),
        (source(&url, "main", ""), Limits { bytes: 1 << 20, ..LIMITS }, "exceeds 1 MiB"),
        (source(&url, "", ""), Limits { files: 5, ..LIMITS }, "or 5 files"),
        (source(&silent_url, "", ""), Limits { time: Duration::ZERO, ..LIMITS }, "did not finish"),
    ] {
        let error = server.stage(source, limits).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn git_runs_without_privileges_and_sees_no_other_process() {
    let dir = tempfile::tempdir().unwrap();
    let scratch = dir.path().join(SCRATCH);
    prepare(&scratch).unwrap();
    let arguments = ["-c", "alias.report=!echo $(id -u) $(id -G) $(ls /proc) >report", "report"].map(str::to_owned);
    let own = scratch.clone();
    on_thread(move || git(&own, &arguments, LIMITS)).await.unwrap();
    assert_eq!(fs::read_to_string(scratch.join("report")).unwrap(), "65534 65534\n");
}
