//! The tables under `/debug/api_priority_and_fairness/`, with Kubernetes' columns.

use apimachinery::text::Columns;
use jiff::Timestamp;

use super::{
    FlowControl,
    level::{Rejection, Snapshot},
};
use crate::request::query::Query;

const PREFIX: &str = "/debug/api_priority_and_fairness/";
const LEVEL_COLUMNS: &str = "PriorityLevelName ActiveQueues IsIdle IsQuiescing WaitingRequests ExecutingRequests \
    DispatchedRequests RejectedRequests TimedoutRequests CancelledRequests";
const QUEUE_COLUMNS: &str =
    "PriorityLevelName Index PendingRequests ExecutingRequests SeatsInUse NextDispatchR InitialSeatsSum";
/// The misspelling is Kubernetes'.
const REQUEST_COLUMNS: &str =
    "PriorityLevelName FlowSchemaName QueueIndex RequestIndexInQueue FlowDistingsher ArriveTime InitialSeats";
const DETAIL_COLUMNS: &str = "UserName Verb APIPath Namespace Name APIVersion Resource SubResource";

type Row = Vec<String>;

/// The table at this path, if there is one.
pub(crate) fn dump(flow_control: &FlowControl, path: &str, query: &Query, now: Timestamp) -> Option<String> {
    let table = path.strip_prefix(PREFIX)?;
    let levels: Vec<Snapshot> = flow_control.table.load().levels.values().map(|level| level.snapshot()).collect();
    let details = !query.text("includeRequestDetails").is_empty();
    let (columns, rows): (String, Vec<Row>) = match table {
        "dump_priority_levels" => (LEVEL_COLUMNS.to_owned(), levels.iter().map(level_row).collect()),
        "dump_queues" => (QUEUE_COLUMNS.to_owned(), levels.iter().flat_map(queue_rows).collect()),
        "dump_requests" => (
            format!("{REQUEST_COLUMNS} {}", if details { DETAIL_COLUMNS } else { "" }),
            levels.iter().flat_map(|level| request_rows(level, details, now)).collect(),
        ),
        _ => return None,
    };
    Some(aligned(columns.split_whitespace().map(str::to_owned).collect(), rows))
}

fn level_row(level: &Snapshot) -> Row {
    let waiting: usize = level.queues.iter().map(|queue| queue.waiting.len()).sum();
    let executing: usize = level.executing.iter().sum();
    vec![
        level.name.clone(),
        level.queues.len().to_string(),
        (waiting + executing == 0).to_string(),
        false.to_string(),
        waiting.to_string(),
        executing.to_string(),
        level.dispatched.to_string(),
        level.rejected.iter().sum::<u64>().to_string(),
        level.rejected[Rejection::TimeOut as usize].to_string(),
        level.rejected[Rejection::Cancelled as usize].to_string(),
    ]
}

fn queue_rows(level: &Snapshot) -> impl Iterator<Item = Row> {
    level.queues.iter().map(|queue| {
        vec![
            level.name.clone(),
            queue.index.to_string(),
            queue.waiting.len().to_string(),
            queue.executing.to_string(),
            queue.seats_in_use.to_string(),
            format!("{:.8}ss", queue.service),
            queue.waiting.iter().map(|(seats, ..)| seats).sum::<usize>().to_string(),
        ]
    })
}

fn request_rows(level: &Snapshot, details: bool, now: Timestamp) -> Vec<Row> {
    let mut rows = Vec::new();
    for queue in &level.queues {
        for (position, (seats, since, description)) in queue.waiting.iter().enumerate() {
            let mut row = vec![
                level.name.clone(),
                description.schema.clone(),
                queue.index.to_string(),
                position.to_string(),
                description.distinguisher.escape_debug().to_string(),
                now.checked_sub(since.elapsed()).unwrap_or(now).to_string(),
                seats.to_string(),
            ];
            row.extend(description.details.iter().filter(|_| details).map(|text| text.escape_debug().to_string()));
            rows.push(row);
        }
    }
    rows
}

/// Cells separated by commas and padded to their column's width. One long cell does not widen all rows.
fn aligned(head: Row, rows: Vec<Row>) -> String {
    const COLUMNS: Columns = Columns { gap: " ", width_max: 65, is_numeric: false };
    let with_commas = |row: Row| -> Row { row.into_iter().map(|cell| cell + ",").collect() };
    let rows: Vec<Row> = std::iter::once(head).chain(rows).map(with_commas).collect();
    COLUMNS.align(&rows).iter().map(|line| format!("{}\n", line.trim_end_matches(','))).collect()
}
