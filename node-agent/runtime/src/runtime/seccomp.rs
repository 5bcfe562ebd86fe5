//! The default seccomp profile, which allows the same system calls as containerd's, to 32-bit programs too. Calls that
//! need a capability are allowed with it. Unlisted calls get EPERM, and newer ones get ENOSYS so that programs fall
//! back.

#[cfg(test)]
mod comparison;
mod emit;
mod lists;
mod names;
mod profile;

use std::collections::BTreeMap;

use nix::libc;
use serde_json::{Value, json};

use super::capabilities;
use emit::{Answer, Rule};
use names::{Abi, COMPAT, NATIVE};
pub use profile::SeccompProfile;

/// Bits of clone(2)'s flags that make namespaces.
const NAMESPACE_FLAGS: u32 = 0x7e02_0000;
/// The address families of the kernel's cryptography and of sockets to the hypervisor, in ascending order.
const REFUSED_FAMILIES: [u32; 2] = [38, 40];
/// Above every address family.
const FAMILIES_END: u32 = 64;
/// Personalities: Linux, 32 bit, and both with a fixed address space layout; the last only asks.
const PERSONALITIES: [u32; 5] = [0x0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// The default filter for a container with these capabilities, one instruction per number.
pub(crate) fn default_filter(held: u64, refuse_socketcall: bool) -> Vec<u64> {
    filter(&[NATIVE, COMPAT], held, refuse_socketcall)
}

fn filter(abis: &[Abi], held: u64, refuse_socketcall: bool) -> Vec<u64> {
    let answers = default_answers(held, refuse_socketcall);
    emit::by_architecture(abis.iter().map(|abi| {
        let rules = abi.calls().filter_map(|(number, name)| Some(Rule { number, answer: *answers.get(name)? }));
        (abi.audit, emit::section(rules.collect(), Answer::Error(libc::EPERM), Answer::Error(libc::ENOSYS)))
    }))
}

/// The same rules for an OCI runtime.
pub(crate) fn default_profile(held: u64, refuse_socketcall: bool) -> Value {
    let (mut allowed, mut syscalls) = (Vec::new(), Vec::new());
    for (name, answer) in default_answers(held, refuse_socketcall) {
        let allow_if = |index: u32, op: &str, value: u32| {
            let args = json!([{ "index": index, "op": op, "value": value }]);
            json!({ "names": [name], "action": "SCMP_ACT_ALLOW", "args": args })
        };
        match answer {
            Answer::Allow => allowed.push(name),
            // Before the rules for `socket`, from which libseccomp derives one that allows `socketcall`.
            Answer::Error(errno) => {
                syscalls.insert(0, json!({ "names": [name], "action": "SCMP_ACT_ERRNO", "errnoRet": errno }))
            }
            Answer::AllowWithout { argument, bits } => syscalls.push(allow_if(argument, "SCMP_CMP_MASKED_EQ", bits)),
            Answer::AllowOnly { argument, values } => {
                syscalls.extend(values.iter().map(|value| allow_if(argument, "SCMP_CMP_EQ", *value)));
            }
            // An OCI runtime compares all 64 bits, and the kernel reads 32. So no rule may be open at its upper end.
            Answer::AllowExcept { argument, values } => {
                syscalls.push(allow_if(argument, "SCMP_CMP_LT", values[0]));
                let others = (values[0]..FAMILIES_END).filter(|value| !values.contains(value));
                syscalls.extend(others.map(|value| allow_if(argument, "SCMP_CMP_EQ", value)));
            }
        }
    }
    syscalls.push(json!({ "names": allowed, "action": "SCMP_ACT_ALLOW" }));
    json!({ "defaultAction": "SCMP_ACT_ERRNO", "architectures": [NATIVE.name, COMPAT.name], "syscalls": syscalls })
}

fn default_answers(held: u64, refuse_socketcall: bool) -> BTreeMap<&'static str, Answer> {
    let mut answers = BTreeMap::from([
        ("clone", Answer::AllowWithout { argument: 0, bits: NAMESPACE_FLAGS }),
        // Its flags lie in memory, where a filter cannot see them; libraries fall back to clone.
        ("clone3", Answer::Error(libc::ENOSYS)),
        ("personality", Answer::AllowOnly { argument: 0, values: &PERSONALITIES }),
        ("socket", Answer::AllowExcept { argument: 0, values: &REFUSED_FAMILIES }),
    ]);
    let holds = |name: &str| capabilities::bit(name).is_some_and(|bit| held & bit != 0);
    let opened = lists::WITH_CAPABILITY.iter().filter(|(name, _)| holds(name)).map(|(_, calls)| *calls);
    let allowed = [lists::ALWAYS, lists::ALWAYS_32_BIT].into_iter().chain(opened).flat_map(|list| list.split(' '));
    answers.extend(allowed.map(|name| (name, Answer::Allow)));
    if refuse_socketcall {
        // Its arguments lie in memory too. An OCI runtime would skip a rule with the default error.
        answers.insert("socketcall", Answer::Error(libc::ENOSYS));
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::{emit::testing::run, *};

    const ALLOW: u32 = 0x7fff_0000;
    const ERROR: u32 = 0x0005_0000;

    fn check(held: u64, call: i64, first: u64, expect: u32) {
        let found = run(&default_filter(held, false), NATIVE.audit, call, first);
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
            let profile = SeccompProfile::parse(default_profile(held, false).to_string().as_bytes()).unwrap();
            let again = SeccompProfile::parse(profile.to_oci(held).to_string().as_bytes()).unwrap();
            let (own, passed) = (default_filter(held, false), again.compile(held).unwrap());
            for (abi, (number, name)) in
                [NATIVE, COMPAT].iter().flat_map(|abi| abi.calls().map(move |call| (abi, call)))
            {
                for first in [0, 8, 38, 39, 40, 44, 0x1000_0011, 1 << 32 | 40] {
                    // No such family exists, so the kernel refuses it if the filter does not.
                    if name == "socket" && first == 0x1000_0011 {
                        continue;
                    }
                    let allows = |filter: &[u64]| run(filter, abi.audit, i64::from(number), first) == ALLOW;
                    assert_eq!(allows(&passed), allows(&own), "{name} with {first:#x}");
                }
            }
        }
    }

    #[test]
    fn foreign_architectures_end_the_process() {
        assert_eq!(run(&default_filter(0, false), 0x4000_0008, 3, 0), 0x8000_0000);
    }

    #[test]
    fn the_filter_is_short() {
        let len = default_filter(0, false).len();
        assert!(len < 500, "{len} instructions; the kernel walks them for every call number at install");
    }
}
