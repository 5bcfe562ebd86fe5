//! The parts of timestamps and durations.

use jiff::tz::TimeZone;

use crate::time::{Civil, time_zone};
use crate::{Context, Error, Implementation, Library, Type, Value};

/// The steps charged for finding a time zone and the date in it.
const CALENDAR_STEPS: usize = 32;

pub(super) fn declare(library: &mut Library) {
    let of_timestamps: [(&str, Implementation); 10] = [
        ("getFullYear", |cx, args| part(cx, args, |civil| civil.year)),
        ("getMonth", |cx, args| part(cx, args, |civil| i64::from(civil.time.month()) - 1)),
        ("getDayOfYear", |cx, args| part(cx, args, |civil| i64::from(civil.time.day_of_year()) - 1)),
        ("getDayOfMonth", |cx, args| part(cx, args, |civil| i64::from(civil.time.day()) - 1)),
        ("getDate", |cx, args| part(cx, args, |civil| civil.time.day().into())),
        ("getDayOfWeek", |cx, args| part(cx, args, |civil| civil.time.weekday().to_sunday_zero_offset().into())),
        ("getHours", |cx, args| part(cx, args, |civil| civil.time.hour().into())),
        ("getMinutes", |cx, args| part(cx, args, |civil| civil.time.minute().into())),
        ("getSeconds", |cx, args| part(cx, args, |civil| civil.time.second().into())),
        ("getMilliseconds", |cx, args| part(cx, args, |civil| civil.time.millisecond().into())),
    ];
    for (name, run) in of_timestamps {
        library.member(name, &[Type::Timestamp], Type::Int, run);
        library.member(name, &[Type::Timestamp, Type::String], Type::Int, run);
    }
    let of_durations: [(&str, Implementation); 4] = [
        ("getHours", |_, args| whole(args[0], 3_600_000_000_000)),
        ("getMinutes", |_, args| whole(args[0], 60_000_000_000)),
        ("getSeconds", |_, args| whole(args[0], 1_000_000_000)),
        ("getMilliseconds", |_, args| whole(args[0], 1_000_000)),
    ];
    for (name, run) in of_durations {
        library.member(name, &[Type::Duration], Type::Int, run);
    }
}

fn part<'a>(cx: &Context<'a, '_>, args: &[Value<'a>], pick: fn(&Civil) -> i64) -> Result<Value<'a>, Error> {
    let Value::Timestamp(time) = args[0] else { return Err(Error::no_such_overload()) };
    cx.work(CALENDAR_STEPS)?;
    let zone = args.get(1).map_or(Ok(TimeZone::UTC), |name| time_zone(name.as_str()?))?;
    Ok(Value::Int(pick(&time.civil(&zone))))
}

/// How many whole units a duration has.
fn whole<'a>(duration: Value<'a>, unit_nanos: i64) -> Result<Value<'a>, Error> {
    let Value::Duration(nanos) = duration else { return Err(Error::no_such_overload()) };
    Ok(Value::Int(nanos / unit_nanos))
}
