//! Checks of the masters: the store's quorum and members, and each master's API port.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result};
use apimachinery::view::metadata;
use bytes::Bytes;
use client::masters::SERVER_NAME;
use futures_util::future::join_all;
use http::{Request, header};
use http_body_util::{BodyExt as _, Full, Limited};
use jiff::{SignedDuration, Timestamp};
use kontiki_access::{
    api_access::ApiAccess,
    connection::{Connection, is_denied},
    culprits::{Culprit, GroupReport},
    routes::SETTINGS_PATH,
    store_report::{MOVED_OR_LOST, MemberReport, Role, StoreReport},
    tolerance::Tolerance,
};
use kontiki_host::flags::API_PORT;
use kontiki_preflight::Finding;
use rustls::{
    AlertDescription,
    CertificateError::{ExpiredContext, NotValidYetContext},
};
use serde_json::{Value, json};
use store::Symptom;
use tokio::{io::AsyncReadExt as _, net::TcpStream, time::timeout};
use tokio_rustls::client::TlsStream;

use crate::{
    hosts::{self, Host},
    list::{Problems, machine},
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// For a master that has failed another check, and may be dead.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const FSYNC_P99_ADVISED_MICROS: f64 = 100_000.0;
const START: &str = "`systemctl start kontiki-server`, or `kontiki up`";

/// The finding when there is no report of the store at all.
pub(super) fn unreachable(error: &anyhow::Error) -> Finding {
    if is_denied(error) {
        let fix = "use an admin's kubeconfig, from `kontiki kubeconfig` on a master";
        return Finding::skipped("masters", format!("{error:#}; {fix}"));
    }
    let fix = format!("start the masters ({START}), and open their ports to this machine");
    Finding::failed("masters", format!("{error:#}"), fix)
}

/// Whether a quorum may be there, and the findings that no culprit explains.
pub(super) fn judge(store: &StoreReport, culprits: &[Culprit]) -> (bool, Vec<Finding>) {
    let voters = store.voters();
    let up = store.members.iter().filter(|member| member.is_in_quorum()).count();
    let responding = store.members.iter().filter(|member| member.voter && member.role != Role::Silent).count();
    let needed = voters / 2 + 1;
    let is_short = store.members.len() < 3;
    let are = if voters == 1 { "master is" } else { "masters are" };
    let state = format!("{up} of {voters} voting {are} up");
    let quorum = match up.checked_sub(needed) {
        None if !culprits.is_empty() => Finding::failed(
            "quorum",
            format!("{responding} of {voters} voting masters respond, and they have no quorum"),
            "repair the masters that are named",
        ),
        Some(_) if !culprits.is_empty() => {
            Finding::warning("quorum", format!("{state}, and not all are healthy"), "restart no healthy one")
        }
        None if responding >= needed => Finding::failed(
            "quorum",
            format!("{responding} of {voters} voting masters respond, but only {up} have a leader"),
            "let the masters reach each other's Raft port in both directions",
        ),
        None => {
            let silent = store.members.iter().filter(|member| member.voter && member.role == Role::Silent);
            let silent = Vec::from_iter(silent.map(|member| member.name.as_str())).join(", ");
            Finding::failed(
                "quorum",
                format!("{responding} of {voters} voting masters respond, and {needed} are needed"),
                format!("start the others that vote: {silent} ({START}); {MOVED_OR_LOST}"),
            )
        }
        Some(0) => Finding::warning(
            "quorum",
            format!("{state}; one more failure stops the cluster"),
            if is_short { "add masters until there are three" } else { "bring the other masters back" },
        ),
        Some(margin) => Finding::ok("quorum", format!("{state}; {margin} more may fail")),
    };
    // Without a quorum, having no leader is no fault of a member's own.
    let members = store.members.iter().filter(|member| up >= needed || member.role != Role::NoLeader);
    let has_alarm = |it: &MemberReport| it.role != Role::NoLeader && it.state.iter().any(|it| !it.alarms.is_empty());
    let members = members.filter(|member| has_alarm(member) || !is_sick(member, culprits));
    let mut problems: Vec<Finding> = members.filter_map(|it| member(it, store, up >= needed)).collect();
    if !store.without_api_vip.is_empty() {
        let masters = store.without_api_vip.join(", ");
        let message = format!("the virtual address is down whenever one of these masters leads: {masters}");
        problems.push(Finding::warning("masters", message, "start them with the --api-vip of the others"));
    }
    if up >= needed && culprits.is_empty() {
        problems = hosts::or_ok(problems, "masters", "all respond, have caught up and have no alarm".to_owned());
    }
    (up >= needed, [quorum].into_iter().chain(zones(&store.members)).chain(problems).collect())
}

/// The loss of the quorum, if this report shows one.
pub fn lost_quorum(group: &GroupReport) -> Problems {
    let (_, mut findings) = judge(&group.store, &group.culprits);
    findings.retain(|finding| finding.check == "quorum");
    Problems::default().with_checks(&findings)
}

/// Masters that are all in one zone get no warning: a cloud labels them so, whether or not the cluster is meant to span zones.
fn zones(members: &[MemberReport]) -> Option<Finding> {
    let message = Tolerance::about_zones(members)?;
    let spans_zones = members.iter().any(|member| member.zone != members[0].zone);
    if !spans_zones || Tolerance::of(members).vital_zones.is_empty() {
        return Some(Finding::ok("zones", message));
    }
    Some(Finding::warning("zones", message, "have masters in three zones, and bring back those that are down"))
}

pub(super) fn is_sick(member: &MemberReport, culprits: &[Culprit]) -> bool {
    culprits.iter().any(|it| it.involves(&member.name))
}

fn member(member: &MemberReport, store: &StoreReport, has_quorum: bool) -> Option<Finding> {
    let name = &member.name;
    let is_replaced = store.members.iter().any(|other| other.name == *name && other.state.is_some());
    if let Some(problem) = member.problem() {
        let fix = match &member.state {
            None if is_replaced => {
                let first = if has_quorum { "" } else { "restore the quorum, and then " };
                format!("another master has its name now: {first}run `kontiki master remove {name}`")
            }
            None if !has_quorum => format!("start it ({START}) and open its ports"),
            None if member.tie_breaker => format!(
                "start it ({START}) and open its ports; if it is gone, run `kontiki master remove {name}`, and join another \
                 machine with --tie-breaker"
            ),
            None => format!(
                "start it ({START}) and open its ports; if it is gone, add a new master, and run `kontiki master remove {name}`"
            ),
            Some(_) if member.role == Role::NoLeader => {
                "check its disk, and its Raft port in both directions".to_owned()
            }
            Some(state) if !state.alarms.is_empty() => {
                format!("for NOSPACE, free disk space or raise --quota-backend-bytes; otherwise read the log of {name}")
            }
            Some(_) => format!("wait for it to catch up; if it does not, check the disk and the network of {name}"),
        };
        let role = match member {
            MemberReport { tie_breaker: true, .. } => "tie-breaker",
            MemberReport { voter: true, .. } => "master",
            MemberReport { .. } => "spare master",
        };
        let subject = if member.state.is_none() { machine(name) } else { format!("master/{name}") };
        return Some(Finding::failed("masters", format!("{role} {problem}"), fix).about(subject));
    }
    let micros = member.state.as_ref()?.fsync_p99_micros.filter(|micros| *micros > FSYNC_P99_ADVISED_MICROS)?;
    let message = format!("the fsync p99 of master {name} is {:.0} ms", micros / 1000.0);
    Some(Finding::warning("masters", message, "put its directory on an SSD that nothing else keeps busy"))
}

/// A master's API port, if it has one. That of one which the kubeconfig lacks is taken to be like the others'.
pub fn api_address(known: &[SocketAddr], member: &MemberReport) -> Option<SocketAddr> {
    let ip = member.address.parse::<IpAddr>().ok().filter(|_| !member.tie_breaker)?;
    known.iter().copied().find(|it| it.ip() == ip).or_else(|| Some(SocketAddr::new(ip, known.first()?.port())))
}

/// The masters whose clocks are so wrong that they can talk neither to the others nor to this command.
pub async fn wrong_clocks(connection: &Connection, group: &Result<GroupReport>) -> Vec<Culprit> {
    // The other checks report what is wrong with the credentials.
    let Ok(access) = connection.api().and_then(|it| it.check_expiry().map(|()| it)) else { return Vec::new() };
    let known = access.addresses().await.unwrap_or_default();
    let suspects: Vec<(String, SocketAddr)> = match (group, connection) {
        (Ok(GroupReport { store, culprits, .. }), _) => {
            let lost = store
                .members
                .iter()
                .filter(|it| matches!(it.role, Role::Silent | Role::NoLeader) && !is_sick(it, culprits));
            lost.filter_map(|it| Some((it.name.clone(), api_address(&known, it)?))).collect()
        }
        (_, Connection::Local(cluster, _)) => {
            cluster.masters().map(|it| (it.name.clone(), (it.address, API_PORT).into())).collect()
        }
        _ => known.iter().map(|address| (address.ip().to_string(), *address)).collect(),
    };
    let requests = Vec::from_iter(
        suspects.iter().map(|(name, address)| timeout(CLOCK_TIMEOUT, wrong_clock(&access, name, *address))),
    );
    join_all(requests).await.into_iter().flatten().flatten().collect()
}

async fn wrong_clock(access: &ApiAccess, name: &str, address: SocketAddr) -> Option<Culprit> {
    let differs = match async { clock_offset(access, access.connect(address).await?).await }.await {
        Ok(offset) => offset.abs() > hosts::OFFSET_MAX,
        Err(_) => {
            // A server refuses a certificate after the handshake, and with the same alert if it is not valid yet.
            let error = async { anyhow::Ok(access.connect(address).await?.read_u8().await?) }.await.err()?;
            matches!(
                error.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref()?,
                rustls::Error::AlertReceived(AlertDescription::CertificateExpired)
                    | rustls::Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. })
            )
        }
    };
    let evidence =
        format!("has a wrong clock, if this machine's {} is right", apimachinery::clock::now().strftime("%F %R UTC"));
    differs.then(|| Culprit::new(name, None, Symptom::Clock { ahead_seconds: 0 }, Some(evidence)))
}

/// Reads the certificate, the clock and the settings of each of these masters, at its API port.
pub(super) async fn ask(access: &ApiAccess, members: &[&MemberReport]) -> Result<(Vec<Host>, Vec<Finding>)> {
    let known = access.addresses().await?;
    let requests = Vec::from_iter(members.iter().filter_map(|it| Some(ask_one(access, it, api_address(&known, it)?))));
    let (hosts, findings): (Vec<Host>, Vec<Option<Finding>>) = join_all(requests).await.into_iter().unzip();
    Ok((hosts, findings.into_iter().flatten().collect()))
}

async fn ask_one(access: &ApiAccess, member: &MemberReport, address: SocketAddr) -> (Host, Option<Finding>) {
    let version = member.version.clone().filter(|version| version != "-");
    let mut host = Host { name: format!("master {}", member.name), version, ..Host::default() };
    let stream = match timeout(TIMEOUT, access.connect(address)).await.context("no response").flatten() {
        Ok(stream) => stream,
        Err(error) => {
            let message = format!("cannot connect to the API of {} at {address}: {error:#}", host.name);
            let fix = "clients here cannot fail over to it: open that port to this machine, and check both clocks";
            return (host, Some(Finding::warning("masters", message, fix)));
        }
    };
    host.certificate_expires = stream.get_ref().1.peer_certificates().and_then(|chain| hosts::expiry(chain.first()?));
    host.offset = timeout(TIMEOUT, clock_offset(access, stream)).await.ok().and_then(Result::ok);
    let settings = timeout(TIMEOUT, access.get_json(address, SETTINGS_PATH)).await;
    host.settings = settings.ok().and_then(Result::ok).unwrap_or_default();
    (host, None)
}

/// A SelfSubjectReview needs no permission, stores nothing, and comes back with the master's time.
async fn clock_offset(access: &ApiAccess, stream: TlsStream<TcpStream>) -> Result<SignedDuration> {
    let (mut sender, _) = client_base::http1::handshake(stream).await?;
    let mut request = Request::post("/apis/authentication.k8s.io/v1/selfsubjectreviews")
        .header(header::HOST, SERVER_NAME)
        .header(header::CONTENT_TYPE, "application/json");
    if let Some(token) = &access.token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview" });
    let sent = apimachinery::clock::now();
    let response = sender.send_request(request.body(Full::new(Bytes::from(review.to_string())))?).await?;
    let received = apimachinery::clock::now();
    let (head, body) = response.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed)?;
    let review: Value = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
    let time: Timestamp = match metadata(&review).creation_timestamp().as_str() {
        Some(time) => time.parse()?,
        // A refusal has the time only here.
        None => {
            let date = head.headers.get(header::DATE).context("the response has no date")?;
            jiff::fmt::rfc2822::parse(date.to_str()?)?.timestamp()
        }
    };
    Ok(hosts::offset(time, sent, received))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use kontiki_access::store_report::MemberState;
    use kontiki_pki::{Authority, Leaf};
    use kontiki_preflight::Level;
    use rustls::{pki_types::UnixTime, time_provider::TimeProvider};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    fn store(up: usize, down: usize) -> StoreReport {
        let member = |number: usize| MemberReport {
            name: format!("m{number}"),
            voter: true,
            role: if number <= up { Role::Follower } else { Role::Silent },
            state: (number <= up).then(MemberState::default),
            ..MemberReport::default()
        };
        StoreReport { members: (1..=up + down).map(member).collect(), ..StoreReport::default() }
    }

    #[test]
    fn the_margin_is_how_many_more_masters_may_fail() {
        let of = |up, down| judge(&store(up, down), &[]);
        of(5, 0).1[0].assert(Level::Ok, &["2 more may fail"]);
        of(4, 1).1[0].assert(Level::Ok, &["4 of 5", "1 more may fail"]);
        of(2, 0).1[0].assert(Level::Warning, &["2 of 2", "one more failure", "three"]);
        of(2, 1).1[0].assert(Level::Warning, &["one more failure", "back"]);
        of(2, 1).1[1].assert(Level::Failed, &["master m3 does not respond", "systemctl start"]);
        of(1, 0).1[0].assert(Level::Warning, &["three"]);
        of(1, 2).1[0].assert(Level::Failed, &["2 are needed", "--peer", "kontiki recover"]);
        assert!(of(2, 1).0 && !of(2, 2).0);
    }

    #[test]
    fn a_silent_master_is_a_machine_that_is_down_and_a_lost_quorum_is_one_problem() {
        assert_eq!(judge(&store(2, 1), &[]).1[1].subject, Some(machine("m3")));

        assert!(lost_quorum(&store(2, 1).into()).items.is_empty());
        let [lost] = &lost_quorum(&store(1, 2).into()).items[..] else { panic!("it is not one problem") };
        assert_eq!(lost.subject, "cluster/quorum");
        assert!(lost.fix.contains("m2, m3"), "{}", lost.fix);
    }

    #[test]
    fn a_removal_is_advised_only_while_there_is_a_quorum() {
        let advises_removal = |up, down| format!("{:?}", judge(&store(up, down), &[]).1).contains("master remove");
        assert!(advises_removal(2, 1));
        assert!(!advises_removal(1, 1));
    }

    #[test]
    fn a_dead_master_whose_name_is_in_use_again_is_only_to_be_removed() {
        let of_namesake = |mut store: StoreReport| {
            store.members.push(MemberReport { name: "m1".into(), ..MemberReport::default() });
            judge(&store, &[]).1.pop().expect("a finding")
        };
        of_namesake(store(3, 0)).assert(Level::Failed, &["has its name now: run `kontiki master remove m1`"]);
        of_namesake(store(1, 2)).assert(Level::Failed, &["restore the quorum", "master remove m1"]);
    }

    #[test]
    fn a_zone_with_the_quorum_is_a_warning_unless_it_is_the_only_one() {
        let in_zones = |zones: [&str; 3]| {
            let mut store = store(3, 0);
            store.members.iter_mut().zip(zones).for_each(|(member, zone)| member.zone = Some(zone.to_owned()));
            judge(&store, &[]).1.remove(1)
        };
        in_zones(["a", "b", "c"]).assert(Level::Ok, &["any one zone may fail"]);
        in_zones(["a", "a", "a"]).assert(Level::Ok, &["zone a takes the quorum"]);
        in_zones(["a", "b", "b"]).assert(Level::Warning, &["zone b takes the quorum", "three zones"]);
    }

    #[test]
    fn a_spare_is_a_fault_only_while_it_is_down() {
        let with_spare = |up, down, role| {
            let mut store = store(up, down);
            let state = (role != Role::Silent).then(MemberState::default);
            store.members.push(MemberReport { name: "m4".into(), role, state, ..MemberReport::default() });
            judge(&store, &[]).1
        };
        with_spare(3, 0, Role::Learner).iter().for_each(|finding| finding.assert(Level::Ok, &[]));

        let dead = with_spare(3, 0, Role::Silent);
        dead[0].assert(Level::Ok, &["3 of 3", "1 more may fail"]);
        dead[1].assert(Level::Failed, &["spare master m4 does not respond", "master remove m4"]);
        with_spare(2, 0, Role::Silent)[0].assert(Level::Warning, &["2 of 2", "bring the other masters back"]);
        with_spare(1, 2, Role::Silent)[0].assert(Level::Failed, &["the others that vote: m2, m3 ("]);
    }

    #[test]
    fn masters_without_a_leader_are_told_apart_from_dead_ones() {
        let of = |up, down| {
            let mut store = store(up, down);
            store.members.iter_mut().take(up).for_each(|member| member.role = Role::NoLeader);
            judge(&store, &[]).1
        };
        of(3, 0)[0].assert(Level::Failed, &["3 of 3 voting masters respond", "Raft port"]);
        of(1, 2)[0].assert(Level::Failed, &["1 of 3 voting masters respond", "start the others"]);
        assert_eq!((of(3, 0).len(), of(1, 2).len()), (1, 3));
    }

    #[test]
    fn a_culprit_gets_no_second_remedy_but_hides_no_alarm() {
        let mut store = store(3, 0);
        let of = |store: &StoreReport, symptom| judge(store, &[Culprit::new("m1", None, symptom, None)]).1;
        store.members[0].state = Some(MemberState { alarms: vec!["alarm:NOSPACE".into()], ..MemberState::default() });
        of(&store, Symptom::Late)[1].assert(Level::Failed, &["m1 has an alarm"]);
        store.members[0].state = Some(MemberState { fsync_p99_micros: Some(3e5), ..MemberState::default() });
        for (role, symptom) in [(Role::Follower, Symptom::Starved), (Role::NoLeader, Symptom::SlowDisk)] {
            store.members[0].role = role;
            let [quorum] = &of(&store, symptom)[..] else { panic!("{symptom:?} is blamed on something else") };
            quorum.assert(Level::Warning, &["not all are healthy"]);
        }
    }

    #[derive(Debug)]
    struct Clock(Duration);

    impl TimeProvider for Clock {
        fn current_time(&self) -> Option<UnixTime> {
            Some(UnixTime::since_unix_epoch(self.0))
        }
    }

    #[tokio::test]
    async fn a_clock_is_named_although_it_breaks_tls() {
        let authority = Authority::generate("ca").unwrap();
        let leaf = Leaf {
            common_name: "admin".into(),
            dns_names: vec![SERVER_NAME.into()],
            server: true,
            client: true,
            ..Leaf::default()
        };
        let (pair, authority) = (authority.issue(&leaf).unwrap(), authority.cert().to_owned());
        let mut config = (*kontiki_pki::tls::server_config(
            kontiki_pki::tls::ClientVerifier::new(&authority).expect("a CA"),
            &authority,
            &pair,
        )
        .unwrap()
        .0)
            .clone();
        let access = ApiAccess { servers: Vec::new(), authority, identity: Some(pair), token: None, plugin: None };
        let now = apimachinery::clock::since_epoch();
        for time in [Duration::ZERO, now, now + Duration::from_secs(400 * 86_400)] {
            config.time_provider = Arc::new(Clock(time));
            let acceptor = TlsAcceptor::from(Arc::new(config.clone()));
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    drop(acceptor.accept(stream).await);
                }
            });
            assert_eq!(wrong_clock(&access, "m1", address).await.is_some(), time != now, "{time:?}");
        }
    }

    #[test]
    fn a_member_in_trouble_is_named() {
        let with = |state: MemberState| {
            let mut store = store(3, 0);
            store.members[1].state = Some(state);
            judge(&store, &[]).1.remove(1)
        };
        let well = MemberState::default;
        with(well()).assert(Level::Ok, &[]);
        with(MemberState { lag: 50_000, ..well() }).assert(Level::Failed, &["m2 is 50000 entries behind", "catch up"]);
        with(MemberState { alarms: vec!["alarm:NOSPACE".into()], ..well() }).assert(Level::Failed, &["free disk"]);
        with(MemberState { fsync_p99_micros: Some(3e5), ..well() }).assert(Level::Warning, &["m2 is 300 ms", "SSD"]);
    }
}
