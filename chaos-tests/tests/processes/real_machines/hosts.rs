//! Machines for `kontiki install`: each has its own network, processes, host name, /etc, /root, /run and /var.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

use chaos_tests::command::{Said, run, succeed};

use crate::program;

/// Runs as the machine's first process, until its standard input is closed. Nothing is written before the machine's own directories
/// cover the real ones.
const BOOT: &str = r#"
set -e
cd "$1"
mkdir -p bin layers sys lib log
touch bin/kontiki
mount --bind "$2" bin/kontiki
printf '#!/bin/sh\nexec "$@"\n' > bin/sudo
chmod +x bin/sudo
mount -t sysfs sysfs sys
mount --rbind /sys/fs/cgroup sys/fs/cgroup
mount --rbind sys /sys
mount -t tmpfs tmpfs layers
mkdir layers/etc layers/etc.work layers/root
mount -t overlay overlay -o lowerdir=/etc,upperdir=layers/etc,workdir=layers/etc.work /etc
# The home directory is empty, except for the way to a checkout in it, which has kubectl and the images.
case $4 in /root/*) mkdir -p "layers$4" && mount --bind "$4" "layers$4" ;; esac
mount --rbind layers/root /root
mount --bind lib /var/lib
mount --bind log /var/log
mount -t tmpfs tmpfs /run
rm -rf /etc/cni /etc/kontiki /etc/modules-load.d/kontiki.conf /etc/resolv.conf
touch /etc/resolv.conf
echo "$3" > /proc/sys/kernel/hostname
ip link set lo up
cut -d ' ' -f 5 /proc/self/mountinfo > /run/mounts-at-boot
echo booted
read -r line
"#;

/// Everything that `uninstall` must leave as it found it. The mounts that the machine inherited come and go with other tests.
const STATE: &str = r#"
for process in /proc/[0-9]*; do
    case "$(tr '\0' ' ' 2>/dev/null < $process/cmdline)" in "" | bash*) ;; *) cat $process/comm ;; esac
done
cut -d ' ' -f 5 /proc/self/mountinfo | grep -vxFf /run/mounts-at-boot | grep -v '//deleted$'
ip -brief link | cut -d ' ' -f 1
ip -4 route show table all
ip -4 rule
nft list ruleset | grep -i kontiki
ls -d /sys/fs/cgroup/$KONTIKI_CGROUP_ROOT /sys/fs/cgroup/*/$KONTIKI_CGROUP_ROOT /run/kontiki /root/.kube/config 2>/dev/null
true
"#;

/// Detaches the loop devices of the block volumes below a directory. losetup tells them from other machines' by their inodes.
const DETACH: &str = r#"
find "$1" -path '*/local-volumes/*.block' -exec losetup --noheadings --output NAME --associated {} ';' | xargs -r losetup --detach
"#;

pub(super) struct Host {
    pub(super) name: &'static str,
    holder: Child,
    dir: tempfile::TempDir,
}

impl Host {
    /// Boots a machine at `10.0.<network>.<number>`. The calling thread's network namespace is its router.
    pub(super) fn boot(name: &'static str, network: u8, number: u8) -> Self {
        let dir = tempfile::Builder::new().prefix("kontiki-host-").tempdir().expect("a directory");
        let mut command = Command::new("unshare");
        command.args([
            "--net",
            "--mount",
            "--uts",
            "--pid",
            "--kill-child",
            "--mount-proc",
            "bash",
            "-c",
            BOOT,
            "boot",
        ]);
        let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace is above this crate");
        command.arg(dir.path()).arg(program()).arg(name).arg(checkout).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut host = Self { name, holder: command.spawn().expect("unshare starts"), dir };
        let mut said = String::new();
        BufReader::new(host.holder.stdout.take().expect("a pipe")).read_line(&mut said).expect("its output");
        assert_eq!(said, "booted\n", "{name}");
        let pid = host.holder.id();
        // Without an Ethernet address of its own, a bridge takes the lowest of its ports. A boot or a crash would then cut other
        // hosts off from their gateway until their ARP entries expire.
        succeed(Command::new("bash").arg("-ec").arg(format!(
            "if ! ip link show net{network}; then
                 ip link add net{network} address 02:00:00:00:00:fe type bridge
                 ip address add 10.0.{network}.254/24 dev net{network}
                 ip link set net{network} up
             fi
             echo 1 > /proc/sys/net/ipv4/ip_forward
             ip link add to-{name} type veth peer name eth0 netns {pid}
             ip link set to-{name} master net{network} up"
        )));
        host.ok(&format!(
            "ip address add 10.0.{network}.{number}/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.{network}.254"
        ));
        host
    }

    /// Runs a shell script as root in /root, up to its first failure.
    pub(super) fn run(&self, script: &str) -> Said {
        run(Command::new("env").args(self.shell()).arg(format!("cd /root\n{script}")))
    }

    /// The arguments with which `env` runs a script on this machine.
    pub(super) fn shell(&self) -> Vec<String> {
        let pid = self.holder.id();
        let dir = self.dir.path();
        let mut arguments = vec![
            "--ignore-environment".to_owned(),
            "HOME=/root".to_owned(),
            format!("PATH={}/bin:{}", dir.display(), std::env::var("PATH").expect("a PATH")),
            format!("UPDATE_EXPECT={}", std::env::var("UPDATE_EXPECT").unwrap_or_default()),
            // tools/test/isolate-test sets it, to make each start of kubectl cheaper.
            format!("GOGC={}", std::env::var("GOGC").unwrap_or_default()),
            // All machines share the kernel's cgroups.
            format!("KONTIKI_CGROUP_ROOT={}", dir.file_name().expect("a name").display()),
            "nsenter".to_owned(),
            format!("--target={pid}"),
            format!("--pid=/proc/{pid}/ns/pid_for_children"),
        ];
        arguments.extend(["--net", "--mount", "--uts", "bash", "-ec"].map(str::to_owned));
        arguments
    }

    #[track_caller]
    pub(super) fn ok(&self, script: &str) -> String {
        let said = self.run(script);
        assert!(said.success, "on {}: {script}\n{}", self.name, said.all());
        said.out
    }

    /// Where other machines find this one's /var/lib.
    pub(super) fn var_lib(&self) -> std::path::PathBuf {
        self.dir.path().join("lib")
    }

    /// Where the test finds this machine's `/`, with its mounts.
    pub(super) fn root(&self) -> std::path::PathBuf {
        format!("/proc/{}/root", self.holder.id()).into()
    }

    /// Processes, mounts, links, routes, rules and cgroups.
    pub(super) fn state(&self) -> String {
        self.ok(&format!("set +e\n{STATE}"))
    }

    /// The configuration and the data that exist.
    pub(super) fn files(&self) -> String {
        self.ok("find /etc/kontiki /var/lib/kontiki /var/log/pods /var/log/containers -maxdepth 1 2>/dev/null || true")
    }

    /// The process ID of `server` or `agent`.
    pub(super) fn pid(&self, service: &str) -> u64 {
        let record: serde_json::Value =
            serde_json::from_str(&self.ok(&format!("cat /run/kontiki/{service}.pid"))).expect("JSON");
        record["pid"].as_u64().expect("a process ID")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.name, self.run("tail -n 25 /var/log/kontiki/*").all());
        }
        // The kernel ends the other processes with the first one. Only cgroups and block volumes' loop devices outlive the namespaces.
        drop(self.holder.stdin.take());
        self.holder.wait().expect("the machine ends");
        run(Command::new("sh").args(["-c", DETACH, "detach"]).arg(self.var_lib()));
        let root = self.dir.path().file_name().expect("a name");
        let hierarchies = fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten().map(|entry| entry.path());
        for hierarchy in hierarchies.chain([Path::new("/sys/fs/cgroup").to_owned()]) {
            if hierarchy.join(root).is_dir() {
                run(Command::new("find").arg(hierarchy.join(root)).args(["-depth", "-type", "d", "-delete"]));
            }
        }
    }
}
