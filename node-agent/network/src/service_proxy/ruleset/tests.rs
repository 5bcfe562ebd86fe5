use super::*;

fn frontend(last: u8, port: u16) -> Frontend {
    Frontend { address: [10, 96, 0, last].into(), protocol: Protocol::TCP, port }
}

fn backends(endpoints: &[u8]) -> Backends {
    let endpoints = endpoints.iter().map(|last| ([10, 244, 1, *last].into(), 8080)).collect();
    Backends { endpoints, ..Backends::default() }
}

/// Returns whether that takes a transaction.
fn set(ruleset: &mut Ruleset, frontends: Vec<(Frontend, Option<Backends>)>) -> bool {
    let frontends = frontends.into_iter().map(|(frontend, backends)| (frontend, backends.map(Arc::new))).collect();
    let mut batch = Batch::new("t");
    ruleset.update(&Update { frontends, ..Update::default() }, &mut batch);
    !batch.is_empty()
}

/// `set key -> value`, one a line; a key by the last byte of each address in it, its ports and its number.
fn shown(ruleset: &Ruleset) -> Vec<String> {
    let mut lines = Vec::new();
    for (set, elements) in &ruleset.content().elements {
        for (key, value) in elements {
            let value = match value {
                Value::None | Value::End => String::new(),
                Value::Goto(chain) => format!(" -> {chain}"),
                Value::Bytes(bytes) => format!(" -> {}", readable(bytes)),
            };
            lines.push(format!("{set} {}{value}", readable(key)));
        }
    }
    lines
}

fn readable(bytes: &[u8]) -> String {
    let words = bytes.chunks(4).map(|word| match word {
        [10, _, _, last] => format!(".{last}"),
        [protocol, 0, 0, 0] => protocol.to_string(),
        [high, low, ..] => format!(":{}", u16::from_be_bytes([*high, *low])),
        _ => String::new(),
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_frontend_leads_to_the_chain_of_its_size() {
    let local = Backends { inside: Some(backends(&[3]).endpoints), ..backends(&[]) };
    for (given, expected) in [
        (vec![(frontend(7, 80), Some(backends(&[])))], vec!["services .7 6 :80 -> refuse"]),
        (
            vec![(frontend(7, 80), Some(backends(&[2, 3]))), (frontend(8, 443), Some(backends(&[2])))],
            vec![
                "endpoints-1 .8 6 :443 0 -> .2 :8080",
                "endpoints-2 .7 6 :80 0 -> .2 :8080",
                "endpoints-2 .7 6 :80 1 -> .3 :8080",
                "services .7 6 :80 -> endpoints-2",
                "services .8 6 :443 -> endpoints-1",
            ],
        ),
        (
            vec![(frontend(7, 80), Some(local))],
            vec![
                "inside-endpoints-1 .7 6 :80 0 -> .3 :8080",
                "inside-services .7 6 :80 -> inside-endpoints-1",
                "services .7 6 :80 -> refuse",
            ],
        ),
    ] {
        let mut ruleset = Ruleset::new(Family::V4);
        set(&mut ruleset, given);
        assert_eq!(shown(&ruleset), expected);
    }
}

#[test]
fn what_does_not_change_takes_no_transaction() {
    let mut ruleset = Ruleset::new(Family::V4);
    assert!(set(&mut ruleset, vec![(frontend(7, 80), Some(backends(&[2, 3])))]));
    assert!(!set(&mut ruleset, vec![(frontend(7, 80), Some(backends(&[2, 3])))]));
    assert!(set(&mut ruleset, vec![(frontend(7, 80), Some(backends(&[2])))]));
    assert!(!set(&mut Ruleset::new(Family::V6), vec![(frontend(7, 80), Some(backends(&[2])))]));
}

#[test]
fn a_chain_and_its_map_stay_until_their_last_frontend_is_gone() {
    let mut ruleset = Ruleset::new(Family::V4);
    set(&mut ruleset, vec![(frontend(7, 80), Some(backends(&[2]))), (frontend(8, 80), Some(backends(&[3])))]);
    set(&mut ruleset, vec![(frontend(7, 80), None)]);
    assert_eq!(ruleset.shared.len(), 2);
    set(&mut ruleset, vec![(frontend(8, 80), None)]);
    assert!(ruleset.shared.is_empty() && ruleset.is_empty());
}
