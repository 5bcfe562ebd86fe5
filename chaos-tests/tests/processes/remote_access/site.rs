//! Three masters on one link, each in a network namespace. The test's own thread is the laptop, whose commands run without root.

use std::{
    fs::{self, File},
    net::{IpAddr, SocketAddr},
    os::unix::{
        fs::{PermissionsExt as _, chown},
        process::CommandExt as _,
    },
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use chaos_tests::{
    cluster::TIMEOUT,
    command::{Said, run, succeed},
    offline::close_network,
};
use testing::eventually_blocking;

use crate::program;

const NOBODY: u32 = 65534;
const AUDIT_POLICY: &str = "apiVersion: audit.k8s.io/v1
kind: Policy
rules: [{level: RequestResponse, nonResourceURLs: [/kontiki/v1/admin/*, /kontiki/v1/backups/*]}]
";

/// The addresses of the link.
pub(super) struct Family {
    /// Its name in /proc/sys/net.
    name: &'static str,
    prefix: &'static str,
    /// What follows an address in `ip address add`.
    subnet: &'static str,
    init_flags: &'static str,
}

pub(super) const IPV4: Family = Family { name: "ipv4", prefix: "10.77.0.", subnet: "/24", init_flags: "" };
pub(super) const IPV6: Family = Family {
    name: "ipv6",
    prefix: "fd77::",
    subnet: "/64 nodad",
    init_flags: "--service-cidr fd78::/112 --cluster-cidr fd79::/48",
};

pub(super) struct Site {
    family: &'static Family,
    dir: tempfile::TempDir,
    /// For each master, a process that keeps its namespace until its input closes, and its server.
    hosts: Vec<(Child, Option<Child>)>,
}

fn sh(line: &str) {
    succeed(Command::new("sh").args(["-ec", line]));
}

impl Site {
    pub(super) fn new(family: &'static Family) -> Self {
        close_network();
        let mut site = Self { family, dir: tempfile::tempdir().expect("a directory"), hosts: Vec::new() };
        let (root, Family { name, prefix, subnet, .. }) = (site.dir.path().to_owned(), family);
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).expect("the directory is opened");
        sh(&format!("cd '{}'; mkdir -m 755 bin home", root.display()));
        chown(site.home(), Some(NOBODY), Some(NOBODY)).expect("the home directory is handed over");
        fs::write(root.join("audit.yaml"), AUDIT_POLICY).expect("the policy is written");
        // The originals may be where only root can reach them.
        let kubectl = PathBuf::from(succeed(Command::new("sh").args(["-c", "command -v kubectl"])).trim());
        for (original, name) in [(program(), "kontiki"), (kubectl.as_path(), "kubectl")] {
            let (original, copy) = (original.canonicalize().expect("a program"), root.join("bin").join(name));
            if fs::hard_link(&original, &copy).is_err() {
                succeed(Command::new("cp").arg(&original).arg(&copy));
            }
        }
        sh("ip link add lan address 02:00:00:00:00:fe type bridge");
        sh(&format!("ip address add {prefix}254{subnet} dev lan; ip link set lan up"));
        // The laptop never doubts a neighbour, so only an announcement can move the address for it.
        for (setting, value) in [("base_reachable_time_ms", "3600000"), ("delay_first_probe_time", "3600")] {
            fs::write(format!("/proc/sys/net/{name}/neigh/lan/{setting}"), value).expect("a setting of this namespace");
        }
        let own = fs::read_link("/proc/thread-self/ns/net").expect("this namespace");
        for n in 1..=3 {
            let keeper = Command::new("unshare").args(["--net", "cat"]).stdin(Stdio::piped()).spawn().expect("unshare");
            let pid = keeper.id();
            site.hosts.push((keeper, None));
            let has_moved = || fs::read_link(format!("/proc/{pid}/ns/net")).is_ok_and(|theirs| theirs != own);
            eventually_blocking(TIMEOUT, || has_moved().then_some(()).ok_or("no namespace yet"));
            sh(&format!("ip link add m{n} type veth peer name eth0 netns {pid}; ip link set m{n} master lan up"));
            let setup =
                format!("ip link set lo up && ip address add {prefix}{n}{subnet} dev eth0 && ip link set eth0 up");
            succeed(&mut site.command_on(n, &setup));
        }
        site
    }

    pub(super) fn home(&self) -> PathBuf {
        self.dir.path().join("home")
    }

    pub(super) fn server_dir(&self, n: usize) -> PathBuf {
        self.dir.path().join(format!("m{n}"))
    }

    fn address(&self, n: usize) -> IpAddr {
        format!("{}{n}", self.family.prefix).parse().expect("an address")
    }

    pub(super) fn virtual_address(&self) -> IpAddr {
        self.address(100)
    }

    /// With nothing of this machine's environment or configuration.
    fn isolated(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", self.dir.path().join("bin").display());
        command.env_clear().env("PATH", path).env("KONTIKI_CONFIG", "/dev/null").current_dir(self.dir.path());
        command
    }

    fn command_on(&self, n: usize, line: &str) -> Command {
        let mut command = self.isolated("nsenter");
        command.args(["--net", "--target", &self.hosts[n - 1].0.id().to_string(), "sh", "-c", line]);
        command.env("KONTIKI_SERVER_DIR", self.server_dir(n));
        command
    }

    /// Runs a shell command on a master, as root.
    pub(super) fn on(&self, n: usize, line: &str) -> Said {
        run(&mut self.command_on(n, line))
    }

    /// Runs a shell command on the laptop.
    pub(super) fn laptop(&self, line: &str) -> Said {
        let mut command = self.isolated("sh");
        command.env("HOME", self.home()).env("KONTIKI_SERVER_DIR", self.home().join("no-master"));
        run(command.args(["-c", line]).current_dir(self.home()).uid(NOBODY).gid(NOBODY))
    }

    /// The same; it must succeed.
    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        let said = self.laptop(line);
        assert!(said.success, "{line}: {}", said.all());
        said.out
    }

    /// The same, until it succeeds.
    pub(super) fn eventually(&self, line: &str) {
        eventually_blocking(TIMEOUT, || {
            let said = self.laptop(line);
            if said.success { Ok(()) } else { Err(format!("{line}: {}", said.all())) }
        });
    }

    /// Starts a master. The first one is waited for.
    pub(super) fn start(&mut self, n: usize) {
        let role = match n {
            1 => format!("--init {}", self.family.init_flags),
            _ => format!("--join https://{} --token @m1/tokens/master", SocketAddr::new(self.address(1), 6443)),
        };
        let (own, shared) = (self.address(n), self.virtual_address());
        let flags = format!("--advertise-address {own} --api-vip {shared} --audit-policy-file \"$PWD/audit.yaml\"");
        let line = format!("exec kontiki server {role} --name m{n} {flags}");
        let log = File::options().create(true).append(true).open(self.dir.path().join(format!("m{n}.log")));
        let server = self.command_on(n, &line).stderr(log.expect("a log")).spawn().expect("the server starts");
        self.hosts[n - 1].1 = Some(server);
        eventually_blocking(TIMEOUT, || fs::metadata(self.server_dir(1).join("tokens/node")));
    }

    /// Starts the second and the third master, and waits until they vote.
    pub(super) fn grow(&mut self) {
        self.start(2);
        self.start(3);
        eventually_blocking(TIMEOUT, || {
            let status = self.on(1, "kontiki status");
            if status.out.contains("Restart: safe") { Ok(()) } else { Err(status.all()) }
        });
    }

    /// Writes a kubeconfig on the first master, and gives it to the laptop's user.
    pub(super) fn issue(&self, file: &str, flags: &str) {
        succeed(&mut self.command_on(1, &format!("umask 022; kontiki kubeconfig {flags} > home/{file}")));
        let path = self.home().join(file);
        assert_eq!(fs::metadata(&path).expect("the file").permissions().mode() & 0o777, 0o600);
        chown(path, Some(NOBODY), Some(NOBODY)).expect("the file is handed over");
    }

    /// The masters that have the virtual address on their interface.
    pub(super) fn holders(&self) -> Vec<usize> {
        let wanted = format!(" {}/", self.virtual_address());
        (1..=3).filter(|n| succeed(&mut self.command_on(*n, "ip -o address")).contains(&wanted)).collect()
    }

    /// The leader, once it is one of these and holds the address.
    pub(super) fn leader_among(&self, masters: &[usize]) -> usize {
        eventually_blocking(TIMEOUT, || {
            let (table, holders) = (self.on(masters[0], "kontiki store status").all(), self.holders());
            let leads =
                |n: &usize| table.lines().any(|it| it.contains(&format!(" m{n} ")) && it.contains("   leader "));
            masters.iter().copied().find(|n| leads(n) && holders == [*n]).ok_or(format!("{holders:?}\n{table}"))
        })
    }

    pub(super) fn kill(&mut self, n: usize) {
        if let Some(mut server) = self.hosts[n - 1].1.take() {
            // It may have ended by itself.
            drop(server.kill());
            drop(server.wait());
        }
    }

    /// Pulls a master's cable.
    pub(super) fn cut(&self, n: usize) {
        sh(&format!("ip link set m{n} down"));
    }
}

impl Drop for Site {
    /// The laptop's proxies end by themselves when their kubeconfigs are gone.
    fn drop(&mut self) {
        for n in 1..=self.hosts.len() {
            self.kill(n);
            drop(self.hosts[n - 1].0.wait());
            if std::thread::panicking() {
                let log = fs::read_to_string(self.dir.path().join(format!("m{n}.log"))).unwrap_or_default();
                eprintln!("--- m{n}\n{log}");
            }
        }
    }
}
