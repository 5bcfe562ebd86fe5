//! The traffic counters of network interfaces.

/// The counters of one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Traffic {
    pub(super) bytes: u64,
    pub(super) packets: u64,
    pub(super) errors: u64,
    pub(super) dropped: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) name: String,
    pub(super) received: Traffic,
    pub(super) transmitted: Traffic,
}

/// The interfaces in the network namespace of a process (an ID, or `self`), except loopback and the host ends of pods.
pub(super) fn interfaces(process: &str) -> Vec<Interface> {
    parse(&std::fs::read_to_string(format!("/proc/{process}/net/dev")).unwrap_or_default())
}

pub(super) fn parse(text: &str) -> Vec<Interface> {
    let parse_line = |line: &str| {
        let (name, counters) = line.rsplit_once(':')?;
        let counters: Vec<u64> = counters.split_whitespace().map_while(|word| word.parse().ok()).collect();
        let traffic = |first: usize| match *counters.get(first..first + 4)? {
            [bytes, packets, errors, dropped] => Some(Traffic { bytes, packets, errors, dropped }),
            _ => None,
        };
        Some(Interface { name: name.trim().to_owned(), received: traffic(0)?, transmitted: traffic(8)? })
    };
    text.lines().filter_map(parse_line).filter(|one| one.name != "lo" && !is_host_end(&one.name)).collect()
}

fn is_host_end(name: &str) -> bool {
    name.strip_prefix("kt").is_some_and(|rest| rest.len() == 12 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
