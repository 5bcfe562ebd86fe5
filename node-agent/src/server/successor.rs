//! `PUT /masters/{address}?successor`: a master that was restored at a new address tells the node where it is.
//!
//! The address is only a hint: like any master, it must show the cluster's certificate before anything is sent there. A node that still
//! has a master refuses. So does every node if the parameter is missing: up to 0.5.0, a copy that was restored as a drill announces itself too.

use std::net::SocketAddr;

use axum::{
    Router,
    extract::{Path, RawQuery},
    http::StatusCode,
    routing::put,
};
use client::{Masters, masters::Health};

use super::Api;

pub(crate) fn router(masters: Option<Masters>) -> Router<Api> {
    let Some(masters) = masters else { return Router::new() };
    let announce = async move |Path(address): Path<SocketAddr>, RawQuery(query): RawQuery| {
        let status = verdict(&masters.list(), address, query.as_deref());
        if status == StatusCode::ACCEPTED {
            tracing::info!(%address, "no known master responds: trying the one that has announced itself");
            masters.introduce(address);
        }
        status
    };
    Router::new().route("/masters/{address}", put(announce))
}

/// 202 until the node has reached the address, and then 200.
fn verdict(known: &[(SocketAddr, Health)], address: SocketAddr, query: Option<&str>) -> StatusCode {
    let others = || known.iter().filter(|(other, _)| *other != address).map(|(_, health)| *health);
    if known.contains(&(address, Health::Ready)) {
        StatusCode::OK
    } else if query != Some("successor") || others().any(|health| health == Health::Ready) {
        StatusCode::CONFLICT
    } else if others().all(|health| health == Health::Dead) {
        StatusCode::ACCEPTED
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_moves_only_when_all_its_masters_are_dead() {
        let address = |host: u8| SocketAddr::from(([10, 0, 0, host], 6443));
        for (health, announced, status) in [
            ([Health::Dead, Health::Dead], 9, 202),
            ([Health::Dead, Health::Unknown], 2, 202),
            ([Health::Dead, Health::Ready], 2, 200),
            ([Health::Dead, Health::Ready], 9, 409),
            ([Health::Dead, Health::Leaderless], 9, 503),
        ] {
            let known: Vec<_> = [address(1), address(2)].into_iter().zip(health).collect();
            assert_eq!(verdict(&known, address(announced), Some("successor")), status, "{health:?}");
        }
        assert_eq!(verdict(&[(address(1), Health::Dead)], address(9), None), 409, "it may be a copy");
    }
}
