//! Generates classic BPF for seccomp. Adjacent system call numbers with the same action form ranges in a search tree,
//! so a call costs only a few comparisons.

use super::names::FIRST_PRIVATE;

pub(super) const LOAD_VALUE: u16 = 0x00;
pub(super) const LOAD: u16 = 0x20;
pub(super) const JUMP: u16 = 0x05;
pub(super) const JUMP_EQUAL: u16 = 0x15;
pub(super) const JUMP_AT_LEAST: u16 = 0x35;
const JUMP_ANY_BIT: u16 = 0x45;
pub(super) const RETURN: u16 = 0x06;

pub(super) const KILL_PROCESS: u32 = 0x8000_0000;
pub(super) const ALLOW: u32 = 0x7fff_0000;
pub(super) const ERROR: u32 = 0x0005_0000;

const NUMBER_OFFSET: u32 = 0;
const ARCHITECTURE_OFFSET: u32 = 4;
pub(super) const ARGUMENTS_OFFSET: u32 = 16;

/// What happens to a call. Arguments are compared in their lower 32 bits, all that these calls look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Allow,
    Error(i32),
    /// Allowed if none of the bits is set.
    AllowWithout {
        argument: u32,
        bits: u32,
    },
    /// Allowed if the argument is one of the values.
    AllowOnly {
        argument: u32,
        values: &'static [u32],
    },
    /// Allowed unless the argument is one of the values.
    AllowExcept {
        argument: u32,
        values: &'static [u32],
    },
}

/// One system call and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) number: u32,
    pub(super) answer: Answer,
}

pub(super) fn instruction(code: u16, jt: u8, jf: u8, k: u32) -> u64 {
    u64::from(code) << 48 | u64::from(jt) << 40 | u64::from(jf) << 32 | u64::from(k)
}

/// Ends the filter with this result.
pub(super) fn verdict(result: u32) -> u64 {
    instruction(RETURN, 0, 0, result)
}

/// A whole filter, from the code for each `AUDIT_ARCH_*`. A call of another architecture kills the process.
pub(super) fn by_architecture(sections: impl IntoIterator<Item = (u32, Vec<u64>)>) -> Vec<u64> {
    let mut code = vec![instruction(LOAD, 0, 0, ARCHITECTURE_OFFSET)];
    for (architecture, section) in sections {
        let distance = u32::try_from(section.len() + 1).unwrap_or(u32::MAX);
        code.extend([instruction(JUMP_EQUAL, 1, 0, architecture), instruction(JUMP, 0, 0, distance)]);
        code.push(instruction(LOAD, 0, 0, NUMBER_OFFSET));
        code.extend(section);
    }
    code.push(verdict(KILL_PROCESS));
    code
}

/// The code for one architecture. Numbers between the rules get `other`, numbers above them `above`.
pub(super) fn section(mut rules: Vec<Rule>, other: Answer, above: Answer) -> Vec<u64> {
    rules.sort_by_key(|rule| rule.number);
    rules.dedup_by_key(|rule| rule.number);
    let mut ranges: Vec<(u32, Answer)> = vec![(0, other)];
    let mut add = |start: u32, answer: Answer| match ranges.last_mut() {
        Some(last) if last.0 == start => last.1 = answer,
        Some(last) if last.1 == answer => {}
        _ => ranges.push((start, answer)),
    };
    let last = rules.iter().map(|rule| rule.number).rfind(|number| *number < FIRST_PRIVATE).unwrap_or(0);
    for rule in rules {
        add(rule.number, rule.answer);
        add(rule.number + 1, if rule.number >= last { above } else { other });
    }

    // A range that got the answer of its left neighbour after the fact joins it.
    ranges.dedup_by_key(|(_, answer)| *answer);
    search(&ranges, other)
}

fn search(ranges: &[(u32, Answer)], other: Answer) -> Vec<u64> {
    if let [(_, answer)] = ranges {
        return leaf(*answer, other);
    }
    let (low, high) = ranges.split_at(ranges.len() / 2);
    let (below, from) = (search(low, other), search(high, other));
    let mut code = match u8::try_from(below.len()) {
        Ok(distance) => vec![instruction(JUMP_AT_LEAST, distance, 0, high[0].0)],
        Err(_) => {
            // Conditional jumps reach 255 instructions; the plain one reaches all.
            let distance = u32::try_from(below.len()).unwrap_or(u32::MAX);
            vec![instruction(JUMP_AT_LEAST, 0, 1, high[0].0), instruction(JUMP, 0, 0, distance)]
        }
    };
    code.extend(below);
    code.extend(from);
    code
}

fn leaf(answer: Answer, other: Answer) -> Vec<u64> {
    let load = |argument: u32| instruction(LOAD, 0, 0, ARGUMENTS_OFFSET + 8 * argument);
    let allow = verdict(ALLOW);
    match answer {
        Answer::Allow => vec![allow],
        Answer::Error(number) => vec![verdict(ERROR | number.cast_unsigned())],
        Answer::AllowWithout { argument, bits } => {
            let mut code = vec![load(argument), instruction(JUMP_ANY_BIT, 1, 0, bits), allow];
            code.extend(leaf(other, other));
            code
        }
        Answer::AllowExcept { argument, values } => {
            let mut code = vec![load(argument)];
            for (value, distance) in values.iter().zip((1..=u8::try_from(values.len()).unwrap_or(u8::MAX)).rev()) {
                code.push(instruction(JUMP_EQUAL, distance, 0, *value));
            }
            code.push(allow);
            code.extend(leaf(other, other));
            code
        }
        Answer::AllowOnly { argument, values } => {
            let mut code = vec![load(argument)];
            for value in values {
                code.extend([instruction(JUMP_EQUAL, 0, 1, *value), allow]);
            }
            code.extend(leaf(other, other));
            code
        }
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;

    /// Runs a filter as the kernel does, with `first` as the call's first argument and 0 as the others.
    pub(crate) fn run(code: &[u64], architecture: u32, call: i64, first: u64) -> u32 {
        let mut accumulator = 0;
        let mut at = 0;
        loop {
            let packed = code[at].to_be_bytes();
            let [c1, c0, jt, jf, k0, k1, k2, k3] = packed;
            let k = u32::from_be_bytes([k0, k1, k2, k3]);
            at += 1;
            let jump = |yes: bool| usize::from(if yes { jt } else { jf });
            match u16::from_be_bytes([c1, c0]) {
                LOAD => {
                    accumulator = match k {
                        NUMBER_OFFSET => u32::try_from(call).unwrap(),
                        ARCHITECTURE_OFFSET => architecture,
                        ARGUMENTS_OFFSET => u32::try_from(first & 0xffff_ffff).unwrap(),
                        20 => u32::try_from(first >> 32).unwrap(),
                        24..64 => 0,
                        other => panic!("load from {other}"),
                    }
                }
                LOAD_VALUE => accumulator = k,
                JUMP => at += k as usize,
                JUMP_EQUAL => at += jump(accumulator == k),
                JUMP_AT_LEAST => at += jump(accumulator >= k),
                JUMP_ANY_BIT => at += jump(accumulator & k != 0),
                0x25 => at += jump(accumulator > k),
                0x54 => accumulator &= k,
                RETURN => return k,
                other => panic!("operation {other:#x}"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{testing::run, *};

    #[test]
    fn every_number_gets_its_answer_in_trees_of_any_size() {
        for count in [1_u32, 2, 7, 300] {
            // Every third number is allowed, so that nothing merges.
            let rules: Vec<_> = (0..count).map(|index| Rule { number: index * 3 + 1, answer: Answer::Allow }).collect();
            let code = by_architecture([(7, section(rules, Answer::Error(1), Answer::Error(38)))]);
            for number in 0..count * 3 + 5 {
                let expect = match number {
                    number if number > (count - 1) * 3 + 1 => ERROR | 38,
                    number if number % 3 == 1 => ALLOW,
                    _ => ERROR | 1,
                };
                assert_eq!(run(&code, 7, i64::from(number), 0), expect, "{number} of {count}");
            }
        }
    }
}
