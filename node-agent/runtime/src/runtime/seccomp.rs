//! The default seccomp profile, which allows the same system calls as other runtimes. Calls that need a capability are
//! allowed with it. Unlisted calls get EPERM, and newer ones get ENOSYS so that programs fall back. A call for another
//! architecture kills the process.

mod emit;
mod lists;
mod names;
mod profile;

use nix::libc;
use serde_json::{Value, json};

use super::capabilities;
use emit::{Answer, Rule};
pub use profile::SeccompProfile;

/// Bits of clone(2)'s flags that make namespaces.
const NAMESPACE_FLAGS: u32 = 0x7e02_0000;
/// Address family of sockets to the hypervisor.
const AF_VSOCK: u32 = 40;
/// Personalities: Linux, 32 bit, and both with a fixed address space layout; the last only asks.
const PERSONALITIES: [u32; 5] = [0x0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// The default filter for a container with these capabilities, one instruction per number.
pub(crate) fn default_filter(held: u64) -> Vec<u64> {
    emit::program(default_rules(held), Answer::Error(libc::EPERM), Answer::Error(libc::ENOSYS))
}

/// The same rules for an OCI runtime.
pub(crate) fn default_profile(held: u64) -> Value {
    let (rules, mut syscalls) = (default_rules(held), Vec::new());
    for (number, name) in names::all() {
        let Some(rule) = rules.iter().find(|rule| rule.number == number) else { continue };
        let allow_if = |index: u32, op: &str, value: u32| json!({ "names": [name], "action": "SCMP_ACT_ALLOW", "args": [{ "index": index, "op": op, "value": value }] });
        syscalls.extend(match rule.answer {
            Answer::Allow => vec![json!({ "names": [name], "action": "SCMP_ACT_ALLOW" })],
            Answer::Error(errno) => vec![json!({ "names": [name], "action": "SCMP_ACT_ERRNO", "errnoRet": errno })],
            Answer::AllowWithout { argument, bits } => vec![allow_if(argument, "SCMP_CMP_MASKED_EQ", bits)],
            Answer::AllowOnly { argument, values } => {
                values.iter().map(|value| allow_if(argument, "SCMP_CMP_EQ", *value)).collect()
            }
            Answer::AllowExcept { argument, value } => vec![allow_if(argument, "SCMP_CMP_NE", value)],
        });
    }
    json!({ "defaultAction": "SCMP_ACT_ERRNO", "syscalls": syscalls })
}

fn default_rules(held: u64) -> Vec<Rule> {
    let mut rules: Vec<Rule> =
        lists::ALWAYS.iter().chain(lists::OLD).map(|call| Rule::new(*call, Answer::Allow)).collect();
    let holds = |name: &str| capabilities::bit(name).is_some_and(|bit| held & bit != 0);
    for (name, calls) in lists::WITH_CAPABILITY {
        if holds(name) {
            rules.extend(calls.iter().map(|call| Rule::new(*call, Answer::Allow)));
        }
    }
    if !holds("SYS_ADMIN") {
        rules.push(Rule::new(libc::SYS_clone, Answer::AllowWithout { argument: 0, bits: NAMESPACE_FLAGS }));
        // Its flags lie in memory, where a filter cannot see them; libraries fall back to clone.
        rules.push(Rule::new(libc::SYS_clone3, Answer::Error(libc::ENOSYS)));
    }
    rules.push(Rule::new(libc::SYS_personality, Answer::AllowOnly { argument: 0, values: &PERSONALITIES }));
    rules.push(Rule::new(libc::SYS_socket, Answer::AllowExcept { argument: 0, value: AF_VSOCK }));
    rules
}

#[cfg(test)]
mod tests {
    use super::{emit::testing::run, *};

    const ALLOW: u32 = 0x7fff_0000;
    const ERROR: u32 = 0x0005_0000;

    fn check(held: u64, call: i64, first: u64, expect: u32) {
        let found = run(&default_filter(held), emit::ARCHITECTURE, call, first);
        assert_eq!(found, expect, "call {call} with {first:#x}, capabilities {held:#x}");
    }

    #[test]
    fn ordinary_calls_pass_and_dangerous_ones_do_not() {
        let (eperm, enosys) = (ERROR | libc::EPERM.cast_unsigned(), ERROR | libc::ENOSYS.cast_unsigned());
        for call in [libc::SYS_read, libc::SYS_execve, libc::SYS_futex, libc::SYS_openat, libc::SYS_statx] {
            check(0, call, 0, ALLOW);
        }
        for call in [libc::SYS_mount, libc::SYS_unshare, libc::SYS_kexec_load, libc::SYS_add_key, libc::SYS_bpf] {
            check(0, call, 0, eperm);
        }
        check(0, libc::SYS_clone3, 0, enosys);
        check(0, 9_999, 0, enosys);
        check(0, libc::SYS_clone, 17, ALLOW);
        check(0, libc::SYS_clone, 0x1000_0011, eperm);
        check(0, libc::SYS_personality, 0x2_0000, ALLOW);
        check(0, libc::SYS_personality, 0x4_0000, eperm);
        check(0, libc::SYS_socket, 2, ALLOW);
        check(0, libc::SYS_socket, 40, eperm);
    }

    #[test]
    fn a_capability_opens_its_calls() {
        let admin = capabilities::bit("SYS_ADMIN").unwrap();
        for call in [libc::SYS_mount, libc::SYS_clone, libc::SYS_clone3, libc::SYS_unshare] {
            check(admin, call, 0x1000_0000, ALLOW);
        }
        check(capabilities::bit("SYS_CHROOT").unwrap(), libc::SYS_chroot, 0, ALLOW);
    }

    #[test]
    fn an_oci_runtime_gets_the_same_rules() {
        for held in [0, u64::MAX] {
            let profile = SeccompProfile::parse(default_profile(held).to_string().as_bytes()).unwrap();
            let again = SeccompProfile::parse(profile.to_oci(held).to_string().as_bytes()).unwrap();
            let (own, passed) = (default_filter(held), again.compile(held).unwrap());
            for (number, name) in names::all() {
                for first in [0, 8, 40, 0x1000_0011] {
                    let allows = |filter: &[u64]| run(filter, emit::ARCHITECTURE, i64::from(number), first) == ALLOW;
                    assert_eq!(allows(&passed), allows(&own), "{name} with {first:#x}");
                }
            }
        }
    }

    #[test]
    fn foreign_architectures_end_the_process() {
        assert_eq!(run(&default_filter(0), 0x4000_0003, 3, 0), 0x8000_0000);
    }

    #[test]
    fn the_filter_is_short() {
        let len = default_filter(0).len();
        assert!(len < 250, "{len} instructions; the kernel walks them for every call number at install");
    }
}
