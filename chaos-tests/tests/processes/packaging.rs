//! What packages and service managers rely on in the program. `tools/systemd-test` has the tests with a real systemd.

use std::{
    os::unix::net::UnixDatagram,
    process::{Child, Command},
};

use chaos_tests::{
    cluster::TIMEOUT,
    command::{run, succeed},
    offline::close_network,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::program;

#[test]
fn the_allocator_takes_its_options_from_the_program_and_not_from_the_build() {
    let said = run(Command::new(program()).arg("--version").env("_RJEM_MALLOC_CONF", "confirm_conf:true")).all();
    let source = said.lines().find(|line| line.contains("narenas:1,")).unwrap_or_else(|| panic!("{said}"));
    assert!(source.contains("global variable"), "{said}");
    assert!(!said.contains("Invalid"), "{said}");
}

/// Kills the process when a test fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
fn a_master_notifies_its_service_manager_when_it_is_ready_and_when_it_stops() {
    close_network();
    succeed(Command::new("ip").args(["address", "add", "192.0.2.1/32", "dev", "lo"]));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let wait_for = |assignment: &str| loop {
        let mut buffer = [0; 4096];
        let length = socket.recv(&mut buffer).unwrap_or_else(|error| panic!("no {assignment}: {error}"));
        if String::from_utf8_lossy(&buffer[..length]).lines().any(|line| line == assignment) {
            return;
        }
    };
    let mut command = Command::new(program());
    command
        .args(["server", "--init", "--name=m1", "--advertise-address=192.0.2.1", "--dir"])
        .arg(dir.path().join("m1"));
    let mut master = Running(command.env("NOTIFY_SOCKET", &path).env("RUST_LOG", "error").spawn().expect("it starts"));

    wait_for("READY=1");
    let mut probe = Command::new("curl");
    probe.args(["--silent", "--noproxy", "*", "--cacert"]).arg(dir.path().join("m1/pki/cluster-ca.crt"));
    assert_eq!(succeed(probe.arg("https://192.0.2.1:6443/readyz")).trim(), "ok");
    kill(Pid::from_raw(master.0.id().cast_signed()), Signal::SIGTERM).expect("it runs");
    wait_for("STOPPING=1");
    assert!(master.0.wait().expect("it exits").success());
}
