//! Operation counters, as etcd counts them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use proto::{
    etcdserverpb::{TxnResponse, response_op::Response},
    raftpb::command_response::Body,
};

/// Counters of a state machine. Writes are counted by every member that applies them, reads by the one that answers.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    pub(crate) ranges: AtomicU64,
    pub(crate) puts: AtomicU64,
    pub(crate) deletes: AtomicU64,
    /// Transactions of more than one operation.
    pub(crate) txns: AtomicU64,
    /// Events handed to watchers.
    pub(crate) events: AtomicU64,
}

impl Operations {
    /// Counts what was done, by the answer.
    pub(crate) fn count(&self, answer: &Body) {
        match answer {
            Body::Put(_) => drop(self.puts.fetch_add(1, Relaxed)),
            Body::DeleteRange(_) => drop(self.deletes.fetch_add(1, Relaxed)),
            Body::Txn(answer) => self.count_txn(answer),
            _ => {}
        }
    }

    /// Counts what a transaction did.
    pub(crate) fn count_txn(&self, answer: &TxnResponse) {
        let [ranges, puts, deletes] = done(answer);
        let txns = u64::from(ranges + puts + deletes > 1);
        let counters = [(&self.ranges, ranges), (&self.puts, puts), (&self.deletes, deletes), (&self.txns, txns)];
        for (counter, count) in counters.into_iter().filter(|(_, count)| *count > 0) {
            counter.fetch_add(count, Relaxed);
        }
    }
}

/// The ranges, puts and deletions of a transaction and of those within it.
fn done(answer: &TxnResponse) -> [u64; 3] {
    let mut all = [0; 3];
    for response in answer.responses.iter().filter_map(|op| op.response.as_ref()) {
        let more = match response {
            Response::ResponseRange(_) => [1, 0, 0],
            Response::ResponsePut(_) => [0, 1, 0],
            Response::ResponseDeleteRange(_) => [0, 0, 1],
            Response::ResponseTxn(answer) => done(answer),
        };
        all.iter_mut().zip(more).for_each(|(all, more)| *all += more);
    }
    all
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::{DeleteRangeResponse, PutResponse, RangeResponse, ResponseOp};

    use super::*;

    #[test]
    fn operations_within_transactions_count_and_one_alone_is_no_transaction() {
        let txn = |responses: Vec<Response>| {
            let responses = responses.into_iter().map(|response| ResponseOp { response: Some(response) }).collect();
            TxnResponse { responses, ..TxnResponse::default() }
        };
        let put = || Response::ResponsePut(PutResponse::default());
        let operations = Operations::default();
        let counted = || {
            let Operations { ranges, puts, deletes, txns, .. } = &operations;
            [ranges, puts, deletes, txns].map(|counter| counter.load(Relaxed))
        };
        operations.count(&Body::Txn(txn(vec![put()])));
        operations.count(&Body::Put(PutResponse::default()));
        assert_eq!(counted(), [0, 2, 0, 0]);
        let within = txn(vec![put(), Response::ResponseRange(RangeResponse::default())]);
        let deletion = Response::ResponseDeleteRange(DeleteRangeResponse::default());
        operations.count(&Body::Txn(txn(vec![Response::ResponseTxn(within), deletion])));
        assert_eq!(counted(), [1, 3, 1, 1]);
    }
}
