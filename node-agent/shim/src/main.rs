//! The shim: the parent process of one pod's containers.
//!
//! It holds the pod's namespaces, starts containers, writes their logs, reaps them and records their exit status. All
//! policy comes from the agent, which may restart while the shim runs. There is one shim per pod, so it is a
//! single-threaded static program without an async runtime. It knows nothing of the API, images or networks.

mod cancellation;
mod child;
mod clock;
mod container;
mod error;
mod exec;
mod fence;
mod init;
mod logs;
mod null;
mod oci;
mod overlay;
mod pause;
mod plan;
mod protocol;
mod root;
mod server;
mod sys;
mod sysctl;
mod tap;
mod terminal;
mod user_namespace;
mod users;
mod verify;

use std::{
    ffi::{CString, OsStr},
    fs,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
    process::ExitCode,
    rc::Rc,
};

use rustix::{
    fs::{Mode, OFlags},
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType},
    process::DumpableBehavior,
    thread::{LinkNameSpaceType, UnshareFlags},
};

use error::during;
use fence::Fence;
use pause::Pause;
use protocol::{CONTAINERS, HOLD_NAMESPACES, PAUSE, SOCKET, SPEC_MAX, Setup, SetupResult, VERSION};
use server::{Namespaces, Server};
use user_namespace::UserNamespace;

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|argument| argument == HOLD_NAMESPACES) {
        let Err(message) = hold_namespaces() else { return ExitCode::SUCCESS };
        drop(report(&SetupResult::Failed(message)));
        return ExitCode::FAILURE;
    }
    if std::env::args_os().nth(1).is_some_and(|argument| argument == PAUSE) {
        pause::for_ever();
    }
    let ready = match prepare() {
        Ok(mut server) => {
            if report(&SetupResult::Ready).and_then(|()| close_streams()).is_err() {
                return ExitCode::FAILURE;
            }
            server.run().map_err(|error| error.to_string())
        }
        Err(message) => {
            drop(report(&SetupResult::Failed(message.clone())));
            Err(message)
        }
    };
    match ready {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            drop(writeln!(io::stderr(), "{message}"));
            ExitCode::FAILURE
        }
    }
}

/// Makes a user namespace and a network namespace that it owns, and holds them until the standard input ends.
/// Meanwhile the agent writes the ID maps and mounts the network namespace.
fn hold_namespaces() -> Result<(), String> {
    sys::unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNET).map_err(during("creating a user namespace"))?;
    report(&SetupResult::Ready).map_err(during("reporting"))?;
    io::stdin().read(&mut [0]).map(drop).map_err(during("waiting for the agent"))
}

fn prepare() -> Result<Server, String> {
    rustix::process::umask(Mode::from_raw_mode(0o027));
    rustix::process::setsid().map_err(during("new session"))?;
    rustix::thread::set_name(c"kontiki-shim").map_err(during("name"))?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).map_err(during("subreaper"))?;
    sys::join_new_keyring().map_err(during("new session keyring"))?;
    let setup = read_setup()?;
    for procs in &setup.cgroup_procs {
        fs::write(procs, std::process::id().to_string()).map_err(during(procs.display()))?;
    }
    let users = enter_namespaces(&setup)?.map(Rc::new);
    // A new process is a copy of the shim until its exec, and other processes of the pod may see it.
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable).map_err(during("hiding the memory"))?;
    let directory = CString::new(setup.pod_dir.as_os_str().as_bytes()).map_err(during("the pod's directory"))?;
    let pause = setup.shared_pid.then(|| Pause::start(&directory, setup.first_id.unwrap_or(0)));
    let pause = pause.transpose().map_err(during("creating the shared PID namespace"))?;
    let child_signals = sys::child_signals().map_err(during("signals"))?;
    fs::create_dir_all(setup.pod_dir.join(CONTAINERS)).map_err(during(setup.pod_dir.display()))?;
    let listener = listen(&setup.pod_dir)?;
    let fence = Fence::new(&setup);
    let runtime = setup.oci.as_ref().map(|oci| oci::Runtime::open(oci, &setup.pod_dir)).transpose()?.map(Rc::new);
    Ok(Server::new(listener, child_signals, setup.pod_dir, Namespaces { users, pause, runtime }, fence))
}

fn read_setup() -> Result<Setup, String> {
    let mut text = Vec::new();
    let limit = u64::try_from(SPEC_MAX).unwrap_or(u64::MAX);
    io::stdin().take(limit).read_to_end(&mut text).map_err(during("reading the setup"))?;
    let setup: Setup = serde_json::from_slice(&text).map_err(during("reading the setup"))?;
    if setup.version != VERSION {
        return Err(format!("this shim speaks version {VERSION}, not {}", setup.version));
    }
    Ok(setup)
}

fn enter_namespaces(setup: &Setup) -> Result<Option<UserNamespace>, String> {
    let network = || rustix::fs::stat("/proc/self/ns/net").map(|status| status.st_ino).map_err(during("network"));
    let node_network = network()?;
    let mut users = None;
    if let Some(path) = &setup.netns {
        let namespace =
            rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).map_err(during(path.display()))?;
        rustix::thread::move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .map_err(during(path.display()))?;
        let owner = setup.first_id.map(|first_id| UserNamespace::owning(namespace.as_fd(), first_id));
        users = owner.transpose().map_err(during("user namespace"))?;
    }
    let mut own = UnshareFlags::empty();
    own.set(UnshareFlags::NEWIPC, setup.private_ipc);
    own.set(UnshareFlags::NEWUTS, setup.hostname.is_some());
    match (&users, setup.first_id) {
        (Some(users), _) => users.unshare(own).map_err(during("new namespaces"))?,
        (None, None) => sys::unshare(own).map_err(during("new namespaces"))?,
        (None, Some(_)) => return Err("a user namespace needs a network namespace".to_owned()),
    }
    if let Some(name) = &setup.hostname {
        rustix::system::sethostname(name.as_bytes()).map_err(during("host name"))?;
    }
    let private =
        sysctl::Private { network: network()? != node_network, ipc: setup.private_ipc, uts: setup.hostname.is_some() };
    for (name, value) in &setup.sysctls {
        sysctl::write(name, value, private, setup.first_id)?;
    }
    Ok(users)
}

/// Binds by a relative path, since socket addresses are short.
fn listen(pod_dir: &Path) -> Result<OwnedFd, String> {
    let failed = || during::<rustix::io::Errno>(pod_dir.join(SOCKET).display().to_string());
    rustix::process::chdir(pod_dir).map_err(failed())?;
    match fs::remove_file(SOCKET) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(format!("{SOCKET}: {error}")),
        Ok(()) | Err(_) => {}
    }
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None).map_err(failed())?;
    let address = SocketAddrUnix::new(OsStr::new(SOCKET)).map_err(failed())?;
    rustix::net::bind(&socket, &address).map_err(failed())?;
    rustix::net::listen(&socket, 8).map_err(failed())?;
    rustix::process::chdir("/").map_err(failed())?;
    Ok(socket)
}

fn report(result: &SetupResult) -> io::Result<()> {
    let mut text = serde_json::to_vec(result)?;
    text.push(b'\n');
    io::stdout().write_all(&text)?;
    io::stdout().flush()
}

/// Lets go of the agent's pipes; the numbers stay taken, so that no descriptor of a container gets one of them.
fn close_streams() -> io::Result<()> {
    let null: PathBuf = "/dev/null".into();
    let null = fs::OpenOptions::new().read(true).write(true).open(null)?;
    sys::duplicate_to(null.as_fd(), 0, false)?;
    sys::duplicate_to(null.as_fd(), 1, false)?;
    Ok(())
}
