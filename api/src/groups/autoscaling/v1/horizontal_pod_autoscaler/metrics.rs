//! Converts metrics between the nested form of v2 and the flat form of the v1 annotations.

use serde_json::{Map, Value};

/// A field's name in the flat form, and its path in version 2.
type Field = (&'static str, &'static [&'static str]);

const DESCRIBED_OBJECT: Field = ("target", &["describedObject"]);
const CONTAINER: Field = ("container", &["container"]);
const NAME: Field = ("name", &["name"]);
const METRIC_NAME: Field = ("metricName", &["metric", "name"]);
const SELECTOR: Field = ("selector", &["metric", "selector"]);

/// Which half of an autoscaler a metric belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Half {
    Wish,
    Status,
}

impl Half {
    /// Each source of a metric with its fields.
    fn fields(self) -> [(&'static str, Vec<Field>); 5] {
        let [value, average, utilization]: [Field; 3] = match self {
            Self::Wish => [
                ("targetValue", &["target", "value"]),
                ("targetAverageValue", &["target", "averageValue"]),
                ("targetAverageUtilization", &["target", "averageUtilization"]),
            ],
            Self::Status => [
                ("currentValue", &["current", "value"]),
                ("currentAverageValue", &["current", "averageValue"]),
                ("currentAverageUtilization", &["current", "averageUtilization"]),
            ],
        };

        [
            ("object", vec![DESCRIBED_OBJECT, METRIC_NAME, value, SELECTOR, ("averageValue", average.1)]),
            ("pods", vec![METRIC_NAME, average, SELECTOR]),
            ("resource", vec![NAME, utilization, average]),
            ("containerResource", vec![NAME, utilization, average, CONTAINER]),
            ("external", vec![METRIC_NAME, ("metricSelector", SELECTOR.1), value, average]),
        ]
    }
}

/// A metric of version 2 in the flat form.
pub(super) fn flat(metric: &Value, half: Half) -> Value {
    let mut out = Map::new();
    copy(metric, "type", &mut out);
    for (source, fields) in half.fields() {
        let Some(nested) = metric.get(source) else { continue };
        let mut flat = Map::new();
        for (name, path) in fields {
            let found = path.iter().try_fold(nested, |value, step| value.get(step));
            if let Some(found) = found {
                flat.insert(name.to_owned(), found.clone());
            }
        }
        out.insert(source.to_owned(), flat.into());
    }
    out.into()
}

/// A metric in the flat form as version 2 has it.
pub(super) fn nested(metric: &Value, half: Half) -> Value {
    let mut out = Map::new();
    copy(metric, "type", &mut out);
    for (source, fields) in half.fields() {
        let Some(flat) = metric.get(source) else { continue };
        let mut nested = Value::Object(Map::new());
        for (name, path) in fields {
            if let Some(found) = flat.get(name) {
                *path.iter().fold(&mut nested, |value, step| &mut value[*step]) = found.clone();
            }
        }
        if half == Half::Wish {
            nested["target"]["type"] = target_type(&nested["target"]).into();
        }
        out.insert(source.to_owned(), nested);
    }
    out.into()
}

/// The flat form does not name the type of a target: it is the one of the value that is there.
fn target_type(target: &Value) -> &'static str {
    match (target.get("averageUtilization"), target.get("averageValue")) {
        (Some(_), _) => "Utilization",
        (None, Some(_)) => "AverageValue",
        (None, None) => "Value",
    }
}

fn copy(from: &Value, name: &str, to: &mut Map<String, Value>) {
    if let Some(value) = from.get(name) {
        to.insert(name.to_owned(), value.clone());
    }
}

/// The rules of scaling with their names in capitals, as upstream once began to write them.
pub(super) fn capitalized(behavior: &Value) -> Value {
    renamed(behavior, &|letter| letter.to_ascii_uppercase())
}

/// The same back.
pub(super) fn uncapitalized(behavior: &Value) -> Value {
    renamed(behavior, &|letter| letter.to_ascii_lowercase())
}

fn renamed(value: &Value, change: &dyn Fn(char) -> char) -> Value {
    match value {
        Value::Object(fields) => {
            let name = |name: &str| name.chars().take(1).map(change).chain(name.chars().skip(1)).collect::<String>();
            Value::Object(fields.iter().map(|(key, value)| (name(key), renamed(value, change))).collect())
        }
        Value::Array(items) => items.iter().map(|item| renamed(item, change)).collect(),
        value => value.clone(),
    }
}
