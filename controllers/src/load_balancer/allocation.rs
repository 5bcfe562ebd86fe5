//! Gives Services addresses from the pool, one for each of their IP families.
//!
//! A Service keeps what it has. An address that it gives up is free only once its status says so, so no two ever share one.

use std::collections::BTreeMap;
use std::net::IpAddr;

use client::load_balancer::{self as status, POOL_ADDRESS};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};

use super::{Outcome, Pool, key};

/// Asks for addresses as `loadBalancerIP` does, but for one of each family.
const ANNOTATION: &str = "kontiki.io/load-balancer-ips";

/// A reason and a message.
type Refusal = (&'static str, String);

/// The addresses that a Service asks for.
pub(super) fn requested(service: &Service) -> Result<Vec<IpAddr>, Refusal> {
    let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref()).unwrap_or_default();
    let annotation =
        service.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION)).map_or("", String::as_str);
    let invalid = |why: String| ("InvalidAddress", format!("{why}: correct spec.loadBalancerIP or {ANNOTATION}"));
    let mut addresses: Vec<IpAddr> = Vec::new();
    for text in annotation.split(',').chain([field]).map(str::trim).filter(|text| !text.is_empty()) {
        let shown: String = text.chars().take(64).collect();
        let address: IpAddr = text.parse().map_err(|_| invalid(format!("{shown:?} is not an IP address")))?;
        let family = status::family(address);
        if !status::has_family_of(service, address) {
            return Err(invalid(format!("{address} is {family}, which is not in spec.ipFamilies")));
        }
        if addresses.iter().any(|other| status::family(*other) == family && *other != address) {
            return Err(invalid(format!("Two {family} addresses are asked for")));
        }
        addresses.push(address);
    }
    Ok(addresses)
}

struct Allocator<'a> {
    pool: &'a Pool,
    /// Each address in use, and its user.
    users: BTreeMap<IpAddr, String>,
}

fn user(service: &Service) -> String {
    format!("Service {}", key(service))
}

fn published(service: &Service) -> Vec<IpAddr> {
    if status::reason(service) == POOL_ADDRESS { status::addresses(service) } else { Vec::new() }
}

/// The outcome for each of `services`, which are sorted by age. `users` are the addresses that others have.
pub(super) fn assign(services: &[&Service], pool: &Pool, users: BTreeMap<IpAddr, String>) -> Vec<Outcome> {
    let mut allocator = Allocator { pool, users };
    // What is published comes first, then what is asked for by name.
    let asked_for = |service: &Service| requested(service).unwrap_or_default();
    let claims: [fn(&Service) -> Vec<IpAddr>; 2] = [published, asked_for];
    for claimed in claims {
        for &service in services {
            for address in claimed(service) {
                allocator.users.entry(address).or_insert_with(|| user(service));
            }
        }
    }
    services.iter().map(|service| allocator.outcome(service)).collect()
}

impl Allocator<'_> {
    fn outcome(&mut self, service: &Service) -> Outcome {
        let requested = match requested(service) {
            Ok(requested) => requested,
            Err((reason, message)) => return Outcome::pending(reason, message),
        };
        let (mut addresses, mut refusal) = (Vec::new(), None);
        for family in status::families(service) {
            let asked = requested.iter().copied().find(|address| status::family(*address) == family);
            match self.choose(service, family, asked) {
                Ok(address) => addresses.push(address.to_string()),
                Err(why) => refusal = refusal.or(Some(why)),
            }
        }
        let mut message = format!("Assigned {}", addresses.join(" and "));
        let is_lacking = refusal.is_some();
        match refusal {
            Some((reason, why)) if addresses.is_empty() => return Outcome::pending(reason, why),
            Some((_, why)) => message = format!("{message} only. {why}"),
            None => {}
        }
        let entry = |ip| LoadBalancerIngress { ip: Some(ip), ip_mode: Some("VIP".to_owned()), ..Default::default() };
        Outcome { ingress: addresses.into_iter().map(entry).collect(), reason: POOL_ADDRESS, message, is_lacking }
    }

    fn choose(&mut self, service: &Service, family: &str, asked: Option<IpAddr>) -> Result<IpAddr, Refusal> {
        let (pool, own) = (self.pool, user(service));
        let can_keep = |address: &IpAddr| {
            status::family(*address) == family
                && asked.is_none_or(|asked| asked == *address)
                && (pool.is_empty() || pool.contains(*address))
                && self.users.get(address) == Some(&own)
        };
        if let Some(address) = published(service).into_iter().find(can_keep) {
            return Ok(address);
        }
        if let Some(address) = asked {
            return match self.users.get(&address) {
                _ if !pool.contains(address) => Err(not_in_pool(address)),
                Some(other) if *other != own => {
                    Err(("AddressInUse", format!("{address} is used by {other}: ask for another address, or for none")))
                }
                Some(_) | None => Ok(address),
            };
        }
        let Some(address) = pool.addresses(family == "IPv4").find(|address| !self.users.contains_key(address)) else {
            let message = format!(
                "The pool has no free {family} address: add a range to --load-balancer-pool on every master, or delete \
                 another Service of type LoadBalancer"
            );
            return Err(("PoolExhausted", message));
        };
        self.users.insert(address, own);
        Ok(address)
    }
}

pub(super) fn not_in_pool(address: IpAddr) -> Refusal {
    let fix = "add it to --load-balancer-pool on every master, or do not ask for an address";
    ("AddressNotInPool", format!("{address} is not in the pool: {fix}"))
}
