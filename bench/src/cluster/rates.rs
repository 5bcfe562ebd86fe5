//! How many pods a control plane creates and binds per second, and the CPU time of one.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::{
    control_plane::ControlPlane,
    observers::PodCount,
    workload::{self, Placement},
};
use crate::processes::processor_time;

/// Lets what happened before end.
const SETTLING: Duration = Duration::from_secs(1);
/// A whole round of Kontiki's lease renewals.
const IDLE: Duration = Duration::from_secs(3);

/// One measurement.
pub struct Rate {
    /// From the first Deployment's creation until a watch shows the last pod bound.
    pub pods_per_second: f64,
    /// The CPU time of the control plane for one pod, without what it uses when idle.
    pub cost: Duration,
}

/// The cores that these processes use while nothing happens but lease renewals.
pub async fn idle_cores(pids: &[i32]) -> f64 {
    tokio::time::sleep(SETTLING).await;
    let (start, before) = (Instant::now(), processor_time(pids));
    tokio::time::sleep(IDLE).await;
    processor_time(pids).saturating_sub(before).div_duration_f64(start.elapsed())
}

/// Creates the pods in a new namespace, and waits until all are bound.
///
/// # Errors
/// When they are refused or not scheduled.
pub async fn measure(plane: &ControlPlane, pods: usize, placement: Placement, idle_cores: f64) -> Result<Rate> {
    let namespace = format!("{placement:?}").to_lowercase();
    let mut connection = plane.endpoint().connect().await?;
    workload::create_namespace(&mut connection, &namespace).await?;
    let mut bound = PodCount::watch(plane.endpoint(), Some(&namespace), PodCount::BOUND);
    tokio::time::sleep(SETTLING).await;
    let (start, before) = (Instant::now(), processor_time(&plane.pids()));
    workload::deploy(&mut connection, &[namespace], pods, placement).await?;
    bound.reach(pods).await?;
    let (elapsed, used) = (start.elapsed(), processor_time(&plane.pids()).saturating_sub(before));
    Ok(Rate {
        pods_per_second: pods as f64 / elapsed.as_secs_f64(),
        cost: used.saturating_sub(elapsed.mul_f64(idle_cores)).div_f64(pods as f64),
    })
}
