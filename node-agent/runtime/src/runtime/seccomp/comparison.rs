//! Compares the default filter with containerd's default profile, on all four architectures whatever this one is.
//!
//! The record is of containerd 2.3.4 (`contrib/seccomp/seccomp_default.go`). It lists what that profile refuses, while
//! the filter is made from lists of what is allowed. A call that is added to the tables of numbers therefore fails this
//! test until it is either allowed or recorded here.

use nix::libc;

use super::{
    capabilities,
    emit::{ALLOW, ERROR, testing::run},
    filter,
    names::{AARCH64, ARM, X86, X86_64},
};

/// Refused whatever the capabilities are.
const NEVER: &str = "\
    _sysctl add_key afs_syscall bdflush break create_module file_getattr file_setattr ftime get_kernel_syms get_tls \
    getpmsg gtty idle io_uring_enter io_uring_register io_uring_setup kexec_file_load kexec_load keyctl lock \
    migrate_pages move_pages mpx nfsservctl nice oldfstat oldlstat oldolduname oldstat olduname open_tree_attr \
    pciconfig_iobase pciconfig_read pciconfig_write pivot_root prof profil putpmsg query_module readdir request_key \
    security sgetmask sigaction signal sigpending sigsuspend ssetmask stty swapoff swapon sysfs tuxcall ulimit uselib \
    userfaultfd usr26 usr32 ustat vm86 vm86old vserver";

/// Refused without one of these capabilities.
const UNLESS: &str = "\
    acct=SYS_PACCT bpf=BPF,SYS_ADMIN chroot=SYS_CHROOT clock_settime=SYS_TIME clock_settime64=SYS_TIME \
    clone3=SYS_ADMIN delete_module=SYS_MODULE fanotify_init=SYS_ADMIN finit_module=SYS_MODULE fsconfig=SYS_ADMIN \
    fsmount=SYS_ADMIN fsopen=SYS_ADMIN fspick=SYS_ADMIN get_mempolicy=SYS_NICE init_module=SYS_MODULE ioperm=SYS_RAWIO \
    iopl=SYS_RAWIO kcmp=SYS_PTRACE lookup_dcookie=SYS_ADMIN mbind=SYS_NICE mount=SYS_ADMIN mount_setattr=SYS_ADMIN \
    move_mount=SYS_ADMIN open_by_handle_at=DAC_READ_SEARCH open_tree=SYS_ADMIN perf_event_open=PERFMON,SYS_ADMIN \
    pidfd_getfd=SYS_PTRACE process_madvise=SYS_PTRACE quotactl=SYS_ADMIN quotactl_fd=SYS_ADMIN reboot=SYS_BOOT \
    set_mempolicy=SYS_NICE set_mempolicy_home_node=SYS_NICE setdomainname=SYS_ADMIN sethostname=SYS_ADMIN \
    setns=SYS_ADMIN settimeofday=SYS_TIME stime=SYS_TIME syslog=SYSLOG,SYS_ADMIN umount=SYS_ADMIN umount2=SYS_ADMIN \
    unshare=SYS_ADMIN vhangup=SYS_TTY_CONFIG";

/// What a container without capabilities may pass as the first argument, and examples of what it may not.
const ARGUMENTS: [(&str, &[u64], &[u64]); 3] = [
    ("clone", &[17, 0x3d_0f00], &[1 << 17, 1 << 25, 1 << 26, 1 << 27, 1 << 28, 1 << 29, 1 << 30]),
    ("personality", &[0, 8, 0x2_0000, 0x2_0008, 0xffff_ffff], &[1, 0x4_0000]),
    ("socket", &[1, 2, 10, 16, 37, 39, 41, 44], &[38, 40]),
];

#[test]
fn the_same_calls_are_allowed_as_by_containerd() {
    let unless = Vec::from_iter(UNLESS.split(' ').map(|entry| entry.split_once('=').unwrap()));
    for abis in [[X86_64, X86], [AARCH64, ARM]] {
        for held in (0..=40).map(|number| 1 << number) {
            let code = filter(&abis, held, false);
            let holds = |any: &str| any.split(',').any(|name| capabilities::bit(name) == Some(held));
            for (abi, (number, name)) in abis.iter().flat_map(|abi| abi.calls().map(move |call| (abi, call))) {
                let is_refused = NEVER.split(' ').any(|never| never == name)
                    || unless.iter().any(|(call, any)| *call == name && !holds(any));
                let found = run(&code, abi.audit, number.into(), 0);
                let is_error = found & !0xffff == ERROR;
                assert!(if is_refused { is_error } else { found == ALLOW }, "{name} on {} with {held:#x}", abi.name);
            }
        }
    }
}

#[test]
fn the_same_arguments_are_allowed_as_by_containerd() {
    for abi in [X86_64, X86, AARCH64, ARM] {
        let code = filter(&[abi], 0, false);
        for (name, allowed, refused) in ARGUMENTS {
            for (values, expected) in [(allowed, ALLOW), (refused, ERROR | libc::EPERM.cast_unsigned())] {
                // The kernel ignores the upper half of these arguments, so it must not help.
                for value in values.iter().flat_map(|value| [*value, value | 1 << 32]) {
                    let found = run(&code, abi.audit, abi.number(name).unwrap(), value);
                    assert_eq!(found, expected, "{name}({value:#x}) on {}", abi.name);
                }
            }
        }
        for number in [abi.number("clone3").unwrap(), 999] {
            assert_eq!(run(&code, abi.audit, number, 0), ERROR | libc::ENOSYS.cast_unsigned());
        }
    }
}
