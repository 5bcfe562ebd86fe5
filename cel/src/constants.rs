//! Moves work from evaluation to compilation: constant lists, maps, durations and timestamps are built once.

use apimachinery::Node;

use crate::Timestamp;
use crate::ast::{Item, Literal};
use crate::typed::{Call, Op, Typed};

/// The conversions that Kubernetes applies to a literal ahead of time.
const CONVERSIONS: [&str; 8] = ["bool", "bytes", "double", "dyn", "int", "string", "type", "uint"];

/// Folds the constants in a checked tree, and fixes the costs that Kubernetes fixes when it plans a program.
pub(crate) fn fold(typed: &mut Typed) {
    typed.children().into_iter().for_each(fold);
    let folded = match &mut typed.op {
        Op::List(items) if items.iter().all(is_constant) => {
            Op::Constant(Box::new(Node::List(items.iter_mut().map(take_node).collect())))
        }
        Op::Map(entries) if entries.iter().all(|(key, item)| key.as_str().is_some() && is_constant(item)) => {
            let entries = entries.iter_mut().filter_map(|(key, item)| Some((key.as_str()?, take_node(item))));
            Op::Constant(Box::new(Node::Map(entries.collect())))
        }
        Op::Call(call) => match folded_call(call) {
            Some(literal) => Op::Literal(literal),
            None => return call.fixed_cost = fixed_cost(call),
        },
        _ => return,
    };
    typed.op = folded;
}

/// Whether an element is a constant that JSON can hold.
fn is_constant(item: &Item<Typed>) -> bool {
    use Literal::{Bool, Double, Int, Null, String};
    !item.optional
        && matches!(item.value.op, Op::Constant(_) | Op::Literal(Null | Bool(_) | Int(_) | Double(_) | String(_)))
}

fn take_node(item: &mut Item<Typed>) -> Node {
    match std::mem::replace(&mut item.value.op, Op::Literal(Literal::Null)) {
        Op::Constant(node) => *node,
        Op::Literal(Literal::Bool(value)) => Node::Bool(value),
        Op::Literal(Literal::Int(value)) => Node::Int(value),
        Op::Literal(Literal::Double(value)) => Node::Float(value),
        Op::Literal(Literal::String(text)) => Node::Str(text),
        _ => Node::Null,
    }
}

fn folded_call(call: &Call) -> Option<Literal> {
    let prepared = call.prepared.as_ref()?;
    match call.name {
        "duration" => prepared.downcast_ref().copied().map(Literal::Duration),
        "timestamp" => prepared.downcast_ref::<Timestamp>().copied().map(Literal::Timestamp),
        _ => None,
    }
}

fn fixed_cost(call: &Call) -> Option<u64> {
    match &call.args[..] {
        [_, Typed { op: Op::Constant(node), .. }] if call.name == "@in" && matches!(**node, Node::List(_)) => Some(0),
        [Typed { op: Op::Literal(_), .. }] if CONVERSIONS.contains(&call.name) => Some(0),
        // Kubernetes prices an operator by its overload only if the checker has settled on one.
        _ => (call.is_operator() && call.overloads.len() > 1).then_some(1),
    }
}
