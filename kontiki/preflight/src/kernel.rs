//! Checks of privileges and of the kernel: its version, namespaces, file systems and cgroups.

use linux::mountinfo;

use crate::{findings::Finding, host::Host, system::has_openrc};

/// The container runtime calls mount_setattr(2), and with cgroup v2 it ends a container through `cgroup.kill`.
const VERSION_MIN: (u32, u32) = (5, 14);
/// The namespaces of pods, with their kernel options. A local cluster without pods needs only the first.
pub(crate) const NAMESPACES: [(&str, &str); 5] = [
    ("net", "CONFIG_NET_NS"),
    ("pid", "CONFIG_PID_NS"),
    ("ipc", "CONFIG_IPC_NS"),
    ("uts", "CONFIG_UTS_NS"),
    ("cgroup", "CONFIG_CGROUPS"),
];
const FILESYSTEMS: [&str; 6] = ["overlay", "tmpfs", "proc", "sysfs", "mqueue", "devpts"];
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

pub(crate) fn root(host: &Host) -> Finding {
    match host.is_root {
        true => Finding::ok("root", "running as root"),
        false => Finding::failed("root", "this command needs root", "run it with `sudo`"),
    }
}

pub(crate) fn version(host: &Host) -> Finding {
    let release = host.release();
    let mut numbers = release.split(|it: char| !it.is_ascii_digit()).map(|number| number.parse::<u32>().ok());
    let (major, minor) = VERSION_MIN;
    match numbers.next().flatten().zip(numbers.next().flatten()) {
        Some(version) if version >= VERSION_MIN => Finding::ok("kernel", format!("Linux {release}")),
        Some(_) => Finding::failed(
            "kernel",
            format!("Linux {release} is too old to run pods"),
            format!("boot Linux {major}.{minor} or later"),
        ),
        None => Finding::failed("kernel", "cannot read the kernel's version", "run `mount -t proc proc /proc`"),
    }
}

/// `None` in the machine's first user namespace, which maps all user IDs. In any other, root may not run containers.
pub(crate) fn user_namespace(host: &Host) -> Option<Finding> {
    let map = host.read("/proc/self/uid_map");
    let is_first = map.is_empty() || map.split_whitespace().eq(["0", "0", "4294967295"]);
    (!is_first).then(|| {
        Finding::failed(
            "namespaces",
            "pods cannot run inside a user namespace, as in an unprivileged LXC container or rootless Docker",
            "use a virtual machine or a privileged container",
        )
    })
}

pub(crate) fn namespaces(host: &Host, wanted: &[(&str, &str)]) -> Finding {
    for (name, option) in wanted {
        if !host.exists(&format!("/proc/self/ns/{name}")) {
            let fix = format!("boot a kernel with {option}=y");
            return Finding::failed("namespaces", format!("this kernel has no {name} namespaces"), fix);
        }
        if host.read(&format!("/proc/sys/user/max_{name}_namespaces")).trim() == "0" {
            let fix = format!("run `sysctl -w user.max_{name}_namespaces=16384`, and set it in /etc/sysctl.d");
            return Finding::failed("namespaces", format!("{name} namespaces are turned off"), fix);
        }
    }
    Finding::ok("namespaces", wanted.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", "))
}

pub(crate) fn filesystems(host: &Host) -> Finding {
    // A file system that is a module is listed only once that is loaded.
    let known = host.read("/proc/filesystems");
    let is_missing = |name: &&str| !known.split_whitespace().any(|it| it == *name) && !(host.opens_filesystem)(name);
    let missing: Vec<&str> = FILESYSTEMS.into_iter().filter(is_missing).collect();
    if missing.is_empty() {
        return Finding::ok("filesystems", FILESYSTEMS.join(", "));
    }
    if !host.is_root {
        return Finding::skipped("filesystems", format!("only root can load {}", missing.join(", ")));
    }
    let fix = format!("run `modprobe -a {}`, or boot a kernel that has it", missing.join(" "));
    Finding::failed("filesystems", format!("this kernel lacks {}", missing.join(", ")), fix)
}

pub(crate) fn cgroups(host: &Host) -> Finding {
    let (mut v1, mut v2, mut read_only) = (Vec::new(), None, None);
    let mounts = mountinfo::parse(host.read(mountinfo::PATH).as_bytes());
    for mount in &mounts {
        let point = mount.point.display();
        match mount.file_system.as_str() {
            "cgroup" => v1.extend(mount.options.iter().map(String::as_str)),
            "cgroup2" if v2.is_none() => v2 = Some(host.read(&format!("{point}/cgroup.controllers"))),
            _ => continue,
        }
        if mount.is_read_only && mount.point.starts_with("/sys/fs/cgroup") {
            read_only = Some(point);
        }
    }
    let in_v2 = |name: &str| v2.as_ref().is_some_and(|all| all.split_whitespace().any(|it| it == name));
    let missing: Vec<&str> = CONTROLLERS.into_iter().filter(|name| !v1.contains(name) && !in_v2(name)).collect();
    if !missing.is_empty() {
        let fix = controllers_fix(host, &missing, v2.is_some() || !v1.is_empty());
        return Finding::failed("cgroups", format!("no cgroup hierarchy limits {}", missing.join(", ")), fix);
    }
    if let Some(mount) = read_only {
        let fix = format!("run `mount -o remount,rw {mount}`; a container must be privileged");
        return Finding::failed("cgroups", format!("{mount} is read-only"), fix);
    }
    Finding::ok("cgroups", format!("v{} with {}", if in_v2("memory") { 2 } else { 1 }, CONTROLLERS.join(", ")))
}

fn controllers_fix(host: &Host, missing: &[&str], is_mounted: bool) -> String {
    if !is_mounted && has_openrc(host) {
        return "run `rc-update add cgroups boot && rc-service cgroups start`".to_owned();
    }
    if !is_mounted {
        return "run `mount -t cgroup2 none /sys/fs/cgroup`".to_owned();
    }
    // The columns are name, hierarchy, number of groups, enabled.
    let table = host.read("/proc/cgroups");
    let is_enabled = |name: &&str| {
        table.lines().any(|line| line.split_whitespace().next() == Some(*name) && line.trim_end().ends_with('1'))
    };
    if missing.iter().all(is_enabled) {
        return format!(
            "the kernel has {}: mount the missing hierarchy or, in a container, have the host delegate it",
            missing.join(", ")
        );
    }
    let options: Vec<String> = missing.iter().map(|name| format!("cgroup_enable={name}")).collect();
    let file = ["/boot/firmware/cmdline.txt", "/boot/cmdline.txt"].into_iter().find(|file| host.exists(file));
    format!(
        "add `{}` to the kernel's command line ({}), remove any `cgroup_disable` there, and reboot",
        options.join(" "),
        file.unwrap_or("GRUB_CMDLINE_LINUX in /etc/default/grub, then `update-grub`")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{findings::Level, host::fake};

    const UNIFIED: (&str, &str) = ("/proc/self/mountinfo", "25 24 0:22 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n");
    const LISTED: &str = "/sys/fs/cgroup/cgroup.controllers";

    #[test]
    fn a_user_is_told_to_use_sudo() {
        let (mut host, _dir) = fake(&[]);
        root(&host).assert(Level::Ok, &[]);
        host.is_root = false;
        root(&host).assert(Level::Failed, &["sudo"]);
    }

    #[test]
    fn an_old_kernel_fails() {
        let of = |release: &str| {
            let (host, _dir) = fake(&[("/proc/sys/kernel/osrelease", release)]);
            version(&host)
        };
        of("5.13.0-28-amd64\n").assert(Level::Failed, &["5.13.0-28", "boot Linux 5.14"]);
        of("5.14\n").assert(Level::Ok, &[]);
        of("6.1.0+rpt\n").assert(Level::Ok, &[]);
        of("").assert(Level::Failed, &["mount -t proc"]);
    }

    #[test]
    fn a_missing_or_disabled_namespace_is_named() {
        let (host, _dir) =
            fake(&[("/proc/self/ns/net", ""), ("/proc/self/ns/ipc", ""), ("/proc/sys/user/max_ipc_namespaces", "0\n")]);
        namespaces(&host, &NAMESPACES[..1]).assert(Level::Ok, &[]);
        namespaces(&host, &NAMESPACES).assert(Level::Failed, &["CONFIG_PID_NS=y"]);
        namespaces(&host, &NAMESPACES[2..]).assert(Level::Failed, &["sysctl -w user.max_ipc_namespaces"]);
    }

    #[test]
    fn only_another_user_namespace_than_the_first_fails() {
        let of = |map: &str| user_namespace(&fake(&[("/proc/self/uid_map", map)]).0);
        assert_eq!(of("         0          0 4294967295\n"), None);
        assert_eq!(user_namespace(&fake(&[]).0), None);
        for map in ["0 100000 65536\n", "0 0 1\n"] {
            of(map).unwrap().assert(Level::Failed, &["user namespace", "privileged"]);
        }
    }

    #[test]
    fn a_missing_filesystem_is_named_with_the_fix() {
        let known = "nodev\tproc\nnodev\tsysfs\nnodev\ttmpfs\nnodev\tmqueue\nnodev\tdevpts\n";
        let (mut host, _dir) = fake(&[("/proc/filesystems", known)]);
        filesystems(&host).assert(Level::Failed, &["modprobe -a overlay`"]);
        host.opens_filesystem = |name| name == "overlay";
        filesystems(&host).assert(Level::Ok, &[]);
    }

    fn cgroups_of(files: &[(&str, &str)]) -> Finding {
        let (host, _dir) = fake(files);
        cgroups(&host)
    }

    #[test]
    fn version_1_hierarchies_count_and_a_missing_one_is_named() {
        let line = |name: &&str| format!("35 30 0:30 / /sys/fs/cgroup/{name} rw - cgroup cgroup rw,{name}\n");
        let of = |names: &[&str]| cgroups_of(&[(UNIFIED.0, &names.iter().map(line).collect::<String>())]);
        of(&["cpu", "memory", "pids"]).assert(Level::Ok, &["v1"]);
        of(&["cpu", "memory"]).assert(Level::Failed, &["limits pids"]);
        of(&[]).assert(Level::Failed, &["mount -t cgroup2"]);
        cgroups_of(&[("/run/openrc/softlevel", "")]).assert(Level::Failed, &["rc-service cgroups start"]);
    }

    #[test]
    fn a_disabled_controller_is_enabled_on_the_command_line_and_not_by_mounting() {
        cgroups_of(&[UNIFIED, (LISTED, "cpu io memory pids\n")]).assert(Level::Ok, &["v2"]);
        let without = (LISTED, "cpu io pids\n");
        let disabled = ("/proc/cgroups", "cpu\t0\t80\t1\nmemory\t0\t81\t0\n");
        let raspberry = cgroups_of(&[UNIFIED, without, disabled, ("/boot/firmware/cmdline.txt", "")]);
        raspberry.assert(Level::Failed, &["`cgroup_enable=memory`", "/boot/firmware/cmdline.txt"]);
        assert!(!raspberry.fix.unwrap().contains("mount"));
        cgroups_of(&[UNIFIED, without]).assert(Level::Failed, &["update-grub"]);
        cgroups_of(&[UNIFIED, without, ("/proc/cgroups", "memory\t0\t8\t1\n")]).assert(Level::Failed, &["delegate"]);
    }

    #[test]
    fn a_read_only_hierarchy_fails() {
        let mount = (UNIFIED.0, "25 24 0:22 / /sys/fs/cgroup ro,nosuid - cgroup2 cgroup2 rw\n");
        cgroups_of(&[mount, (LISTED, "cpu memory pids\n")]).assert(Level::Failed, &["remount,rw /sys/fs/cgroup"]);
    }
}
