//! Seccomp profiles in the JSON of the OCI runtime specification, compiled to classic BPF.

use std::{collections::BTreeMap, io::Read, path::Path};

use nix::libc;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    emit::{
        ALLOW, ARGUMENTS_OFFSET, ERROR, JUMP, JUMP_AT_LEAST, JUMP_EQUAL, KILL_PROCESS, LOAD, LOAD_VALUE,
        by_architecture, instruction, verdict,
    },
    names::{self, Abi, COMPAT, FIRST_PRIVATE, MULTIPLEXERS, NATIVE},
};
use crate::runtime::capabilities;

/// The longest profile, in bytes.
const FILE_MAX: u64 = 1 << 20;
/// The kernel takes no longer filter.
const INSTRUCTIONS_MAX: usize = 4096;
/// Keeps every jump within a rule below 256 instructions.
const CONDITIONS_MAX: usize = 32;
/// Numbers from here on belong to the x32 ABI.
const FOREIGN_CALLS: u32 = 0x4000_0000;
/// They change how a filter is installed, not which calls it allows.
const FLAGS: [&str; 3] = ["SECCOMP_FILTER_FLAG_TSYNC", "SECCOMP_FILTER_FLAG_LOG", "SECCOMP_FILTER_FLAG_SPEC_ALLOW"];
const GO_ARCHITECTURE: &str = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };

const AND: u16 = 0x54;
const JUMP_ABOVE: u16 = 0x25;

/// A seccomp profile that has been read and checked.
#[derive(Debug, Clone)]
pub struct SeccompProfile(Document);

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    default_action: Action,
    default_errno_ret: Option<u16>,
    flags: Option<Vec<String>>,
    architectures: Option<Vec<String>>,
    arch_map: Option<Vec<Family>>,
    syscalls: Option<Vec<Rule>>,
}

/// Docker's form of `architectures`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Family {
    architecture: String,
    sub_architectures: Option<Vec<String>>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    #[serde(default)]
    names: Vec<String>,
    /// The older form of `names`.
    name: Option<String>,
    action: Action,
    errno_ret: Option<u16>,
    args: Option<Vec<Condition>>,
    includes: Option<Scope>,
    excludes: Option<Scope>,
}

/// Docker's extension: the containers and machines that a rule is, or is not, for.
#[derive(Debug, Clone, Default, Deserialize)]
struct Scope {
    caps: Option<Vec<String>>,
    arches: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Action {
    #[serde(rename = "SCMP_ACT_ALLOW")]
    Allow,
    #[serde(rename = "SCMP_ACT_LOG")]
    Log,
    #[serde(rename = "SCMP_ACT_TRACE")]
    Trace,
    #[serde(rename = "SCMP_ACT_ERRNO")]
    Errno,
    #[serde(rename = "SCMP_ACT_TRAP")]
    Trap,
    #[serde(rename = "SCMP_ACT_KILL", alias = "SCMP_ACT_KILL_THREAD")]
    KillThread,
    #[serde(rename = "SCMP_ACT_KILL_PROCESS")]
    KillProcess,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition {
    index: u32,
    #[serde(default)]
    value: u64,
    #[serde(default)]
    value_two: u64,
    op: Operator,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Operator {
    #[serde(rename = "SCMP_CMP_EQ")]
    Equal,
    #[serde(rename = "SCMP_CMP_NE")]
    NotEqual,
    #[serde(rename = "SCMP_CMP_LT")]
    Less,
    #[serde(rename = "SCMP_CMP_LE")]
    AtMost,
    #[serde(rename = "SCMP_CMP_GE")]
    AtLeast,
    #[serde(rename = "SCMP_CMP_GT")]
    Greater,
    #[serde(rename = "SCMP_CMP_MASKED_EQ")]
    MaskedEqual,
}

/// The conditions of a rule, and what the filter returns if they hold.
type Case = (Vec<Condition>, u32);

impl SeccompProfile {
    /// Reads a profile of at most 1 MiB from a regular file.
    pub fn load(path: &Path) -> Result<Self, String> {
        let read = || {
            if !std::fs::metadata(path)?.is_file() {
                return Err(std::io::Error::other("not a regular file"));
            }
            let mut text = Vec::new();
            std::fs::File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut text)?;
            if text.len() as u64 > FILE_MAX { Err(std::io::Error::other("larger than 1 MiB")) } else { Ok(text) }
        };
        let parsed = read().map_err(|error| error.to_string()).and_then(|text| Self::parse(&text));
        parsed.map_err(|why| format!("cannot load seccomp profile {:?}: {why}", path.display().to_string()))
    }

    /// Parses a profile. Calls that this architecture does not have are skipped, as other runtimes do.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let document: Document = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        if let Some(flag) = document.flags.iter().flatten().find(|flag| !FLAGS.contains(&flag.as_str())) {
            return Err(format!("flag {flag:?} is not supported"));
        }
        for rule in document.syscalls.iter().flatten() {
            let conditions = rule.args.as_deref().unwrap_or_default();
            if rule.names.is_empty() && rule.name.is_none() {
                return Err("a rule has no \"names\"".to_owned());
            }
            if conditions.len() > CONDITIONS_MAX || conditions.iter().any(|condition| condition.index > 5) {
                return Err(format!("a rule takes at most {CONDITIONS_MAX} \"args\", with an index from 0 to 5"));
            }
        }
        Ok(Self(document))
    }

    /// The profile for an OCI runtime, which knows none of Docker's extensions.
    pub(crate) fn to_oci(&self, held: u64) -> Value {
        let Document { default_action, default_errno_ret, syscalls, .. } = &self.0;
        let mut rules = Vec::new();
        for rule in syscalls.iter().flatten().filter(|rule| rule.applies(held)) {
            let names: Vec<_> = rule.names.iter().chain(&rule.name).collect();
            let args = rule.args.as_deref().unwrap_or_default();
            let mut entry = json!({ "names": names, "action": rule.action, "args": args });
            if let Some(errno) = rule.errno_ret {
                entry["errnoRet"] = json!(errno);
            }
            rules.push(entry);
        }
        let mut profile = json!({ "defaultAction": default_action, "syscalls": rules });
        if let Some(errno) = default_errno_ret {
            profile["defaultErrnoRet"] = json!(errno);
        }
        if self.lists_32_bit() {
            profile["architectures"] = json!([NATIVE.name, COMPAT.name]);
        }
        profile
    }

    fn lists_32_bit(&self) -> bool {
        let families = self.0.arch_map.iter().flatten().filter(|family| family.architecture == NATIVE.name);
        let mapped = families.flat_map(|family| family.sub_architectures.iter().flatten());
        self.0.architectures.iter().flatten().chain(mapped).any(|name| name == COMPAT.name)
    }

    /// The filter for a container with these capabilities. If both architectures do not fit, it is for the node's own.
    pub(crate) fn compile(&self, held: u64) -> Result<Vec<u64>, String> {
        let filter = |abis: &[Abi]| {
            let sections = abis.iter().map(|abi| Some((abi.audit, self.section(*abi, held)?)));
            Some(by_architecture(sections.collect::<Option<Vec<_>>>()?)).filter(|code| code.len() <= INSTRUCTIONS_MAX)
        };
        let both = self.lists_32_bit().then(|| filter(&[NATIVE, COMPAT])).flatten();
        both.or_else(|| filter(&[NATIVE]))
            .ok_or_else(|| format!("the seccomp profile needs more than {INSTRUCTIONS_MAX} instructions"))
    }

    /// The rules by the number of their call. A multiplexer gets those of the calls that it stands for too, or it would
    /// be a way around them.
    fn calls(&self, abi: Abi, held: u64) -> BTreeMap<u32, Vec<Case>> {
        let numbers = BTreeMap::from_iter(abi.calls().map(|(number, name)| (name, number)));
        let multiplexed = BTreeMap::from_iter(MULTIPLEXERS.iter().flat_map(|(multiplexer, calls)| {
            let number = numbers.get(multiplexer);
            names::numbered(0, calls).filter_map(move |(selector, name)| Some((name, (*number?, selector))))
        }));
        let mut calls: BTreeMap<u32, Vec<Case>> = BTreeMap::new();
        for rule in self.0.syscalls.iter().flatten().filter(|rule| rule.applies(held)) {
            let (conditions, result) = (rule.args.as_deref().unwrap_or_default(), rule.action.result(rule.errno_ret));
            for name in rule.names.iter().chain(&rule.name).map(String::as_str) {
                if let Some(number) = numbers.get(name) {
                    calls.entry(*number).or_default().push((conditions.to_vec(), result));
                }
                // Its arguments lie in memory. So a condition is taken to hold if the rule refuses, and else to fail.
                if let Some((number, selector)) = multiplexed.get(name)
                    && (conditions.is_empty() || rule.action.denies())
                {
                    let selects =
                        Condition { index: 0, value: 0xffff, value_two: (*selector).into(), op: Operator::MaskedEqual };
                    calls.entry(*number).or_default().push((vec![selects], result));
                }
            }
        }
        calls
    }

    /// The code for one architecture; `None` if it is too long.
    fn section(&self, abi: Abi, held: u64) -> Option<Vec<u64>> {
        let Document { default_action, default_errno_ret, .. } = &self.0;
        let (default, calls) = (default_action.result(*default_errno_ret), self.calls(abi, held));
        let mut code = vec![instruction(JUMP_AT_LEAST, 0, 1, FOREIGN_CALLS), verdict(KILL_PROCESS)];
        for (number, cases) in &calls {
            let body = decide(cases, default, abi)?;
            match u8::try_from(body.len()) {
                Ok(distance) => code.push(instruction(JUMP_EQUAL, 0, distance, *number)),
                Err(_) => code.extend([
                    instruction(JUMP_EQUAL, 1, 0, *number),
                    instruction(JUMP, 0, 0, u32::try_from(body.len()).unwrap_or(u32::MAX)),
                ]),
            }
            code.extend(body);
        }
        if let Some((last, _)) = calls.range(..FIRST_PRIVATE).next_back().filter(|_| default_action.denies()) {
            // As with runc, calls newer than the profile look absent, so that programs fall back to older ones.
            code.push(instruction(JUMP_ABOVE, 0, 1, *last));
            code.push(verdict(ERROR | libc::ENOSYS.cast_unsigned()));
        }
        code.push(verdict(default));
        Some(code)
    }
}

impl Action {
    fn denies(self) -> bool {
        !matches!(self, Self::Allow | Self::Log | Self::Trace)
    }

    fn result(self, errno: Option<u16>) -> u32 {
        let errno = errno.map_or(libc::EPERM.cast_unsigned(), u32::from);
        match self {
            Self::Allow => ALLOW,
            Self::Log => libc::SECCOMP_RET_LOG,
            Self::Trace => libc::SECCOMP_RET_TRACE | errno,
            Self::Errno => ERROR | errno,
            Self::Trap => libc::SECCOMP_RET_TRAP,
            Self::KillThread => libc::SECCOMP_RET_KILL_THREAD,
            Self::KillProcess => KILL_PROCESS,
        }
    }
}

impl Rule {
    fn applies(&self, held: u64) -> bool {
        let holds =
            |name: &String| capabilities::bit(name.trim_start_matches("CAP_")).is_some_and(|bit| held & bit != 0);
        let is_here = |arches: &[String]| arches.iter().any(|name| name == GO_ARCHITECTURE);
        let included = self.includes.as_ref().is_none_or(|scope| {
            scope.caps.iter().flatten().all(holds)
                && scope.arches.as_deref().is_none_or(|arches| arches.is_empty() || is_here(arches))
        });
        let excluded = self.excludes.as_ref().is_some_and(|scope| {
            scope.caps.iter().flatten().any(holds) || scope.arches.as_deref().is_some_and(is_here)
        });
        included && !excluded
    }
}

/// The code for one call; `None` if it is too long. As with libseccomp, a rule that repeats the default is void, and
/// one without conditions wins over those with.
fn decide(cases: &[Case], default: u32, abi: Abi) -> Option<Vec<u64>> {
    let rules = cases.iter().map(|(conditions, result)| (conditions, *result));
    let rules = rules.filter(|(_, result)| *result != default);
    if let Some((_, result)) = rules.clone().find(|(conditions, _)| conditions.is_empty()) {
        return Some(vec![verdict(result)]);
    }
    let mut code = Vec::new();
    for (conditions, result) in rules {
        // All conditions must hold; but as with runc, any one is enough where an argument has several.
        let repeats = (0..6).any(|index| conditions.iter().filter(|condition| condition.index == index).count() > 1);
        for group in conditions.chunks(if repeats { 1 } else { conditions.len() }) {
            let mut block = vec![verdict(result)];
            for condition in group {
                block.splice(0..0, condition.test(u8::try_from(block.len()).ok()?, abi));
            }
            code.extend(block);
        }
        if code.len() > INSTRUCTIONS_MAX {
            return None;
        }
    }
    code.push(verdict(default));
    Some(code)
}

impl Condition {
    /// Code that falls through if the condition holds, and else skips `skip` further instructions. The two halves of
    /// the 64-bit argument are compared one after the other, the upper one first. For a 32-bit program both
    /// upper halves count as zero.
    fn test(self, skip: u8, abi: Abi) -> Vec<u64> {
        let upper = |value: u64| if abi.is_32_bit { 0 } else { value >> 32 };
        let halves = |value: u64| [upper(value), value & 0xffff_ffff].map(|half| u32::try_from(half).unwrap_or(0));
        let [high, low] = halves(self.value);
        let load = |half: u32| instruction(LOAD, 0, 0, ARGUMENTS_OFFSET + 8 * self.index + half);
        let (load_high, load_low) = (if abi.is_32_bit { instruction(LOAD_VALUE, 0, 0, 0) } else { load(4) }, load(0));
        let (comparison, holds) = match self.op {
            Operator::Equal => (JUMP_EQUAL, true),
            Operator::NotEqual => (JUMP_EQUAL, false),
            Operator::Greater => (JUMP_ABOVE, true),
            Operator::AtMost => (JUMP_ABOVE, false),
            Operator::AtLeast => (JUMP_AT_LEAST, true),
            Operator::Less => (JUMP_AT_LEAST, false),
            Operator::MaskedEqual => {
                let [wanted_high, wanted_low] = halves(self.value_two & self.value);
                return vec![
                    load_high,
                    instruction(AND, 0, 0, high),
                    instruction(JUMP_EQUAL, 0, skip + 3, wanted_high),
                    load_low,
                    instruction(AND, 0, 0, low),
                    instruction(JUMP_EQUAL, 0, skip, wanted_low),
                ];
            }
        };
        // Where to go from the last instruction when the comparison is true, and when it is false.
        let (yes, no) = if holds { (0, skip) } else { (skip, 0) };
        let mut code = vec![load_high];
        if comparison != JUMP_EQUAL {
            code.push(instruction(JUMP_ABOVE, yes + 3, 0, high));
        }
        code.extend([instruction(JUMP_EQUAL, 0, no + 2, high), load_low, instruction(comparison, yes, no, low)]);
        code
    }
}

#[cfg(test)]
mod tests {
    use super::{super::emit::testing::run, *};

    const EPERM: u32 = ERROR | 1;
    const ARCHITECTURE: u32 = NATIVE.audit;

    fn compile(profile: &Value, held: u64) -> Result<Vec<u64>, String> {
        SeccompProfile::parse(profile.to_string().as_bytes())?.compile(held)
    }

    fn allowing(rules: Value) -> Value {
        json!({ "defaultAction": "SCMP_ACT_ERRNO", "syscalls": rules })
    }

    #[test]
    fn listed_calls_get_their_action_and_the_others_the_default() {
        let rules = json!([
            { "names": ["read", "no_such_call", "openat2"], "action": "SCMP_ACT_ALLOW" },
            { "name": "mkdirat", "action": "SCMP_ACT_ERRNO", "errnoRet": 13 },
            { "names": ["mount"], "action": "SCMP_ACT_ALLOW", "includes": { "caps": ["CAP_SYS_ADMIN"] } },
        ]);
        let code = compile(&allowing(rules.clone()), 0).unwrap();
        for (call, expect) in [
            (libc::SYS_read, ALLOW),
            (libc::SYS_write, EPERM),
            (libc::SYS_mkdirat, ERROR | 13),
            (libc::SYS_mount, EPERM),
            (libc::SYS_faccessat2, ERROR | 38),
            (0x4000_0000, KILL_PROCESS),
        ] {
            assert_eq!(run(&code, ARCHITECTURE, call, 0), expect, "{call}");
        }
        assert_eq!(run(&code, COMPAT.audit, libc::SYS_read, 0), KILL_PROCESS);
        assert_eq!(run(&compile(&allowing(rules), u64::MAX).unwrap(), ARCHITECTURE, libc::SYS_mount, 0), ALLOW);
    }

    #[test]
    fn arguments_are_compared_in_all_64_bits() {
        let values = [0, 5, 6, 1 << 32, (1 << 32) + 5, (2 << 32) + 4, u64::MAX];
        for (value, argument) in values.into_iter().flat_map(|value| values.map(|argument| (value, argument))) {
            for (op, holds) in [
                ("EQ", argument == value),
                ("NE", argument != value),
                ("LT", argument < value),
                ("LE", argument <= value),
                ("GE", argument >= value),
                ("GT", argument > value),
                ("MASKED_EQ", argument & value == 4 & value),
            ] {
                let args = json!([{ "index": 0, "value": value, "valueTwo": 4, "op": format!("SCMP_CMP_{op}") }]);
                let rules = json!([{ "names": ["read"], "action": "SCMP_ACT_ALLOW", "args": args }]);
                let found = run(&compile(&allowing(rules), 0).unwrap(), ARCHITECTURE, libc::SYS_read, argument);
                assert_eq!(found, if holds { ALLOW } else { EPERM }, "{argument} {op} {value}");
            }
        }
    }

    #[test]
    fn conditions_on_different_arguments_must_all_hold() {
        let equal = |index: u32, value: u64| json!({ "index": index, "value": value, "op": "SCMP_CMP_EQ" });
        for (second, expect) in [(equal(1, 0), ALLOW), (equal(1, 1), EPERM), (equal(0, 8), ALLOW)] {
            let rules = json!([{ "names": ["read"], "action": "SCMP_ACT_ALLOW", "args": [equal(0, 7), second] }]);
            assert_eq!(
                run(&compile(&allowing(rules), 0).unwrap(), ARCHITECTURE, libc::SYS_read, 7),
                expect,
                "{second}"
            );
        }
    }

    #[test]
    fn programs_of_32_bits_get_the_same_rules_if_the_profile_lists_them() {
        let args = json!([{ "index": 0, "value": 5, "op": "SCMP_CMP_EQ" }]);
        let rules = json!([{ "names": ["read"], "action": "SCMP_ACT_ERRNO", "args": args }]);
        let family = json!([{ "architecture": NATIVE.name, "subArchitectures": [COMPAT.name] }]);
        for (key, value) in [("architectures", json!([NATIVE.name, COMPAT.name])), ("archMap", family)] {
            let mut profile = json!({ "defaultAction": "SCMP_ACT_ALLOW", key: value, "syscalls": rules });
            let (code, read) = (compile(&profile, 0).unwrap(), COMPAT.number("read").unwrap());
            let found = [4, 5, 1 << 32 | 5].map(|first| run(&code, COMPAT.audit, read, first));
            assert_eq!(found, [ALLOW, EPERM, EPERM], "{key}");
            profile["syscalls"] = json!(vec![&rules[0]; 500]);
            assert_eq!(run(&compile(&profile, 0).unwrap(), COMPAT.audit, read, 4), KILL_PROCESS, "only one fits");
        }
    }

    #[test]
    fn a_multiplexer_is_no_way_around_a_rule() {
        let args = json!([{ "index": 0, "value": 2, "op": "SCMP_CMP_EQ" }]);
        for (default, action, expected) in [
            ("SCMP_ACT_ALLOW", "SCMP_ACT_ERRNO", [EPERM, EPERM, ALLOW, EPERM]),
            ("SCMP_ACT_ERRNO", "SCMP_ACT_ALLOW", [EPERM, ALLOW, EPERM, ALLOW]),
        ] {
            let rules = json!([
                { "names": ["socket"], "action": action, "args": args },
                { "names": ["bind", "shmget"], "action": action },
            ]);
            let profile = json!({ "defaultAction": default, "syscalls": rules }).to_string();
            let section = SeccompProfile::parse(profile.as_bytes()).unwrap().section(names::X86, 0).unwrap();
            let code = by_architecture([(7, section)]);
            let calls = [("socketcall", 1), ("socketcall", 2), ("socketcall", 3), ("ipc", 1 << 16 | 23)];
            assert_eq!(calls.map(|(name, first)| run(&code, 7, names::X86.number(name).unwrap(), first)), expected);
        }
    }

    #[test]
    fn broken_profiles_are_refused() {
        let rule = |index: u32| {
            let args = json!([{ "index": index, "value": 1, "op": "SCMP_CMP_EQ" }]);
            json!({ "names": ["read"], "action": "SCMP_ACT_ALLOW", "args": args })
        };
        for (profile, word) in [
            (json!({}), "defaultAction"),
            (json!({ "defaultAction": "SCMP_ACT_NOTIFY" }), "SCMP_ACT_NOTIFY"),
            (json!({ "defaultAction": "SCMP_ACT_ALLOW", "flags": ["ODD"] }), "ODD"),
            (allowing(json!([{ "action": "SCMP_ACT_ALLOW" }])), "names"),
            (allowing(json!([rule(6)])), "index"),
            (allowing(json!(vec![rule(0); 1000])), "4096"),
        ] {
            let error = compile(&profile, 0).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
        assert!(SeccompProfile::load(Path::new("/dev/zero")).unwrap_err().contains("regular file"));
    }
}
