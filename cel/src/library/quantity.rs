//! Kubernetes' library for resource quantities.

use std::cmp::Ordering;

use apimachinery::quantity::{ParseError, Quantity};

use crate::cost;
use crate::{Context, Error, Library, Opaque, Type, Value};

const NAME: &str = "kubernetes.Quantity";
/// The type of a quantity.
pub const QUANTITY: Type = Type::Opaque(NAME);

/// A quantity with what Kubernetes' representation of it reveals.
#[derive(Clone, Copy, Debug)]
struct Amount {
    exact: Quantity,
    /// The power of ten, if Kubernetes holds it as a 64-bit integer and such a power. Only then can it be an integer:
    /// `1.5k` is one, but `1000m` and `1.5Gi` are not.
    scale: Option<i32>,
    /// The value, if it is too large for `exact`.
    huge: Option<f64>,
}

impl Amount {
    fn parse(text: &str) -> Result<Self, ParseError> {
        let unsigned = text.trim_prefix(['+', '-']);
        let suffix = unsigned.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let number = &unsigned[..unsigned.len() - suffix.len()];
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let has_no_digits = !text.is_empty() && whole.is_empty() && fraction.is_empty();
        let exact: Quantity = if has_no_digits { format!("0{suffix}").parse()? } else { text.parse()? };
        let digits = whole.trim_start_matches('0').len().max(1) + fraction.len();
        let power = |letters: &str| letters.find(suffix.get(..1)?);
        if suffix.ends_with('i') {
            let fits = fraction.is_empty() && digits + 3 * (power("KMGTPE").unwrap_or(0) + 1) <= 14;
            return Ok(Self { exact, scale: fits.then_some(0), huge: None });
        }
        let exponent = match power("num kMGTPE").and_then(|power| i32::try_from(power).ok()) {
            Some(power) if suffix.len() == 1 => power * 3 - 9,
            _ => suffix.get(1..).and_then(|exponent| exponent.parse().ok()).unwrap_or(0),
        };
        let scale = exponent.saturating_sub(i32::try_from(fraction.len()).unwrap_or(i32::MAX));
        let approximate = || format!("{}e{exponent}", &text[..text.len() - suffix.len()]).parse().unwrap_or(0.0);
        let huge = is_saturated(exact).then(approximate);
        Ok(Self { exact, scale: (digits <= 18 && scale >= -9).then_some(scale), huge })
    }

    fn of(value: Value<'_>) -> Result<Self, Error> {
        match value {
            Value::Int(units) => Ok(Self { exact: Quantity::from_units(units), scale: Some(0), huge: None }),
            other => other.as_opaque().copied(),
        }
    }

    fn integer(self) -> Option<i64> {
        (self.huge.is_none() && self.scale? >= 0).then(|| self.exact.value())
    }

    fn approximate(self) -> f64 {
        let scale = self.scale.unwrap_or(-9).min(18);
        let mantissa = (self.exact.nano_value() / 10_i128.pow((scale + 9).unsigned_abs())) as f64;
        self.huge.unwrap_or(mantissa * 10_f64.powi(scale))
    }

    fn negated(self) -> Self {
        Self { exact: Quantity::ZERO - self.exact, huge: self.huge.map(|huge| -huge), ..self }
    }

    fn plus(self, other: Self) -> Self {
        let scale = match self.scale.zip(other.scale) {
            Some((scale, _)) if other.exact.is_zero() => Some(scale),
            Some((_, scale)) if self.exact.is_zero() => Some(scale),
            both => both.map(|(left, right)| left.min(right)),
        };
        let (exact, sum) = (self.exact + other.exact, self.approximate() + other.approximate());
        let is_exact = self.huge.or(other.huge).is_none()
            && exact.nano_value() == self.exact.nano_value() + other.exact.nano_value();
        if is_exact {
            return Self { exact, scale, huge: None };
        }
        let rounded = Self::parse(&format!("{sum:e}")).unwrap_or(Self { exact, scale, huge: Some(sum) });
        Self { scale: None, ..rounded }
    }
}

fn is_saturated(quantity: Quantity) -> bool {
    quantity.nano_value().abs() == Quantity::from_units(i64::MAX).nano_value()
}

impl Ord for Amount {
    fn cmp(&self, other: &Self) -> Ordering {
        let beyond = |amount: &Self| amount.huge.unwrap_or(amount.exact.value() as f64);
        self.exact.cmp(&other.exact).then_with(|| beyond(self).total_cmp(&beyond(other)))
    }
}

impl PartialOrd for Amount {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Amount {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Amount {}

impl Opaque for Amount {
    fn type_name(&self) -> &'static str {
        NAME
    }
}

pub(crate) fn quantity_value<'a>(cx: &Context<'a, '_>, text: &str) -> Result<Value<'a>, Error> {
    cx.opaque(Amount::parse(text).map_err(|error| Error::new(error.to_string()))?)
}

pub(super) fn declare(library: &mut Library) {
    cost::parses(library.global("quantity", &[Type::String], QUANTITY, |cx, a| quantity_value(cx, a[0].as_str()?)));
    cost::parses(library.global("isQuantity", &[Type::String], Type::Bool, |_, a| {
        Ok(Value::Bool(Amount::parse(a[0].as_str()?).is_ok()))
    }));
    // Kubernetes documents the method and declares the function.
    library.global("sign", &[QUANTITY], Type::Int, sign);
    library.member("sign", &[QUANTITY], Type::Int, sign);
    library.member("isInteger", &[QUANTITY], Type::Bool, |_, a| Ok(Value::Bool(Amount::of(a[0])?.integer().is_some())));
    library.member("asInteger", &[QUANTITY], Type::Int, |_, a| {
        Amount::of(a[0])?.integer().map(Value::Int).ok_or_else(|| Error::new("cannot convert value to integer"))
    });
    library.member("asApproximateFloat", &[QUANTITY], Type::Double, |_, a| {
        Ok(Value::Double(Amount::of(a[0])?.approximate()))
    });
    for params in [[QUANTITY, QUANTITY], [QUANTITY, Type::Int]] {
        library.member("add", &params, QUANTITY, |cx, a| cx.opaque(Amount::of(a[0])?.plus(Amount::of(a[1])?)));
        library
            .member("sub", &params, QUANTITY, |cx, a| cx.opaque(Amount::of(a[0])?.plus(Amount::of(a[1])?.negated())));
    }
    super::declare_order::<Amount>(library, &QUANTITY);
}

fn sign<'a>(_: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::Int(Amount::of(arguments[0])?.exact.cmp(&Quantity::ZERO) as i64))
}
