//! The effects of netem that a [`super::Line`] has too, in the words of `tc`.

use std::time::Duration;

use apimachinery::duration;

/// What happens to packets.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Netem {
    delay: Duration,
    /// Each delay is drawn evenly from this much below `delay` to this much above it.
    jitter: Duration,
    of_delay: Draws,
    loss: Chance,
    duplicate: Chance,
    corrupt: Chance,
}

/// What happens to one packet.
pub(super) struct Fate {
    pub(super) delay: Duration,
    pub(super) is_lost: bool,
    pub(super) is_duplicated: bool,
    pub(super) is_corrupted: bool,
}

/// Random numbers from 0 to 1. Each repeats the last with the probability `correlation`, so that their mean stays the same.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Draws {
    correlation: f64,
    last: Option<f64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Chance {
    probability: f64,
    draws: Draws,
}

impl Draws {
    fn next(&mut self) -> f64 {
        let repeated = self.last.filter(|_| rand::random_bool(self.correlation));
        *self.last.insert(repeated.unwrap_or_else(rand::random))
    }
}

impl Chance {
    fn happens(&mut self) -> bool {
        self.draws.next() < self.probability
    }
}

impl Netem {
    /// Reads `netem` with any of `delay TIME [JITTER [CORRELATION]]`, and `loss`, `duplicate` and `corrupt`, each with
    /// `PERCENT [CORRELATION]`. Any other queue is left to the kernel.
    pub(crate) fn parse(qdisc: &str) -> Option<Self> {
        let words = Vec::from_iter(qdisc.strip_prefix("netem ")?.split_whitespace());
        let is_number = |word: &str| word.starts_with(|first: char| first.is_ascii_digit());

        let mut netem = Self::default();
        for effect in words.chunk_by(|_, next| is_number(next)) {
            match *effect {
                ["delay", delay, ref rest @ ..] if rest.len() <= 2 => {
                    netem.delay = duration::parse(delay).ok()?;
                    netem.jitter = duration::parse(rest.first().unwrap_or(&"0")).ok()?;
                    netem.of_delay.correlation = share(rest.get(1))?;
                }
                ["loss", ref numbers @ ..] => netem.loss = chance(numbers)?,
                ["duplicate", ref numbers @ ..] => netem.duplicate = chance(numbers)?,
                ["corrupt", ref numbers @ ..] => netem.corrupt = chance(numbers)?,
                _ => return None,
            }
        }
        Some(netem).filter(|netem| netem.delay.max(netem.jitter) <= crate::faults::step::DURATION_MAX)
    }

    /// Otherwise the headers of a packet are enough.
    pub(super) fn needs_payload(&self) -> bool {
        self.duplicate.probability + self.corrupt.probability > 0.0
    }

    pub(super) fn draw(&mut self) -> Fate {
        let longest = self.delay + self.jitter;
        Fate {
            delay: longest.saturating_sub(self.jitter.mul_f64(2.0 * self.of_delay.next())),
            is_lost: self.loss.happens(),
            is_duplicated: self.duplicate.happens(),
            is_corrupted: self.corrupt.happens(),
        }
    }
}

fn chance(numbers: &[&str]) -> Option<Chance> {
    let draws = Draws { correlation: share(numbers.get(1))?, last: None };
    (1..=2).contains(&numbers.len()).then_some(Chance { probability: share(numbers.first())?, draws })
}

/// A percentage as a number from 0 to 1; 0 if there is no word.
fn share(word: Option<&&str>) -> Option<f64> {
    let percent: f64 = word.unwrap_or(&"0").trim_end_matches('%').parse().ok()?;
    (0.0..=100.0).contains(&percent).then_some(percent / 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_words_are_left_to_the_kernel() {
        for qdisc in ["tbf rate 1mbit", "netem delay 5ms reorder 25%", "netem delay 5", "netem loss 101", "netem loss"]
        {
            assert_eq!(Netem::parse(qdisc), None, "{qdisc}");
        }
    }

    #[test]
    fn each_effect_has_its_mean_whatever_the_correlation() {
        let mut netem = Netem::parse("netem delay 50ms 20ms 25 loss 10% 25% duplicate 20 corrupt 30").unwrap();
        let fates = Vec::from_iter((0..100_000).map(|_| netem.draw()));
        let percent =
            |happened: fn(&Fate) -> bool| (fates.iter().filter(|fate| happened(fate)).count() + 1000) / 2000 * 2;

        assert!(fates.iter().all(|fate| (30..=70).contains(&fate.delay.as_millis())));
        assert_eq!(percent(|fate| fate.delay.as_millis() < 34), 10);
        assert_eq!(percent(|fate| fate.is_lost), 10);
        assert_eq!(percent(|fate| fate.is_duplicated), 20);
        assert_eq!(percent(|fate| fate.is_corrupted), 30);
    }
}
