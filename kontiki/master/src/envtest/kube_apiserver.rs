//! envtest's `kube-apiserver`: the API server on a store of one member, with the caller's certificates and no controllers.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use apimachinery::cidr::Cidr;
use apiserver::{AdmissionOptions, ApiServer, DirectDialer, RuntimeConfig};
use kontiki_host::{
    files::{self, PathContext as _},
    machine,
    runtime::block_on,
    shutdown,
};
use kontiki_pki::{
    Authorities, Leaf, Pair,
    keys::Keys,
    member_uri,
    tls::{self, ClientVerifier},
};
use store::Store;
use tokio::net::TcpListener;

use super::etcd;
use crate::{
    args::{AuditArgs, AuthenticationArgs, NodePortArgs, ReviewWebhookArgs},
    components,
};

/// The ID of the cluster, and of its only member.
const ID: u64 = 1;
const NAME: &str = "envtest";

/// The flags that envtest gives kube-apiserver, and those that tests usually add. They have kube-apiserver's meanings.
#[derive(clap::Args, Debug)]
#[command(args_override_self = true)]
pub struct KubeApiserverArgs {
    /// Delete the dependents of deleted objects, and the contents of deleted namespaces
    #[arg(long, env = "KONTIKI_GARBAGE_COLLECTION", value_parser = clap::builder::BoolishValueParser::new())]
    #[arg(action = clap::ArgAction::Set, num_args = 0..=1, default_value = "false", default_missing_value = "true")]
    garbage_collection: bool,
    #[arg(long, value_parser = etcd::address)]
    etcd_servers: String,
    #[arg(long, default_value = "127.0.0.1")]
    bind_address: IpAddr,
    #[arg(long)]
    advertise_address: Option<IpAddr>,
    #[arg(long)]
    secure_port: u16,
    #[arg(long)]
    cert_dir: PathBuf,
    #[arg(long)]
    client_ca_file: PathBuf,
    #[arg(long)]
    service_account_issuer: String,
    #[arg(long)]
    service_account_signing_key_file: PathBuf,
    /// Not needed, since tokens are verified with the key that signs them
    #[arg(long)]
    service_account_key_file: Option<PathBuf>,
    #[arg(long, value_delimiter = ',', default_value = "10.0.0.0/24", action = clap::ArgAction::Set)]
    service_cluster_ip_range: Vec<Cidr>,
    #[command(flatten)]
    node_ports: NodePortArgs,
    #[arg(long, value_parser = ["true"], num_args = 0..=1)]
    allow_privileged: Option<String>,
    #[arg(long, value_delimiter = ',')]
    enable_admission_plugins: Vec<String>,
    #[arg(long, value_delimiter = ',')]
    disable_admission_plugins: Vec<String>,
    #[arg(long, value_delimiter = ',')]
    runtime_config: Vec<String>,
    /// Causes a warning, since there are no feature gates
    #[arg(long)]
    feature_gates: Option<String>,
    /// Causes a warning, since `RUST_LOG` sets the level of the log
    #[arg(short, long = "v")]
    verbosity: Option<u8>,
    #[command(flatten)]
    authentication: AuthenticationArgs,
    #[command(flatten)]
    webhooks: ReviewWebhookArgs,
    #[command(flatten)]
    audit: AuditArgs,
}

/// Runs until it is told to end. Every write has been flushed by then, so nothing is waited for but the audit log.
pub fn run(mut args: KubeApiserverArgs) -> Result<()> {
    machine::use_all_descriptors();
    args.webhooks.imply_node_authorizer();
    if let Some(gates) = &args.feature_gates {
        tracing::warn!(gates, "--feature-gates has no effect: Kontiki has no feature gates");
    }
    if args.verbosity.is_some() {
        tracing::warn!("--v has no effect: set RUST_LOG=debug for more detail");
    }
    block_on(async {
        let (stop, port) = (shutdown::on_signal(), args.secure_port);
        let listener = TcpListener::bind((args.bind_address, port)).await;
        let listener = listener.with_context(|| format!("cannot listen at --bind-address and --secure-port {port}"))?;
        let (client_ca, identity) = (read(&args.client_ca_file)?, Pair::load(&args.cert_dir, "apiserver")?);
        let verifier = ClientVerifier::new(&client_ca).context("--client-ca-file must hold certificates in PEM")?;
        let (serving, _) = tls::server_config(verifier, "", &identity)?;
        let dir = etcd::data_dir(&args.etcd_servers).await;
        let dir = dir.context("--etcd-servers must name the etcd that `kontiki envtest` made")?.join("kontiki");
        files::private_folder(&dir)?;
        let _lock = files::lock_with_timeout(&dir).await?;
        let authorities = Authorities::generate(ID)?;
        let store = start_store(dir.join("data"), &authorities).await?;
        let keys = Keys::new(authorities.pairs(), read(&args.service_account_signing_key_file)?);
        let api = api_server(&args, &store, &keys, client_ca)?;
        let serve = async {
            // envtest takes the first response of /healthz for readiness, so its connection waits until then.
            while !api.is_ready() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            apiserver::serve_tcp(listener, serving, api.router(), stop.clone()).await
        };
        tokio::select! {
            () = stop.cancelled() => {}
            served = serve => served?,
            ended = components::collect_garbage(&api, &store, NAME, stop.clone()), if args.garbage_collection => ended?,
            () = store.stopped() => bail!("the store has stopped: its log says why"),
        }
        api.flush_audit_log().await;
        Ok(())
    })
}

fn read(file: &Path) -> Result<String> {
    std::fs::read_to_string(file).cannot("read", file)
}

/// Starts a store of one member. Nobody else can use its ports, since its CA never leaves this process.
pub async fn start_store(dir: PathBuf, authorities: &Authorities) -> Result<Store> {
    let leaf = Leaf { uris: vec![member_uri(ID, ID)], server: true, client: true, ..Leaf::default() };
    let (Pair { cert, key }, ca_pem) = (authorities.store.issue(&leaf)?, authorities.store.cert().to_owned());
    let listen = (Ipv4Addr::LOCALHOST, 0).into();
    let config = store::Config {
        start: if dir.exists() { store::Start::Restart } else { store::Start::Init },
        dir,
        cluster_id: ID,
        member_id: ID,
        name: NAME.into(),
        peer_listen: listen,
        client_listen: listen,
        peer_url: format!("https://{listen}"),
        client_url: format!("https://{listen}"),
        tls: store::Tls { ca_pem, cert_pem: cert, key_pem: key, clock: apimachinery::clock::system_time },
        introduced: BTreeMap::new(),
        timing: store::Timing::default(),
        limits: store::Limits::default(),
    };
    Store::start(config).await.context("the store did not start")
}

fn api_server(args: &KubeApiserverArgs, store: &Store, keys: &Keys, client_ca: String) -> Result<ApiServer> {
    let admission = AdmissionOptions::enabling(&args.enable_admission_plugins)?;
    let config = apiserver::Config {
        member_id: ID,
        name: NAME.into(),
        advertise_address: args.advertise_address.unwrap_or(Ipv4Addr::LOCALHOST.into()),
        port: args.secure_port,
        service_cidrs: args.service_cluster_ip_range.clone(),
        resolvers: Vec::new(),
        node_ports: args.node_ports.range.clone(),
        issuer: args.service_account_issuer.clone(),
        token_keys: keys.token_keys()?,
        // As with kube-apiserver, whoever can read the directory can read the tests' Secrets.
        master_key: [0; 32],
        dialer: Arc::new(DirectDialer::new(client::tls::client_config(client_ca.as_bytes(), None)?)),
        cluster_ca: client_ca,
        // Tests expect Kubernetes' default.
        unreachable_toleration_seconds: 300,
        retention: apiserver::Config::RETENTION,
        runtime_config: RuntimeConfig::parse(&args.runtime_config)?,
        admission: admission.standalone(&args.disable_admission_plugins)?,
        env: apimachinery::env::Env::real(),
    };
    let api = apiserver::router(store.clone(), config)?;
    args.audit.options(&std::env::current_dir()?)?.map_or(Ok(()), |options| api.enable_audit_log(&options))?;
    args.authentication.options()?.map_or(Ok(()), |options| api.set_authentication(&options))?;
    args.webhooks.apply(&api)?;
    Ok(api)
}
