//! Plays hundreds of histories at once on fresh control planes, so that they wait for timers together.

use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::Instant,
};

use super::{
    control_plane::ControlPlane,
    play::{Director, Match, Role},
};
use crate::{error::Result, server::Pace, start::Site};

/// Larger batches last so long that a Deployment could reach its deadline.
const BATCH_SIZE: usize = 1000;

/// Who plays. Kontiki alone needs recorded states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sides {
    Both,
    Kontiki,
    Kubernetes,
}

/// Fills in the matches. Histories that change the leader get three masters of their own: an election makes the controllers
/// look at everything again, which would hide a missed change in the others.
pub(super) fn play(kontiki: &Path, matches: &[Match], sides: Sides, pace: Pace) -> Result<()> {
    for batch in matches.chunks(BATCH_SIZE) {
        let started = Instant::now();
        let sites = [Site::new()?, Site::new()?];
        let (with_elections, without) = batch.iter().partition::<Vec<_>, _>(|it| it.history.changes_leader());

        let single_master = ControlPlane::kontiki(&sites[0], kontiki, 1)?;
        let mut parts = Vec::new();
        if sides != Sides::Kontiki {
            parts.push((Role::Peer, ControlPlane::kubernetes(&sites[0])?, Vec::from_iter(batch)));
        }
        if sides != Sides::Kubernetes && !with_elections.is_empty() {
            parts.push((Role::Judged, ControlPlane::kontiki(&sites[1], kontiki, 3)?, with_elections));
        }
        parts.push((Role::Judged, single_master, if sides == Sides::Kubernetes { Vec::new() } else { without }));

        let has_failed = &AtomicBool::new(false);
        thread::scope(|scope| {
            let threads = Vec::from_iter(parts.into_iter().map(|(role, plane, matches)| {
                let director = Director { role, pace, has_failed };
                scope.spawn(move || director.play(plane, &matches).inspect_err(|_| has_failed.store(true, SeqCst)))
            }));
            threads.into_iter().try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;

        let failures = batch.iter().filter_map(Match::failure).count();
        eprintln!("played {} histories in {} s; {failures} differed", batch.len(), started.elapsed().as_secs());
    }
    Ok(())
}
