//! Bounds the memory of a plan that copies one object, such as a template, into many requests.

use std::time::Duration;

use serde_json::Value;

use super::{Action, Plan, PlannedRequest};

/// 500 ordinary pods fit.
const BYTES_MAX: usize = 16 << 20;
/// The smallest node of a map.
const MAP_BYTES: usize = 640;

/// The requests that a plan has taken so far. The next plan makes the rest.
#[derive(Default)]
pub(crate) struct Burst {
    bytes: usize,
}

impl Burst {
    /// Takes acts until it is full; the others are never built.
    pub(crate) fn take(&mut self, requests: impl IntoIterator<Item = PlannedRequest>) -> Vec<PlannedRequest> {
        let mut requests = requests.into_iter();
        let mut taken = Vec::new();
        while !self.is_full()
            && let Some(request) = requests.next()
        {
            if let Action::Create { body, .. } | Action::Patch { patch: body, .. } = &request.action {
                self.bytes += heap_bytes(body);
            }
            taken.push(request);
        }
        taken
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// Asks for the next plan, for a controller that is not woken by what it creates.
    pub(crate) fn go_on(&self, plan: &mut Plan) {
        if self.is_full() {
            plan.wake(Duration::ZERO);
        }
    }
}

fn heap_bytes(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(heap_bytes).sum(),
            Value::Object(map) => {
                MAP_BYTES
                    + map.iter().map(|(key, value)| size_of::<String>() + key.len() + heap_bytes(value)).sum::<usize>()
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}
