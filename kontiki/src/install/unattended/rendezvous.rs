//! How machines that start in any order find their cluster, or find that there is none yet.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_master::ServerArgs;
use kontiki_pki::join::{
    client,
    secret::{NoToken, Secret},
    token::{Role, Token},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

/// What a future master sends on its API port while it has no cluster. A running master waits for a TLS handshake instead.
const WAITING: &[u8] = b"kontiki: waiting for a cluster\n";
const WAITING_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
const MASTERS_MAX: usize = 15;

/// The API addresses in `--join`.
pub(super) struct Masters(Vec<SocketAddr>);

/// What this machine is to become. A master has its entry in `--join`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    First(SocketAddr),
    Further(SocketAddr),
    Node,
}

impl Part {
    pub(super) fn address(self) -> Option<IpAddr> {
        match self {
            Self::First(own) | Self::Further(own) => Some(own.ip()),
            Self::Node => None,
        }
    }
}

/// What this machine does next.
#[derive(Debug)]
pub(super) enum Outcome {
    Create,
    Join { url: String, token: Token },
}

impl Masters {
    /// Names are refused, since one that resolves differently on two machines could make both the first master.
    pub(super) fn parse(list: &str) -> Result<Self> {
        let mut addresses = Vec::new();
        for url in list.split(',').map(str::trim) {
            let address = client::authority(url)?.1.parse::<SocketAddr>();
            let address = address.with_context(|| format!("with a secret, --join takes IP addresses, not {url:?}"))?;
            ensure!(!addresses.contains(&address), "--join lists {address} twice: remove one");
            ensure!(
                addresses.len() < MASTERS_MAX,
                "--join lists more than {MASTERS_MAX} masters: add the rest with tokens"
            );
            addresses.push(address);
        }
        Ok(Self(addresses))
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// The part of the master with these addresses.
    pub(super) fn part_of(&self, addresses: &[IpAddr], args: &ServerArgs) -> Result<Part> {
        let port = args.master.api_port;
        let is_own = |listed: &&SocketAddr| addresses.contains(&listed.ip()) && listed.port() == port;
        let [own] = self.0.iter().filter(is_own).copied().collect::<Vec<_>>()[..] else {
            bail!(
                "--join must list exactly one address of this master, with the port {port}. A master that is added later needs \
                 --token in place of --secret"
            );
        };

        let is_first = own == self.0[0];
        ensure!(!is_first || !args.tie_breaker, "a tie-breaker cannot create a cluster: list another master first");
        Ok(if is_first { Part::First(own) } else { Part::Further(own) })
    }

    /// Waits until a master proves that it knows the secret, or until this machine may create the cluster.
    pub(super) async fn meet(
        &self,
        part: Part,
        secret: &Secret,
        limit: Duration,
        say: &mut dyn FnMut(&str),
    ) -> Result<Outcome> {
        let announcer = match part {
            Part::Further(own) => Some(announce_waiting(own).await?),
            Part::First(_) | Part::Node => None,
        };

        let deadline = Instant::now() + limit;
        let mut next_report = Instant::now();
        let outcome = loop {
            let obstacles = match self.poll(part, secret).await? {
                Ok(outcome) => break outcome,
                Err(obstacles) => obstacles.join("; "),
            };

            let left = deadline.saturating_duration_since(Instant::now()).as_secs();
            ensure!(
                left > 0,
                "gave up after {} s: {obstacles}. Every master of --join must run this command with the same secrets, and be \
                 reachable at that port. Nothing was installed: repeat the command, or raise --join-timeout",
                limit.as_secs()
            );
            if Instant::now() >= next_report {
                say(&format!("Waiting up to {left} s for the masters: {obstacles}"));
                next_report = Instant::now() + REPORT_INTERVAL;
            }
            sleep(PAUSE).await;
        };

        // The master needs the port next.
        if let Some(announcer) = announcer {
            announcer.abort();
            drop(announcer.await);
        }
        Ok(outcome)
    }

    /// Asks each other master once. The inner error lists why this machine has to wait.
    async fn poll(&self, part: Part, secret: &Secret) -> Result<Result<Outcome, Vec<String>>> {
        let role = if part == Part::Node { Role::Node } else { Role::Master };
        let is_first = matches!(part, Part::First(_));
        let is_other = |address: &&SocketAddr| part != Part::First(**address) && part != Part::Further(**address);

        let mut obstacles = Vec::new();
        for address in self.0.iter().filter(is_other) {
            let url = format!("https://{address}");
            match secret.token_at(&url, role).await {
                Ok(token) => return Ok(Ok(Outcome::Join { url, token })),
                Err(error @ NoToken::Unproven(_)) if is_first => bail!(
                    "{error}, and this machine must not create a second cluster. To join that one, give --join {url} and a \
                     --token from `kontiki token create --role master` there"
                ),
                Err(NoToken::NoMaster(_)) if is_first && is_waiting(*address).await => {}
                Err(error) => obstacles.push(error.to_string()),
            }
        }
        Ok(if is_first && obstacles.is_empty() { Ok(Outcome::Create) } else { Err(obstacles) })
    }
}

/// Sends [`WAITING`] to whoever connects to this master's API port, until the task is dropped.
async fn announce_waiting(own: SocketAddr) -> Result<AbortOnDropHandle<()>> {
    // Behind NAT, the listed address is on no interface.
    let any: IpAddr = if own.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let listener = match TcpListener::bind(own).await {
        Err(error) if error.kind() == std::io::ErrorKind::AddrNotAvailable => {
            TcpListener::bind((any, own.port())).await
        }
        bound => bound,
    };
    let listener =
        listener.with_context(|| format!("port {} is taken: stop the program that `ss -tlnp` shows", own.port()))?;

    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((mut connection, _)) => drop(connection.write_all(WAITING).await),
                Err(_) => sleep(PAUSE).await,
            }
        }
    })))
}

async fn is_waiting(address: SocketAddr) -> bool {
    let mut received = [0; WAITING.len()];
    let read = async { TcpStream::connect(address).await?.read_exact(&mut received).await };
    let has_read = matches!(timeout(WAITING_TIMEOUT, read).await, Ok(Ok(_)));
    has_read && received == WAITING
}

#[cfg(test)]
mod tests {
    use kontiki_config::{Config, Service};
    use testing::free_address;

    use super::*;

    const THREE: &str = "https://10.0.0.1, https://10.0.0.2:6443,https://[fd00::3]";

    fn secret() -> Secret {
        "3f9c0b7e5a1d48c2b6e07f93d4a8215c".parse().expect("a good secret")
    }

    #[test]
    fn only_the_first_address_makes_the_first_master() {
        let masters = Masters::parse(THREE).unwrap();
        let mut args: ServerArgs = Config::default().args_of(Service::Server).unwrap();
        let part = |own: &[&str], args: &ServerArgs| {
            masters.part_of(&Vec::from_iter(own.iter().map(|it| it.parse::<IpAddr>().unwrap())), args).ok()
        };

        assert_eq!(part(&["192.168.0.1", "10.0.0.1"], &args), Some(Part::First(masters.0[0])));
        assert_eq!(part(&["fd00::3"], &args), Some(Part::Further(masters.0[2])));
        assert_eq!(part(&["10.0.0.4"], &args), None);
        assert_eq!(part(&["10.0.0.1", "10.0.0.2"], &args), None);

        args.tie_breaker = true;
        assert_eq!(part(&["10.0.0.1"], &args), None);
    }

    #[test]
    fn the_list_has_distinct_ip_addresses() {
        for bad in ["", "10.0.0.1", "https://m1", "https://10.0.0.1,", "https://10.0.0.1,https://10.0.0.1:6443"] {
            assert!(Masters::parse(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn a_cluster_is_created_only_once_all_other_masters_report_that_they_have_none() {
        let [first, second, third] = [(); 3].map(|()| free_address());
        let masters = Masters(vec![first, second, third]);
        let meet = async |part| masters.meet(part, &secret(), Duration::ZERO, &mut |_| {}).await;

        // A machine whose master is restarting refuses connections, too.
        let _second = announce_waiting(second).await.unwrap();
        let complaint = meet(Part::First(first)).await.unwrap_err().to_string();
        assert!(complaint.contains(&third.to_string()) && !complaint.contains(&second.to_string()), "{complaint}");

        let _third = announce_waiting(third).await.unwrap();
        assert!(matches!(meet(Part::First(first)).await, Ok(Outcome::Create)));
        assert!(meet(Part::Further(first)).await.is_err());
        assert!(meet(Part::Node).await.is_err());
    }
}
