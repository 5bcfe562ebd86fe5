//! Device access control: an allow list on cgroup v1, a BPF program on v2.

use std::{fs, io, os::fd::AsFd, path::Path};

use sys::bpf;

use super::Version;
use crate::resources::BlockDevice;

/// The kinds of access, as the kernel passes them to the program.
const MAKE: i32 = 1;
const READ: i32 = 2;
const WRITE: i32 = 4;
const ALL: i32 = 7;

/// Access to devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeviceAccess<'a> {
    /// What the parent group has.
    Inherited,
    /// Only devices that are harmless in every container, and these.
    Container(&'a [AllowedDevice]),
}

/// A block volume, or a device that was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AllowedDevice {
    pub(crate) block: bool,
    pub(crate) major: u32,
    pub(crate) minor: u32,
    pub(crate) read: bool,
    pub(crate) write: bool,
}

impl From<BlockDevice> for AllowedDevice {
    fn from(volume: BlockDevice) -> Self {
        Self { block: true, major: volume.major, minor: volume.minor, read: true, write: !volume.read_only }
    }
}

#[derive(Clone, Copy)]
struct Rule {
    kind: char,
    /// `None` is any.
    major: Option<u32>,
    minor: Option<u32>,
    allowed: i32,
}

const fn any(kind: char) -> Rule {
    Rule { kind, major: None, minor: None, allowed: MAKE }
}

const fn character(major: u32, minor: Option<u32>) -> Rule {
    Rule { kind: 'c', major: Some(major), minor, allowed: ALL }
}

/// As with runc, every container may open null, zero, full, random, urandom, tty, ptmx, tun and pseudo terminals.
/// A node of any other device can be made (the capability decides that) but not opened.
const CONTAINER: [Rule; 11] = [
    any('c'),
    any('b'),
    character(1, Some(3)),
    character(1, Some(5)),
    character(1, Some(7)),
    character(1, Some(8)),
    character(1, Some(9)),
    character(5, Some(0)),
    character(5, Some(2)),
    character(10, Some(200)),
    character(136, None),
];

fn rules(devices: &[AllowedDevice]) -> Vec<Rule> {
    let devices = devices.iter().map(|device| {
        let (read, write) = (if device.read { READ } else { 0 }, if device.write { WRITE } else { 0 });
        let kind = if device.block { 'b' } else { 'c' };
        Rule { kind, major: Some(device.major), minor: Some(device.minor), allowed: MAKE | read | write }
    });
    CONTAINER.into_iter().chain(devices).collect()
}

pub(super) fn limit(folder: &Path, access: DeviceAccess, version: Version) -> io::Result<()> {
    match (access, version) {
        (DeviceAccess::Inherited, _) => Ok(()),
        (DeviceAccess::Container(devices), Version::V1) => {
            fs::write(folder.join("devices.deny"), "a")?;
            rules(devices).iter().try_for_each(|rule| fs::write(folder.join("devices.allow"), line(rule)))
        }
        (DeviceAccess::Container(devices), Version::V2) => {
            bpf::attach_device_program(&program(&rules(devices)), fs::File::open(folder)?.as_fd())
        }
    }
}

fn line(rule: &Rule) -> String {
    let number = |number: Option<u32>| number.map_or("*".to_owned(), |number| number.to_string());
    let letters = [(READ, 'r'), (WRITE, 'w'), (MAKE, 'm')].into_iter();
    let access: String = letters.filter(|(bit, _)| rule.allowed & bit != 0).map(|(_, letter)| letter).collect();
    format!("{} {}:{} {access}", rule.kind, number(rule.major), number(rule.minor))
}

/// One eBPF instruction: operation, registers, offset, immediate.
fn instruction(operation: u8, registers: u8, offset: i16, immediate: i32) -> u64 {
    let offset = u64::from(offset.cast_unsigned());
    u64::from(operation) | u64::from(registers) << 8 | offset << 16 | u64::from(immediate.cast_unsigned()) << 32
}

/// The program gets (access << 16 | kind, major, minor) and answers 1 for yes.
fn program(rules: &[Rule]) -> Vec<u64> {
    const LOAD_WORD: u8 = 0x61;
    const AND: u8 = 0x57;
    const SHIFT_RIGHT: u8 = 0x77;
    const SET: u8 = 0xb7;
    const COPY: u8 = 0xbf;
    const SKIP_UNLESS: u8 = 0x55;
    const EXIT: u8 = 0x95;
    // Registers: 1 context, then scratch; 2 kind; 3 access; 4 major; 5 minor.
    let mut code = vec![
        instruction(LOAD_WORD, 0x12, 0, 0),
        instruction(AND, 2, 0, 0xffff),
        instruction(LOAD_WORD, 0x13, 0, 0),
        instruction(SHIFT_RIGHT, 3, 0, 16),
        instruction(LOAD_WORD, 0x14, 4, 0),
        instruction(LOAD_WORD, 0x15, 8, 0),
    ];
    for rule in rules {
        let mut tests = vec![(2, if rule.kind == 'b' { 1 } else { 2 })];
        tests.extend(rule.major.map(|major| (4, major.cast_signed())));
        tests.extend(rule.minor.map(|minor| (5, minor.cast_signed())));
        let masks = if rule.allowed == ALL { 0 } else { 3 };
        // To the end of this rule: the other tests, the access check, the two instructions of the answer.
        let mut left = i16::try_from(tests.len()).unwrap_or(i16::MAX) + masks + 2;
        for (register, value) in tests {
            left -= 1;
            code.push(instruction(SKIP_UNLESS, register, left, value));
        }
        if rule.allowed != ALL {
            code.push(instruction(COPY, 0x31, 0, 0));
            code.push(instruction(AND, 1, 0, !rule.allowed));
            code.push(instruction(SKIP_UNLESS, 1, 2, 0));
        }
        code.push(instruction(SET, 0, 0, 1));
        code.push(instruction(EXIT, 0, 0, 0));
    }
    code.push(instruction(SET, 0, 0, 0));
    code.push(instruction(EXIT, 0, 0, 0));
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A tiny machine for the instructions above.
    fn allowed(kind: u32, access: u32, major: u32, minor: u32) -> bool {
        let code = program(&rules(&[BlockDevice::new(7, 1, false).into(), BlockDevice::new(7, 2, true).into()]));
        let context = [access << 16 | kind, major, minor];
        let mut registers = [0_u64; 6];
        let mut at = 0;
        loop {
            let bytes = code[at].to_le_bytes();
            let (target, source) = (usize::from(bytes[1] & 15), usize::from(bytes[1] >> 4));
            let offset = i16::from_le_bytes([bytes[2], bytes[3]]);
            let immediate = i32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]);
            at += 1;
            match bytes[0] {
                0x61 => registers[target] = u64::from(context[usize::try_from(offset / 4).unwrap()]),
                0x57 => registers[target] &= i64::from(immediate).cast_unsigned(),
                0x77 => registers[target] >>= immediate,
                0xb7 => registers[target] = i64::from(immediate).cast_unsigned(),
                0xbf => registers[target] = registers[source],
                0x55 if registers[target] != i64::from(immediate).cast_unsigned() => {
                    at += usize::try_from(offset).unwrap();
                }
                0x55 => {}
                0x95 => return registers[0] == 1,
                other => panic!("operation {other:#x}"),
            }
        }
    }

    #[test]
    fn harmless_devices_are_allowed_and_disks_are_not() {
        let (block, character) = (1, 2);
        let (make, read_write) = (1, 6);
        assert!(allowed(character, read_write, 1, 3));
        assert!(allowed(character, read_write, 136, 77));
        assert!(allowed(block, make, 8, 0));
        assert!(!allowed(block, read_write, 8, 0));
        assert!(!allowed(character, read_write, 1, 1), "/dev/mem");
        assert!(allowed(character, read_write, 10, 200), "/dev/net/tun");
        assert!(!allowed(character, read_write, 5, 1), "the node's console");
        assert!(!allowed(block, read_write, 1, 3));
        let volumes = [(read_write, 1), (READ.cast_unsigned(), 2), (read_write, 2), (read_write, 3)];
        assert_eq!(volumes.map(|(access, minor)| allowed(block, access, 7, minor)), [true, true, false, false]);
    }

    #[test]
    fn list_lines_are_what_the_kernel_reads() {
        let lines: Vec<_> = CONTAINER.iter().map(line).collect();
        assert_eq!(lines[0], "c *:* m");
        assert_eq!(lines[2], "c 1:3 rwm");
        assert_eq!(lines[10], "c 136:* rwm");
        assert_eq!(line(&rules(&[BlockDevice::new(7, 2, true).into()])[11]), "b 7:2 rm");
    }

    #[test]
    fn the_kernel_takes_the_program_and_obeys_it() {
        testing::require_root();
        let mounts = linux::mountinfo::read().unwrap();
        let unified =
            mounts.iter().find(|mount| mount.file_system == "cgroup2").expect("this test needs a cgroup2 mount");
        let group = unified.point.join(format!("kontiki-test-devices-{}", std::process::id()));
        fs::create_dir(&group).unwrap();
        limit(&group, DeviceAccess::Container(&[]), Version::V2).unwrap();
        let script = "echo $$ > \"$0/cgroup.procs\"; : < /dev/zero || exit 1; if (: < /dev/kmsg); then exit 2; fi";
        let output = std::process::Command::new("sh").args(["-c", script]).arg(&group).output().unwrap();
        fs::remove_dir(&group).unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("not permitted"), "{output:?}");
    }
}
