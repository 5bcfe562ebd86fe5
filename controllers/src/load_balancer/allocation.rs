//! Gives Services addresses from the pool, one for each of their IP families.
//!
//! A Service keeps what it has. An address that it gives up is free only once its status says so, so two
//! have the same only by [`sharing`](super::sharing).

use std::collections::BTreeMap;
use std::iter::repeat;
use std::net::IpAddr;

use client::load_balancer::{self as status, POOL_ADDRESS};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};

use super::annotations::{ANNOTATION, METALLB_ADDRESSES, withheld};
use super::sharing::Sharers;
use super::{Outcome, Pool, key, migration};

/// A reason and a message.
pub(super) type Refusal = (&'static str, String);

/// The addresses that a Service asks for.
pub(super) fn requested(service: &Service) -> Result<Vec<IpAddr>, Refusal> {
    parse(service, &METALLB_ADDRESSES)
}

/// The same without MetalLB's annotations.
pub(super) fn requested_natively(service: &Service) -> Result<Vec<IpAddr>, Refusal> {
    parse(service, &[])
}

fn parse(service: &Service, further: &[&'static str]) -> Result<Vec<IpAddr>, Refusal> {
    let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref());
    let annotation = |name: &&'static str| Some((*name, service.metadata.annotations.as_ref()?.get(*name)?.as_str()));
    let annotations = [ANNOTATION].iter().chain(further).filter_map(annotation);
    let sources = Vec::from_iter(annotations.chain(field.map(|text| ("spec.loadBalancerIP", text))));
    let names = Vec::from_iter(sources.iter().map(|(name, _)| *name)).join(" or ");
    let invalid = |why: String| ("InvalidAddress", format!("{why}: correct {names}"));
    let mut addresses: Vec<IpAddr> = Vec::new();
    for text in sources.iter().flat_map(|(_, list)| list.split(',')).map(str::trim).filter(|text| !text.is_empty()) {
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
    /// The addresses that machines and other controllers' Services report.
    others: BTreeMap<IpAddr, String>,
    sharers: Sharers<'a>,
}

fn user(service: &Service) -> String {
    format!("Service {}", key(service))
}

fn published(service: &Service) -> Vec<IpAddr> {
    if status::reason(service) == POOL_ADDRESS { status::addresses(service) } else { Vec::new() }
}

/// Whether MetalLB's annotation would cost a Service the address that it got while the annotation was ignored.
fn keeps_earlier_address(service: &Service, pool: &Pool) -> bool {
    let (held, native) = (published(service), requested_natively(service));
    let is_candidate = migration::may_keep_address(service);
    if !is_candidate || !held.iter().any(|address| pool.is_empty() || pool.contains(*address)) {
        return false;
    }
    let Ok(native) = native else { return false };
    !requested(service).is_ok_and(|all| all.iter().all(|address| held.contains(address) || native.contains(address)))
}

fn effective_request(service: &Service, pool: &Pool) -> Result<Vec<IpAddr>, Refusal> {
    if keeps_earlier_address(service, pool) { requested_natively(service) } else { requested(service) }
}

/// The outcome for each of `services`, which are sorted by age. `others` are the addresses that others have.
pub(super) fn assign(services: &[&Service], pool: &Pool, others: BTreeMap<IpAddr, String>) -> Vec<Outcome> {
    // What is published comes first, since DNS records name it. Then what others have, then what is asked for by name.
    let held = Vec::from_iter(services.iter().flat_map(|it| published(it).into_iter().zip(repeat(*it))));
    let asked_for = services.iter().flat_map(|it| effective_request(it, pool).into_iter().flatten().zip(repeat(*it)));
    let asked_for = Vec::from_iter(asked_for);
    let named = |&(address, service): &(IpAddr, &Service)| (address, user(service));
    let mut users = BTreeMap::new();
    for (address, user) in held.iter().map(named).chain(others.clone()).chain(asked_for.iter().map(named)) {
        users.entry(address).or_insert(user);
    }
    let free = asked_for.into_iter().filter(|(address, _)| !others.contains_key(address));
    let sharers = Sharers::new(held.into_iter().chain(free));
    let mut allocator = Allocator { pool, users, others, sharers };
    services.iter().map(|service| allocator.outcome(service)).collect()
}

impl Allocator<'_> {
    fn outcome(&mut self, service: &Service) -> Outcome {
        if let Some(outcome) = withheld(service) {
            return outcome;
        }
        let requested = match effective_request(service, self.pool) {
            Ok(requested) => requested,
            Err((reason, message)) => return Outcome::pending(reason, message),
        };
        let (mut addresses, mut refusal, mut conflict) = (Vec::new(), None, None);
        for family in status::families(service) {
            let asked = requested.iter().copied().find(|address| status::family(*address) == family);
            match self.choose(service, family, asked) {
                Ok(address) => {
                    addresses.push(address.to_string());
                    conflict = conflict.or(self.others.get(&address).map(|other| (address, other.clone())));
                }
                Err(why) => refusal = refusal.or(Some(why)),
            }
        }
        let (listed, keeps) = (addresses.join(" and "), keeps_earlier_address(service, self.pool));
        let mut message = format!("Assigned from the pool: {listed}");
        if keeps {
            message = format!(
                "MetalLB's annotation loadBalancerIPs is not honoured, so that the upgrade does not move this Service: \
                 remove it, or ask for the same with {ANNOTATION}. Kept {listed}"
            );
        }
        let is_lacking = keeps || refusal.is_some() || conflict.is_some();
        match refusal {
            Some((reason, why)) if addresses.is_empty() => return Outcome::pending(reason, why),
            Some((_, why)) => message = format!("{message} only. {why}"),
            None => {}
        }
        if let Some((address, other)) = conflict {
            message = format!(
                "{message}. {address} is also reported by {other}: correct that, or ask for another address with {ANNOTATION}"
            );
        }
        let entry = |ip| LoadBalancerIngress { ip: Some(ip), ip_mode: Some("VIP".to_owned()), ..Default::default() };
        let ingress = addresses.into_iter().map(entry).collect();
        Outcome { ingress, reason: POOL_ADDRESS, message, is_lacking, keeps_address: keeps }
    }

    fn choose(&mut self, service: &Service, family: &str, asked: Option<IpAddr>) -> Result<IpAddr, Refusal> {
        let (pool, own) = (self.pool, user(service));
        let can_keep = |address: &IpAddr| {
            status::family(*address) == family
                && asked.is_none_or(|asked| asked == *address)
                && (pool.is_empty() || pool.contains(*address))
                && (self.users.get(address) == Some(&own) || self.sharers.admits(*address, service))
        };
        if let Some(address) = published(service).into_iter().find(can_keep) {
            return Ok(address);
        }
        if let Some(address) = asked {
            return match self.users.get(&address) {
                _ if !pool.contains(address) => Err(not_in_pool(address)),
                Some(other) if *other != own && !self.sharers.admits(address, service) => {
                    let fix = self.sharers.obstacle(address, service).unwrap_or("ask for another address, or for none");
                    Err(("AddressInUse", format!("{address} is used by {other}: {fix}")))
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
