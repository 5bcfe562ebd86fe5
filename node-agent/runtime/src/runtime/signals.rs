//! Names and numbers of signals, as images and pods write them.

use nix::sys::signal::Signal;

use super::Error;

/// The real-time signals as programs see them: the C library keeps 32 and 33.
const RTMIN: i32 = 34;
const RTMAX: i32 = 64;

/// A container's stop signal: the pod's, else the image's, else SIGTERM. Each may be `SIGQUIT`, `QUIT` or `3`.
pub fn stop_signal(of_pod: Option<&str>, of_image: Option<&str>) -> Result<i32, Error> {
    let Some(name) = [of_pod, of_image].into_iter().flatten().find(|name| !name.is_empty()) else {
        return Ok(Signal::SIGTERM as i32);
    };
    number(name).ok_or_else(|| Error::Invalid(format!("the stop signal \"{name:.64}\" is not a signal")))
}

fn number(name: &str) -> Option<i32> {
    let upper = name.to_ascii_uppercase();
    let short = upper.trim_prefix("SIG");
    let real_time = |base: i32, offset: &str| {
        let offset: i8 = if offset.is_empty() { 0 } else { offset.parse().ok()? };
        Some(base + i32::from(offset)).filter(|number| (RTMIN..=RTMAX).contains(number))
    };
    match short.split_at_checked(5) {
        Some(("RTMIN", offset)) => return real_time(RTMIN, offset),
        Some(("RTMAX", offset)) => return real_time(RTMAX, offset),
        Some(_) | None => {}
    }
    let usual = match short {
        "CLD" => "CHLD",
        "IOT" => "ABRT",
        "POLL" => "IO",
        other => other,
    };
    let named = format!("SIG{usual}").parse::<Signal>().ok().map(|signal| signal as i32);
    named.or_else(|| name.parse().ok().filter(|number| (1..=RTMAX).contains(number)))
}

/// The name that Kubernetes has for a signal.
pub fn name(number: i32) -> Option<String> {
    match number {
        RTMIN => Some("SIGRTMIN".to_owned()),
        35..=49 => Some(format!("SIGRTMIN+{}", number - RTMIN)),
        50..=63 => Some(format!("SIGRTMAX-{}", RTMAX - number)),
        RTMAX => Some("SIGRTMAX".to_owned()),
        _ => Signal::try_from(number).ok().map(|signal| signal.as_str().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_signals_have_names_and_numbers() {
        let cases =
            [("", 15), ("SIGQUIT", 3), ("int", 2), ("9", 9), ("SIGRTMIN+3", 37), ("RTMAX-1", 63), ("SIGIOT", 6)];
        for (name, expect) in cases {
            assert_eq!(stop_signal(None, Some(name)).unwrap(), expect, "{name:?}");
        }
        for name in ["SIGNOTHING", "99", "SIGRTMIN+31", "SIGRTMAX+1", "SIGRTMINx"] {
            assert!(stop_signal(None, Some(name)).is_err(), "{name}");
        }
        assert_eq!(stop_signal(Some("SIGUSR1"), Some("SIGQUIT")).unwrap(), 10);
    }

    #[test]
    fn every_name_leads_back_to_its_number() {
        for signal in (1..32).chain(RTMIN..=RTMAX) {
            assert_eq!(number(&name(signal).unwrap()), Some(signal));
        }
    }
}
