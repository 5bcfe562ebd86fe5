//! Divides the server's seats among the priority levels: by their shares, and idle seats to the levels that need them.

/// What a level is entitled to, and what it needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim {
    pub(super) shares: usize,
    pub(super) lendable_percent: usize,
    /// `None` is no limit.
    pub(super) borrowing_percent: Option<usize>,
    /// The most seats that its requests have recently held or waited for.
    pub(super) demand: usize,
}

/// The seats of a level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Seats {
    /// By its shares.
    pub(super) nominal: usize,
    /// What it keeps when it lends all that it may.
    pub(super) lower: usize,
    /// What it has when it borrows all that it may.
    pub(super) upper: usize,
    /// The limit in force.
    pub(super) current: usize,
}

/// A level that needs its nominal seats has them, whatever the others need.
pub(super) fn divide(total: usize, claims: &[Claim]) -> Vec<Seats> {
    let shares = claims.iter().map(|claim| claim.shares).sum::<usize>().max(1);
    let reserve = |claim: &Claim| {
        let nominal = (total * claim.shares).div_ceil(shares);
        let percent = |percent: usize| (nominal * percent + 50) / 100;
        let lower = nominal.saturating_sub(percent(claim.lendable_percent));
        let upper = nominal + claim.borrowing_percent.map_or(total, percent);
        Seats { nominal, lower, upper, current: claim.demand.clamp(lower, nominal) }
    };
    let mut seats: Vec<Seats> = claims.iter().map(reserve).collect();
    let mut spare: usize = seats.iter().map(|seats| seats.nominal - seats.current).sum();
    // What is needed now, then room for that need to grow, then back to the lenders.
    let targets: [fn(&Claim, &Seats) -> usize; 3] = [
        |claim, _| claim.demand,
        |claim, seats| if claim.demand >= seats.nominal { claim.demand * 2 } else { 0 },
        |_, seats| seats.nominal,
    ];
    for target in targets {
        while spare > 0 {
            let before = spare;
            for (claim, seats) in claims.iter().zip(&mut seats) {
                if spare > 0 && seats.current < target(claim, seats).min(seats.upper) {
                    seats.current += 1;
                    spare -= 1;
                }
            }
            if spare == before {
                break;
            }
        }
    }
    seats
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_seats_are_lent_within_both_limits_and_come_back_on_demand() {
        // Three levels of 100 seats: one lends nothing, one half, one all. The first may borrow 20.
        let settings = [(0, Some(20)), (50, None), (100, None)];
        for (demands, expected) in [
            ([0, 0, 0], [100, 100, 100]),
            ([500, 0, 0], [120, 100, 80]),
            ([0, 500, 0], [100, 200, 0]),
            ([0, 0, 500], [100, 50, 150]),
            ([0, 80, 500], [100, 80, 120]),
            ([500, 500, 0], [120, 180, 0]),
            ([500, 500, 500], [100, 100, 100]),
        ] {
            let claim = |((lendable_percent, borrowing_percent), demand)| Claim {
                shares: 10,
                lendable_percent,
                borrowing_percent,
                demand,
            };
            let claims: Vec<Claim> = settings.into_iter().zip(demands).map(claim).collect();
            let seats: Vec<usize> = divide(300, &claims).iter().map(|seats| seats.current).collect();
            assert_eq!(seats, expected, "{demands:?}");
        }
    }
}
