//! Certificates for nodes: at joining, for a token, and at renewal, for the present ones.
//!
//! A node is its two keys, which a row of the store ties to its name (see [`kontiki_api::revocation`]). A token gives a name that is
//! free or revoked, and never that of an existing Node.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_api::{
    node_identity::{NODE_PREFIX, NODES},
    revocation::{self, Certificate, Record},
};
use kontiki_host::machine;
use kontiki_pki::{
    Authority, EARLIEST, Leaf, Signed, Validity,
    join::{
        NameRequest, NodeRequest, NodeResponse, RenewalRequest, RenewalResponse, Trust, TrustRequest,
        token::{Role, Token},
    },
    keys::Keys,
    records::{self, MOVED_NODES, NODE_OBJECTS},
    requested_key,
};
use parking_lot::Mutex;
use store::{Proposal, View, mvccpb::KeyValue};

use super::{
    JoinService, RACES_MAX,
    serving_names::{self, Reserved},
};

/// In every node's serving certificate, and asked for only by other nodes (RFC 2606). Without any DNS name some clients would match the
/// common name.
const SERVING_NAME: &str = "node.kontiki.invalid";

/// How long [`RevokedNodes`] are kept. Every node asks every two seconds, and finding them reads a row of each.
const REVOKED_LIFE: Duration = Duration::from_secs(1);

/// A revocation row's key and value.
type Row = (String, String);

/// The rows by which agents refuse former nodes, and when they were read.
#[derive(Default)]
pub(super) struct RevokedNodes(Mutex<Option<(Instant, Vec<Row>)>>);

impl RevokedNodes {
    fn rows(&self, view: &View) -> Result<Vec<Row>> {
        let mut kept = self.0.lock();
        if let Some((_, rows)) = kept.as_ref().filter(|(at, _)| at.elapsed() < REVOKED_LIFE) {
            return Ok(rows.clone());
        }
        let all = records::rows(view, revocation::NODES)?;
        let rows: Vec<Row> = all.iter().filter_map(for_agents).collect();
        *kept = Some((Instant::now(), rows.clone()));
        Ok(rows)
    }
}

/// A node's row, unless only its first join has written it: then the name has had no other keys.
fn for_agents(row: &KeyValue) -> Option<Row> {
    // The default refuses every certificate, as a row of an unknown format does.
    let mut record = Record::decode(&row.value).unwrap_or_default();
    record.token.clear();
    (row.version > 1 || record.keys.is_empty()).then(|| (text(&row.key), text(&record.encode())))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl JoinService {
    pub(super) async fn admit_node(&self, request: NodeRequest) -> Result<NodeResponse> {
        let name = &request.name;
        machine::check_name(name)?;
        let (keys, token): (_, Token) = (self.keys(), request.token.parse()?);
        let mut claim = Record::default();
        claim.keys = vec![requested_key(&request.client_request)?, requested_key(&request.serving_request)?];
        // With the address, so that a token that is used up gives no certificate for another.
        claim.token = format!("{} {}", token.id, request.address);
        let former = request.former_cert.as_deref().and_then(|pem| Signed::read(pem, &keys.cluster_bundle()).ok());
        let is_former = |it: Signed| it.common_name == format!("{NODE_PREFIX}{name}") && it.key_id() == claim.keys[0];
        self.claim_name(name, &token, &claim, former.is_some_and(is_former)).await?;
        tracing::info!(name, address = %request.address, "node admitted");
        let signed = self
            .sign(&keys, name, [&request.client_request, &request.serving_request], vec![request.address], None)
            .await?;
        Ok(NodeResponse {
            cluster_authority: keys.cluster_bundle(),
            client_cert: signed.client_cert,
            serving_cert: signed.serving_cert,
            cluster_domain: self.settings.cluster_domain.clone(),
            masters: self.masters().await?,
        })
    }

    /// Why a node with new keys could not have this name, if it could not.
    pub(super) async fn name_refusal(&self, NameRequest { token, name }: NameRequest) -> Result<Option<String>> {
        machine::check_name(&name)?;
        self.store.read_index().await?;
        let view = self.store.view();
        token.parse::<Token>()?.spend(&view, Role::Master, 1)?;
        let row = view.get(format!("{}{name}", revocation::NODES).as_bytes());
        let is_released = row.as_ref().map(records::revocation).transpose()?.is_some_and(|it| it.keys.is_empty());
        let exists = view.get(format!("{NODE_OBJECTS}{name}").as_bytes()).is_some();
        Ok((exists && !is_released).then(|| name_is_taken(&name)))
    }

    /// Ties the name to the claim's keys and takes one use from the token, both or neither. `was_node`: the machine has shown an
    /// earlier certificate for this name and key.
    async fn claim_name(&self, name: &str, token: &Token, claim: &Record, was_node: bool) -> Result<()> {
        let key = format!("{}{name}", revocation::NODES);
        for _ in 0..RACES_MAX {
            self.store.read_index().await?;
            let view = self.store.view();
            let row = view.get(key.as_bytes());
            let present = row.as_ref().map(records::revocation).transpose()?;
            // The response to this very join was lost: the token has paid for it already.
            let is_repeated = present.as_ref() == Some(claim);
            let mut txn = token.spend(&view, Role::Node, u32::from(!is_repeated))?;
            let is_revoked = |id: &String| view.get(format!("{}{id}", revocation::KEYS).as_bytes()).is_some();
            ensure!(
                !claim.keys.iter().any(is_revoked),
                "this machine's key is revoked: remove the directory pki of its agent, and join again"
            );
            let object = format!("{NODE_OBJECTS}{name}");
            let node = view.get(object.as_bytes());
            let may_have_it = present.map_or(was_node, |present| present.keys.is_empty() || present.keys == claim.keys);
            ensure!(node.is_none() || may_have_it, name_is_taken(name));
            txn.compare.extend([records::unchanged(&key, row.as_ref()), records::unchanged(&object, node.as_ref())]);
            txn.success.push(records::put(&key, claim.encode()));
            if self.store.txn(txn, Proposal::default()).await?.succeeded {
                return Ok(());
            }
        }
        bail!("many machines join with this token at once: try again")
    }

    /// New certificates for the keys that the node has, and for no others: revoking a key must end all that follows from it.
    pub(super) async fn renew_node(&self, caller: &Certificate, request: RenewalRequest) -> Result<RenewalResponse> {
        let keys = self.keys();
        let (name, serving) = check_renewal(&keys, caller, &request)?;
        self.store.read_index().await?;
        let (view, key) = (self.store.view(), revocation::name_row(&caller.name));
        let mut own = Record::default();
        own.keys = vec![caller.key.clone(), serving.key_id()];
        if let Some(refusal) = records::refusal(caller, &view) {
            bail!(refusal);
        }
        if let Some(row) = view.get(key.as_bytes()) {
            ensure!(records::revocation(&row)?.keys == own.keys, "the serving certificate is that of a former {name}");
        } else {
            // The node joined before names were tied to keys.
            let exists = view.get(format!("{NODE_OBJECTS}{name}").as_bytes()).is_some();
            ensure!(exists, "there is no Node named {name}: restart its agent with --join and --token");
            let txn = records::txn(vec![records::unchanged(&key, None)], vec![records::put(&key, own.encode())]);
            ensure!(self.store.txn(txn, Proposal::default()).await?.succeeded, "node {name} has changed: try again");
        }
        tracing::info!(name, "renewed a node's certificates");
        self.sign(
            &keys,
            name,
            [&request.client_request, &request.serving_request],
            serving.addresses,
            Some(serving.validity),
        )
        .await
    }

    /// The serving certificate gets the node's name and addresses, except those that belong to the masters.
    async fn sign(
        &self,
        keys: &Keys,
        name: &str,
        [client_request, serving_request]: [&str; 2],
        addresses: Vec<IpAddr>,
        former: Option<Validity>,
    ) -> Result<RenewalResponse> {
        let authority = Authority::from_pair(keys.for_clients().cluster.clone())?;
        let (reserved, [client, mut serving]) = (Reserved::of(self)?, node_certificates(name, former));
        let own_name = (!reserved.has_name(name)).then(|| name.to_owned());
        serving.dns_names.extend(own_name.clone());
        serving.addresses = addresses.into_iter().filter(|address| !reserved.has_address(*address)).collect();
        let issuer = kontiki_pki::certificate(authority.cert())?.key;
        let given = own_name.into_iter().chain(serving.addresses.iter().map(|it| it.to_canonical().to_string()));
        let puts = given.map(|given| serving_names::record(&given, name, &issuer)).collect::<Result<_>>()?;
        records::write(&self.store, puts).await?;
        Ok(RenewalResponse {
            client_cert: authority.sign_request(&client, client_request)?,
            serving_cert: authority.sign_request(&serving, serving_request)?,
        })
    }

    /// Whom a node is to trust; `None` if it knows that already. Notes when it has moved to the new CA of a rotation.
    pub(super) async fn trust(
        &self,
        caller: &Certificate,
        request: TrustRequest,
        revoked: &RevokedNodes,
    ) -> Result<Option<Trust>> {
        let name = caller.node().context("only a node may ask this")?;
        let (keys, view) = (self.keys(), self.store.view());
        if let Some(rotation) = &keys.rotation.authorities {
            let key = format!("{MOVED_NODES}{name}");
            let is_noted = view.get(key.as_bytes()).is_some_and(|row| row.value == request.issuer);
            if !is_noted && kontiki_pki::certificate(&rotation.next.cluster.cert)?.key == request.issuer {
                records::write(&self.store, vec![records::put(&key, request.issuer)]).await?;
            }
        }
        let mut trust = Trust {
            epoch: keys.rotation.epoch,
            authorities: keys.cluster_bundle(),
            signer: kontiki_pki::certificate(&keys.for_clients().cluster.cert)?.key,
            ..Trust::default()
        };
        for prefix in [revocation::KEYS, revocation::USERS] {
            let rows = records::rows(&view, prefix)?;
            trust.revocations.extend(rows.iter().map(|row| (text(&row.key), text(&row.value))));
        }
        trust.revocations.extend(revoked.rows(&view)?);
        Ok((trust.version()? != request.version).then_some(trust))
    }
}

fn name_is_taken(name: &str) -> String {
    format!(
        "a Node named {name} exists already. Join under another --name or, if this machine replaces that node, first run \
         `kubectl delete node {name}` or `kontiki revoke node {name}` on a running master"
    )
}

/// The node's name and its present serving certificate.
fn check_renewal<'a>(keys: &Keys, caller: &'a Certificate, request: &RenewalRequest) -> Result<(&'a str, Signed)> {
    let name = caller.node().context("renewing a node's certificates requires its current certificate")?;
    let serving = Signed::read(&request.serving_cert, &keys.cluster_bundle())?;
    ensure!(serving.common_name == caller.name, "the serving certificate is not that of {name}");
    let requested = [requested_key(&request.client_request)?, requested_key(&request.serving_request)?];
    ensure!(
        requested == [caller.key.clone(), serving.key_id()],
        "a renewal keeps the node's keys: for new ones, run `kontiki revoke node {name}` and join again"
    );
    Ok((name, serving))
}

/// What a node shows to the API server, and what it serves with. Masters verify the latter by its common name.
fn node_certificates(name: &str, former: Option<Validity>) -> [Leaf; 2] {
    let former = Some(Validity { from: EARLIEST, until: former.map_or(EARLIEST, |former| former.until) });
    let client = Leaf {
        common_name: format!("{NODE_PREFIX}{name}"),
        organizations: vec![NODES.into()],
        client: true,
        former,
        ..Leaf::default()
    };
    let dns_names = vec![SERVING_NAME.to_owned()];
    let serving = Leaf { dns_names, server: true, client: false, ..client.clone() };
    [client, serving]
}

#[cfg(test)]
mod tests {
    use kontiki_pki::Pair;

    use super::*;

    #[test]
    fn agents_refuse_a_deleted_or_replaced_node_and_get_no_row_of_a_healthy_one() {
        let [client, _] = node_certificates("w1", None);
        let pair = Authority::generate("cluster").unwrap().issue(&client).unwrap();
        let node = kontiki_pki::certificate(&pair.cert).unwrap();
        let (own, other) = (vec![node.key.clone()], vec!["other".to_owned()]);
        for (version, keys, is_refused) in [
            (1, own.clone(), None),
            (1, Vec::new(), Some(true)),
            (2, Vec::new(), Some(true)),
            (3, other, Some(true)),
            (3, own, Some(false)),
        ] {
            let mut record = Record::default();
            record.keys = keys;
            let key = revocation::name_row(&node.name).into();
            let sent = for_agents(&KeyValue { key, value: record.encode(), version, ..KeyValue::default() });
            let refuses =
                |(key, value): Row| node.refusal(|asked| (asked == key).then(|| value.clone().into())).is_some();
            assert_eq!(sent.map(refuses), is_refused, "{version} {record:?}");
        }
    }

    #[test]
    fn only_a_node_renews_and_only_for_its_own_keys() {
        let keys = Keys::sample(None);
        let authority = Authority::from_pair(keys.authorities.cluster.clone()).unwrap();
        let issue = |by: &Authority, name| node_certificates(name, None).map(|leaf| by.issue(&leaf).unwrap());
        let check = |caller: &Pair, client: &Pair, serving: &Pair, shown: &Pair| {
            let request = RenewalRequest {
                client_request: client.signing_request().unwrap(),
                serving_request: serving.signing_request().unwrap(),
                serving_cert: shown.cert.clone(),
            };
            check_renewal(&keys, &kontiki_pki::certificate(&caller.cert).unwrap(), &request).is_ok()
        };
        let ([client, serving], [w2, _]) = (issue(&authority, "w1"), issue(&authority, "w2"));
        let user = authority.issue(&Leaf { common_name: "w1".into(), ..Leaf::default() }).unwrap();
        let [_, forged] = issue(&Authority::generate("cluster").unwrap(), "w1");
        assert!(check(&client, &client, &serving, &serving));
        assert!(!check(&w2, &w2, &serving, &serving), "another node");
        assert!(!check(&user, &user, &serving, &serving), "no node");
        assert!(!check(&client, &client, &forged, &forged), "another CA");
        assert!(!check(&client, &w2, &serving, &serving), "another client key");
        assert!(!check(&client, &client, &w2, &serving), "another serving key");
    }

    #[test]
    fn the_beginning_of_a_nodes_certificates_does_not_depend_on_the_masters_clock() {
        let authority = Authority::generate("test").unwrap();
        for leaf in node_certificates("w1", None) {
            let validity = authority.issue(&leaf).unwrap().validity(authority.cert()).unwrap();
            assert_eq!((validity.from, validity.is_due(apimachinery::clock::now())), (EARLIEST, false));
        }
    }
}
