//! How much is applied at once, and what is too much.

use super::*;

#[test]
fn entries_are_applied_together_as_long_as_readers_may_wait_for_it() {
    let value = "v".repeat(BRIEF_BYTES_MAX / 2);
    let (small, large, range) = (put("k", "v"), put("k", &value), delete("a", "z"));
    for (bodies, expected) in [
        (vec![&small; 3], vec![(3, true)]),
        (vec![&small; BRIEF_ENTRIES_MAX + 1], vec![(BRIEF_ENTRIES_MAX, true), (1, true)]),
        (vec![&small, &range, &range, &small], vec![(1, true), (2, false), (1, true)]),
        (vec![&large, &large, &small], vec![(1, true), (2, true)]),
    ] {
        let commands: Vec<_> =
            bodies.into_iter().map(|body| Command { body: Some(body.clone()), ..Command::default() }).collect();
        let entries: Vec<_> = commands.iter().map(|command| (Position::default(), command)).collect();
        let (mut rest, mut portions) = (&entries[..], Vec::new());
        while !rest.is_empty() {
            let (together, brief) = portion(rest);
            portions.push((together, brief));
            rest = &rest[together..];
        }
        assert_eq!(portions, expected);
    }
}

#[test]
fn a_batch_is_brief_when_all_of_it_is_and_little_is_forgotten_with_it() {
    let mut bench = Bench::default();
    let command = |body: command::Body| Command { body: Some(body), ..Command::default() };
    let (small, large) = (command(put("k", "v")), command(put("k", &"v".repeat(1 << 20))));
    let (range, many) = (command(delete("a", "z")), BRIEF_ENTRIES_MAX + 1);
    let is_brief = |bench: &Bench, commands: &[&Command]| bench.machine.is_brief(commands.iter().copied());
    assert!(is_brief(&bench, &vec![&small; many]) && is_brief(&bench, &[&large]));
    assert!(!is_brief(&bench, &[&small, &range]) && !is_brief(&bench, &[&large; 4]));
    for n in 0..200 {
        bench.run(put("k", &n.to_string())).unwrap();
    }
    bench.run(compact(200)).unwrap();
    assert!(is_brief(&bench, &[&small]) && !is_brief(&bench, &vec![&small; many]));
    for _ in 0..4 {
        bench.run(put("k", "v")).unwrap();
    }
    assert!(is_brief(&bench, &vec![&small; many]));
}

#[test]
fn a_write_with_too_long_an_answer_changes_nothing() {
    let mut bench = Bench::default();
    let value = "v".repeat(1 << 20);
    for n in 0..70 {
        bench.run(put(&format!("k{n}"), &value)).unwrap();
    }
    let read = |keys_only| {
        let range = RangeRequest { key: "k".into(), range_end: "l".into(), keys_only, ..RangeRequest::default() };
        RequestOp { request: Some(Request::RequestRange(range)) }
    };
    let txn = |ops: Vec<RequestOp>| {
        let nested = op(command::Body::Txn(TxnRequest { success: ops, ..TxnRequest::default() }));
        command::Body::Txn(TxnRequest { success: vec![op(put("a", "1")), nested], ..TxnRequest::default() })
    };
    // Each of them could be answered alone.
    assert_eq!(bench.run(txn(vec![read(false), read(false)])).unwrap_err(), Error::AnswerTooLong);
    assert_eq!(bench.run(txn(vec![read(false), op(delete("k", "l"))])).unwrap_err(), Error::AnswerTooLong);
    // The first key is short, but these do not answer with that one.
    bench.run(put("k", "")).unwrap();
    let (revision, hash) = (bench.machine.view().revision(), bench.machine.view().hash());
    let first = |sort_order: SortOrder, min_mod_revision| {
        let (key, range_end, sort_order) = ("k".into(), "l".into(), sort_order.into());
        let range = RangeRequest { key, range_end, limit: 1, sort_order, min_mod_revision, ..RangeRequest::default() };
        RequestOp { request: Some(Request::RequestRange(range)) }
    };
    for ops in [
        vec![first(SortOrder::Descend, 0); 2],
        vec![first(SortOrder::None, 1); 2],
        [op(delete("k", ""))].into_iter().chain(vec![first(SortOrder::None, 0); 2]).collect(),
    ] {
        assert_eq!(bench.run(txn(ops)).unwrap_err(), Error::AnswerTooLong);
    }
    let own = [op(put("own", &value))].into_iter().chain(std::iter::repeat_n(get("own"), 200)).collect();
    assert_eq!(bench.run(txn(own)).unwrap_err(), Error::AnswerTooLong);
    assert_eq!((bench.machine.view().revision(), bench.machine.view().hash()), (revision, hash));
    bench.run(txn(vec![read(false), read(true)])).unwrap();
    for n in 70..140 {
        bench.run(put(&format!("k{n}"), &value)).unwrap();
    }
    assert_eq!(bench.run(delete("k", "l")).unwrap_err(), Error::AnswerTooLong);
    let silent = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    bench.run(command::Body::DeleteRange(silent)).unwrap();
    assert_eq!(bench.machine.view().keys(), 1);
}
