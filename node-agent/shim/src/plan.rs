//! Prepares everything that a new container needs before the clone, after which only system calls are allowed.

use std::{
    collections::BTreeMap,
    ffi::{CStr, CString},
    fs::File,
    io::Read,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
    rc::Rc,
};

use rustix::{
    fs::{AtFlags, CWD, FileType, Mode, OFlags},
    mount::{MountAttrFlags, OpenTreeFlags},
};

use crate::{
    error::Refusal,
    overlay,
    protocol::{BindSetup, ContainerSetup, FilesystemSetup},
    root::{self, Links, Target},
    sys::{self, PointerList},
    user_namespace::{self, UserNamespace},
    users::{self, Identity},
};

/// Account files longer than this are cut; a real one has a few kilobytes.
const ACCOUNT_FILE_MAX: u64 = 1024 * 1024;
/// So many directories of `$PATH` are searched, for a name that a file can have. Their product is allocated.
const PATH_FOLDERS_MAX: usize = 4096;
const FILE_NAME_MAX: usize = 255;
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A prepared start.
pub(crate) struct Plan {
    /// The root file system, mounted nowhere yet.
    pub(crate) root: OwnedFd,
    pub(crate) attach_at: CString,
    pub(crate) read_only_root: bool,
    /// The node's cgroup namespace, if the container is to be in it.
    pub(crate) node_cgroups: Option<File>,
    pub(crate) filesystems: Vec<Filesystem>,
    pub(crate) devices: Vec<Device>,
    pub(crate) masked: Vec<CString>,
    pub(crate) read_only: Vec<CString>,
    pub(crate) binds: Vec<Bind>,
    pub(crate) cwd: Target,
    pub(crate) bounds: Bounds,
    pub(crate) program: Program,
    /// The process waits for the shim wherever hooks may run.
    pub(crate) pauses: bool,
}

/// What every process of a container is and may, its first one and those that are run in it later.
pub(crate) struct Bounds {
    pub(crate) identity: Identity,
    pub(crate) capabilities: u64,
    pub(crate) no_new_privs: bool,
    pub(crate) filter: Vec<libc::sock_filter>,
    /// The working directory.
    pub(crate) cwd: CString,
    pub(crate) users: Option<Rc<UserNamespace>>,
    /// The command that selects the AppArmor profile.
    pub(crate) apparmor: Option<String>,
    pub(crate) env: Vec<String>,
    pub(crate) binary_env: BTreeMap<String, Vec<u8>>,
}

impl Bounds {
    /// The node's ID of the pod's root user.
    pub(crate) fn first_id(&self) -> u32 {
        self.users.as_ref().map_or(0, |users| users.first_id)
    }

    /// The node's ID of the container's user.
    pub(crate) fn uid_on_node(&self) -> u32 {
        self.first_id() + self.identity.uid
    }

    /// A further program within the same bounds; lines of `env` replace the container's.
    pub(crate) fn program(&self, args: &[String], env: &[String]) -> Result<Program, Refusal> {
        Program::new(args, &self.env_with(env), &self.binary_env)
    }

    /// The container's environment, with these lines in place of its own.
    pub(crate) fn env_with(&self, env: &[String]) -> Vec<String> {
        let name = |line: &str| line.split('=').next().map(str::to_owned);
        let replaced: Vec<_> = env.iter().map(|line| name(line)).collect();
        let kept = self.env.iter().filter(|line| !replaced.contains(&name(line)));
        kept.chain(env).cloned().collect()
    }
}

/// A program to execute.
pub(crate) struct Program {
    /// Its possible paths, in the order of `$PATH`.
    pub(crate) candidates: Vec<CString>,
    pub(crate) args: PointerList,
    pub(crate) env: PointerList,
    /// What `args` and `env` point to.
    _strings: [Vec<CString>; 2],
}

impl Program {
    fn new(args: &[String], env: &[String], binary_env: &BTreeMap<String, Vec<u8>>) -> Result<Self, Refusal> {
        let lines = env.iter().map(|line| exact_line(line, binary_env)).collect::<Result<_, _>>()?;
        let strings = [c_strings(args)?, lines];
        Ok(Self {
            candidates: candidates(args, env)?,
            args: PointerList::new(&strings[0]),
            env: PointerList::new(&strings[1]),
            _strings: strings,
        })
    }

    /// The program at `path`, whatever its first argument is.
    pub(crate) fn at(path: &str, args: &[String], env: &[String]) -> Result<Self, Refusal> {
        Ok(Self { candidates: vec![c_string(path.as_bytes())?], ..Self::new(args, env, &BTreeMap::new())? })
    }
}

/// A file system to make inside the container's namespaces.
pub(crate) struct Filesystem {
    pub(crate) kind: CString,
    pub(crate) target: Target,
    pub(crate) options: Vec<(CString, Option<CString>)>,
    pub(crate) attributes: MountAttrFlags,
}

/// A device node to make.
pub(crate) struct Device {
    pub(crate) parent: Target,
    pub(crate) name: CString,
    pub(crate) kind: FileType,
    pub(crate) number: u64,
    pub(crate) mode: u32,
    pub(crate) user: Option<u32>,
    pub(crate) group: Option<u32>,
}

/// A detached mount and the place for it.
pub(crate) struct Bind {
    pub(crate) mount: OwnedFd,
    pub(crate) target: Target,
    pub(crate) folder: bool,
    /// The pod itself names a place in `/proc`, or the root. Otherwise no link of the image may lead there.
    pub(crate) anywhere: bool,
}

impl Plan {
    pub(crate) fn new(setup: &ContainerSetup, users: Option<Rc<UserNamespace>>) -> Result<Self, Refusal> {
        let root = overlay::mount(setup, users.as_deref())?;
        let identity = identity(setup, root.as_fd())?;
        if users.is_some() {
            let mut ids = [identity.uid, identity.gid].into_iter().chain(identity.groups.iter().copied());
            ids.try_for_each(UserNamespace::check).map_err(Refusal::config)?;
        }
        let env = environment(setup, &identity);
        let binds = setup.binds.iter().map(|setup| bind(setup, users.as_deref())).collect::<Result<Vec<_>, _>>()?;
        as_container_root(users.as_deref(), || {
            // What the image has below a volume is hidden, so it must not get in the way: such a place is made later.
            let is_hidden =
                |path: &Path| setup.binds.iter().any(|bind| path != bind.target && path.starts_with(&bind.target));
            let targets = setup.binds.iter().zip(&binds).map(|(bind, made)| (bind.target.as_path(), made.folder));
            let places = targets.chain([(Path::new(&setup.cwd), true)]);
            places
                .filter(|(path, _)| !is_hidden(path))
                .try_for_each(|(path, folder)| settle(root.as_fd(), path, folder))
        })?;
        let program = Program::new(&setup.args, &env, &setup.binary_env)?;
        let first_id = users.as_ref().map_or(0, |users| users.first_id);
        let node_cgroups = setup.node_cgroups.then(|| File::open("/proc/self/ns/cgroup")).transpose();
        Ok(Self {
            node_cgroups: node_cgroups.map_err(|error| Refusal::create(format!("opening a namespace: {error}")))?,
            attach_at: c_string(setup.attach_at.as_os_str().as_bytes())?,
            read_only_root: setup.read_only_root,
            filesystems: setup.filesystems.iter().map(filesystem).collect::<Result<_, _>>()?,
            devices: setup.devices.iter().map(|one| device(one, &identity, first_id)).collect::<Result<_, _>>()?,
            masked: c_strings(&setup.masked_paths)?,
            read_only: c_strings(&setup.read_only_paths)?,
            binds,
            cwd: target(Path::new(&setup.cwd), true)?,
            bounds: Bounds {
                capabilities: setup.capabilities,
                no_new_privs: setup.no_new_privs,
                filter: setup.seccomp.iter().map(|packed| unpack(*packed)).collect(),
                cwd: c_string(setup.cwd.as_bytes())?,
                apparmor: setup.apparmor.as_ref().map(|profile| format!("exec {profile}")),
                users,
                identity,
                env,
                binary_env: setup.binary_env.clone(),
            },
            program,
            pauses: !setup.hooks.is_empty(),
            root,
        })
    }
}

fn unpack(packed: u64) -> libc::sock_filter {
    let [c1, c0, jt, jf, k @ ..] = packed.to_be_bytes();
    libc::sock_filter { code: u16::from_be_bytes([c1, c0]), jt, jf, k: u32::from_be_bytes(k) }
}

fn c_string(bytes: &[u8]) -> Result<CString, Refusal> {
    CString::new(bytes)
        .map_err(|_| Refusal::config(format!("{:?} contains a zero byte", String::from_utf8_lossy(bytes))))
}

fn c_strings(strings: &[String]) -> Result<Vec<CString>, Refusal> {
    strings.iter().map(|string| c_string(string.as_bytes())).collect()
}

/// A line of the environment, with the exact value if its text stands for one. A device plugin may have replaced that value.
fn exact_line(line: &str, binary_env: &BTreeMap<String, Vec<u8>>) -> Result<CString, Refusal> {
    let (name, text) = line.split_once('=').unwrap_or((line, ""));
    match binary_env.get(name).filter(|value| String::from_utf8_lossy(value) == text) {
        Some(value) => c_string(&[name.as_bytes(), b"=", value].concat()),
        None => c_string(line.as_bytes()),
    }
}

fn target(path: &Path, folder: bool) -> Result<Target, Refusal> {
    Target::new(path, folder).map_err(Refusal::config)
}

/// What `work` creates belongs to the container's root user and has the mode that it asks for, whatever the shim's umask.
fn as_container_root(users: Option<&UserNamespace>, work: impl FnOnce() -> Result<(), Refusal>) -> Result<(), Refusal> {
    let owner = |id: Option<u32>| {
        let changed = id.map_or(Ok(()), user_namespace::create_files_as);
        changed.map_err(|error| Refusal::create(format!("acting as the container's root user: {error}")))
    };
    let umask = rustix::process::umask(Mode::empty());
    let result = owner(users.map(|users| users.first_id)).and_then(|()| work());
    rustix::process::umask(umask);
    owner(users.map(|_| 0)).and(result)
}

/// Prepares the place of a path in the image. Below the file systems that are made later, the places are made there.
fn settle(root: BorrowedFd<'_>, path: &Path, folder: bool) -> Result<(), Refusal> {
    if ["/dev", "/proc", "/sys"].iter().any(|made| path.starts_with(made)) {
        return Ok(());
    }
    let failed = |error| Refusal::create(format!("creating {} in the container: {error}", path.display()));
    root::settle(root, path, folder).map_err(failed)
}

fn identity(setup: &ContainerSetup, root: BorrowedFd<'_>) -> Result<Identity, Refusal> {
    let resolve =
        || users::resolve(&setup.user, &account_file(root, c"/etc/passwd")?, &account_file(root, c"/etc/group")?);
    resolve().map_err(Refusal::config)
}

/// The text of an image's account file, or nothing if it has none. The shim may open every device of the node, so the
/// type is checked first. No process can replace the file meanwhile: the root is not a container's yet.
fn account_file(root: BorrowedFd<'_>, path: &CStr) -> Result<String, String> {
    let Ok(found) = root::open(root, path, OFlags::PATH, Links::Follow) else { return Ok(String::new()) };
    if !rustix::fs::fstat(&found).is_ok_and(|status| FileType::from_raw_mode(status.st_mode).is_file()) {
        return Err(format!("the image's {} is not a regular file: correct the image", path.to_string_lossy()));
    }
    let mut text = Vec::new();
    if let Ok(file) = root::open(root, path, OFlags::RDONLY | OFlags::NONBLOCK, Links::Follow) {
        // A file that cannot be read to its end is as good as its beginning: names that are missing are reported.
        drop(File::from(file).take(ACCOUNT_FILE_MAX + 1).read_to_end(&mut text));
    }
    if text.len() as u64 > ACCOUNT_FILE_MAX {
        // A part of a line could hold a part of an ID.
        text.truncate(text.iter().rposition(|byte| *byte == b'\n').unwrap_or(0));
    }
    Ok(String::from_utf8_lossy_owned(text))
}

fn environment(setup: &ContainerSetup, identity: &Identity) -> Vec<String> {
    let mut env = setup.env.clone();
    // As with runc, an empty home directory counts as none.
    env.retain(|line| line != "HOME=");
    for (name, value) in [("PATH", DEFAULT_PATH), ("HOME", &identity.home)] {
        let prefix = format!("{name}=");
        if !env.iter().any(|line| line.starts_with(&prefix)) {
            env.push(format!("{prefix}{value}"));
        }
    }
    env
}

fn candidates(args: &[String], env: &[String]) -> Result<Vec<CString>, Refusal> {
    let Some(program) = args.first().filter(|program| !program.is_empty()) else {
        return Err(Refusal::config("no command specified".to_owned()));
    };
    if program.contains('/') || program.len() > FILE_NAME_MAX {
        return Ok(vec![c_string(program.as_bytes())?]);
    }
    let path = env.iter().rev().find_map(|line| line.strip_prefix("PATH=")).unwrap_or(DEFAULT_PATH);
    let folders = path.split(':').take(PATH_FOLDERS_MAX).map(|folder| if folder.is_empty() { "." } else { folder });
    folders.map(|folder| c_string(format!("{folder}/{program}").as_bytes())).collect()
}

fn filesystem(setup: &FilesystemSetup) -> Result<Filesystem, Refusal> {
    let option = |(key, value): &(String, Option<String>)| {
        Ok((c_string(key.as_bytes())?, value.as_ref().map(|value| c_string(value.as_bytes())).transpose()?))
    };
    Ok(Filesystem {
        kind: c_string(setup.kind.as_bytes())?,
        target: target(Path::new(&setup.target), true)?,
        options: setup.options.iter().map(option).collect::<Result<_, Refusal>>()?,
        attributes: MountAttrFlags::from_bits_retain(setup.attributes),
    })
}

fn device(setup: &crate::protocol::DeviceSetup, identity: &Identity, first_id: u32) -> Result<Device, Refusal> {
    let owner = |id: Option<u32>, own: u32| if setup.granted { first_id.checked_add(id.unwrap_or(own)) } else { id };
    let path = Path::new("/dev").join(&setup.path);
    Ok(Device {
        parent: target(path.parent().unwrap_or(Path::new("/dev")), true)?,
        name: c_string(path.file_name().unwrap_or_default().as_bytes())?,
        kind: if setup.block { FileType::BlockDevice } else { FileType::CharacterDevice },
        number: rustix::fs::makedev(setup.major, setup.minor),
        mode: setup.mode,
        user: owner(setup.user, identity.uid),
        group: owner(setup.group, identity.gid),
    })
}

fn bind(setup: &BindSetup, users: Option<&UserNamespace>) -> Result<Bind, Refusal> {
    let at = setup.target.display();
    let failed =
        |error: rustix::io::Errno| Refusal::create(format!("mounting {} at {at}: {error}", setup.source.display()));
    let flags = overlay::CLONE | OpenTreeFlags::AT_RECURSIVE;
    let mount = rustix::mount::open_tree(CWD, setup.source.as_path(), flags).map_err(failed)?;
    let propagation = match (setup.from_host, setup.to_host) {
        (_, true) => libc::MS_SHARED,
        (true, false) => libc::MS_SLAVE,
        (false, false) => libc::MS_PRIVATE,
    };
    sys::mount_setattr(mount.as_fd(), c"", 0, propagation, true).map_err(failed)?;
    if setup.read_only {
        let recursive = setup.recursive_read_only;
        sys::mount_setattr(mount.as_fd(), c"", sys::ATTR_READ_ONLY, 0, recursive).map_err(failed)?;
    }
    if setup.attributes != 0 {
        sys::mount_setattr(mount.as_fd(), c"", setup.attributes.into(), 0, true).map_err(failed)?;
    }
    if let Some(users) = users.filter(|_| !setup.owned_by_pod) {
        map_ids(mount.as_fd(), setup, users)?;
    }
    let status = rustix::fs::statat(&mount, "", AtFlags::EMPTY_PATH).map_err(failed)?;
    let folder = FileType::from_raw_mode(status.st_mode) == FileType::Directory;
    let anywhere = setup.target.starts_with("/proc") || setup.target == Path::new("/");
    Ok(Bind { mount, target: target(&setup.target, folder)?, folder, anywhere })
}

fn map_ids(mount: BorrowedFd<'_>, setup: &BindSetup, users: &UserNamespace) -> Result<(), Refusal> {
    let Err(error) = sys::map_ids(mount, users.descriptor()) else { return Ok(()) };
    Err(Refusal::create(format!(
        "mounting {}: {error}: hostUsers: false needs a file system with idmapped mounts (tmpfs has them since Linux 6.3)",
        setup.target.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_searched_along_the_containers_path() {
        let check = |program: &str, env: &[&str], expect: &[&str]| {
            let env: Vec<_> = env.iter().map(|line| (*line).to_owned()).collect();
            let found = candidates(&[program.to_owned()], &env).unwrap();
            assert_eq!(found.iter().map(|path| path.to_str().unwrap()).collect::<Vec<_>>(), expect);
        };
        check("/bin/a", &["PATH=/x"], &["/bin/a"]);
        check("./a", &[], &["./a"]);
        check("a", &["PATH=/x:/y"], &["/x/a", "/y/a"]);
        check("a", &["PATH=/x", "PATH=/z:"], &["/z/a", "./a"]);
        assert!(candidates(&[], &[]).is_err());
    }

    #[test]
    fn a_long_path_does_not_multiply_a_long_name() {
        let count =
            |name: usize| candidates(&["a".repeat(name)], &[format!("PATH={}", ":".repeat(9999))]).unwrap().len();
        assert_eq!((count(FILE_NAME_MAX), count(FILE_NAME_MAX + 1)), (PATH_FOLDERS_MAX, 1));
    }

    #[test]
    fn account_files_must_be_regular_and_are_cut_after_a_line() {
        let dir = std::env::temp_dir().join(format!("shim-accounts-{}", std::process::id()));
        std::fs::create_dir_all(dir.join("folder")).unwrap();
        let root = rustix::fs::open(&dir, OFlags::PATH, Mode::empty()).unwrap();
        rustix::fs::mknodat(&root, "pipe", FileType::Fifo, Mode::RUSR, 0).unwrap();
        std::os::unix::fs::symlink("/pipe", dir.join("link")).unwrap();
        for path in [c"/pipe", c"/link", c"/folder"] {
            assert!(account_file(root.as_fd(), path).unwrap_err().contains("not a regular file"), "{path:?}");
        }
        assert_eq!(account_file(root.as_fd(), c"/missing").unwrap(), "");
        std::fs::write(dir.join("long"), format!("first\n{}", "0".repeat(1 << 20))).unwrap();
        assert!(account_file(root.as_fd(), c"/long").unwrap() == "first");
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn filter_instructions_unpack() {
        let found = unpack(0x0015_0203_c000_003e);
        assert_eq!((found.code, found.jt, found.jf, found.k), (0x15, 2, 3, 0xc000_003e));
    }
}
