//! The steps of ACME, on `instant-acme`.
//!
//! All namespaces share one account, and a CA remembers for weeks that an account has proven a host. So **an order never rests
//! on an authorization that was fulfilled before it**: such a one is deactivated, and so are all of an order when it ends.

use std::collections::BTreeMap;
use std::time::Duration;

use ::ingress::acme::token;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error, Identifier, NewOrder,
    Order, OrderStatus, Problem, RetryPolicy,
};

use crate::acme::ledger::{ADVICE_PERIOD, HOUR};

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
const RESPONSE_BYTES_MAX: usize = 256;

/// The response to each host's challenge.
pub(super) type Challenges = BTreeMap<String, String>;

pub(super) fn describe(error: Error) -> String {
    match error {
        Error::Api(problem) => refusal(&problem),
        Error::Json(_) => "the CA's response is not one of ACME: check --acme-directory".to_owned(),
        other => other.to_string(),
    }
}

fn refusal(problem: &Problem) -> String {
    let kind = problem.r#type.as_deref().unwrap_or("unknown").rsplit(':').next().unwrap_or_default();
    let mut details: Vec<&str> = problem.detail.as_deref().into_iter().collect();
    details.extend(problem.subproblems.iter().filter_map(|part| part.detail.as_deref()));
    format!("the CA refuses ({kind}): {}", details.join("; "))
}

fn identifier(id: &str) -> Option<CertificateIdentifier<'static>> {
    let (authority, serial) = id.split_once('.')?;
    Some(CertificateIdentifier {
        authority_key_identifier: authority.to_owned().into(),
        serial: serial.to_owned().into(),
    })
}

/// An order with an untried challenge for every host. `replaced` is the ID of the certificate that it renews, or empty.
pub(super) async fn open(account: &Account, hosts: &[String], replaced: &str) -> Result<(Order, Challenges), String> {
    let identifiers: Vec<Identifier> = hosts.iter().cloned().map(Identifier::Dns).collect();
    for _ in 0..2 {
        let renewal = match identifier(replaced) {
            Some(id) => account.new_order(&NewOrder::new(&identifiers).replaces(id)).await.ok(),
            None => None,
        };
        // Not every CA knows of replacements, and none replaces a certificate twice.
        let mut order = match renewal {
            Some(order) => order,
            None => account.new_order(&NewOrder::new(&identifiers)).await.map_err(describe)?,
        };
        let found = untried(&mut order).await;
        if let Ok(challenges) = &found
            && challenges.keys().eq(hosts)
        {
            return Ok((order, challenges.clone()));
        }
        close(&mut order).await;
        found?;
    }
    Err("the CA sets no new HTTP-01 challenge for a host, so nothing proves that it is this namespace's".to_owned())
}

async fn untried(order: &mut Order) -> Result<Challenges, String> {
    let (mut all, mut authorizations) = (Challenges::new(), order.authorizations());
    while let Some(fetched) = authorizations.next().await {
        let mut authorization = fetched.map_err(describe)?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let Some(challenge) = authorization.challenge(ChallengeType::Http01) else { continue };
        let response = challenge.key_authorization().as_str().to_owned();
        let is_plain = response.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_plain || response.len() > RESPONSE_BYTES_MAX || token(&response).is_empty() {
            return Err("the CA's challenge has an invalid token".to_owned());
        }
        if challenge.status == ChallengeStatus::Pending {
            all.insert(challenge.identifier().to_string(), response);
        }
    }
    Ok(all)
}

/// Has the CA try the challenges, and waits for its verdict.
pub(super) async fn validate(order: &mut Order) -> Result<(), String> {
    let mut authorizations = order.authorizations();
    while let Some(fetched) = authorizations.next().await {
        let mut authorization = fetched.map_err(describe)?;
        let Some(mut challenge) = authorization.challenge(ChallengeType::Http01) else { continue };
        challenge.set_ready().await.map_err(describe)?;
    }
    match order.poll_ready(&POLLING).await.map_err(describe)? {
        OrderStatus::Ready => Ok(()),
        _ => Err("the CA refuses the order".to_owned()),
    }
}

/// The chain and its new key, in PEM.
pub(super) async fn finalize(order: &mut Order) -> Result<(String, String), String> {
    let key = order.finalize().await.map_err(describe)?;
    Ok((order.poll_certificate(&POLLING).await.map_err(describe)?, key))
}

/// Deactivates an order's authorizations, as far as the CA does. Returns why a challenge failed, if one did.
pub(super) async fn close(order: &mut Order) -> Option<String> {
    let (mut cause, mut authorizations) = (None, order.authorizations());
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        authorization.refresh().await.ok();
        if cause.is_none() {
            cause = authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref().map(refusal));
        }
        authorization.deactivate().await.ok();
    }
    cause
}

/// When the CA wants a certificate renewed, if it says (RFC 9773), and the seconds after which to ask again.
pub(super) async fn advice(account: &Account, id: &str) -> (Option<i64>, i64) {
    let Some(id) = identifier(id) else { return (None, 24 * HOUR) };
    match account.renewal_info(&id).await {
        Ok((info, again)) => {
            let (start, end) =
                (info.suggested_window.start.unix_timestamp(), info.suggested_window.end.unix_timestamp());
            let again = i64::try_from(again.as_secs()).unwrap_or(i64::MAX).clamp(HOUR, 24 * HOUR);
            ((start < end).then(|| start.midpoint(end)), again)
        }
        Err(Error::Unsupported(_)) => (None, 24 * HOUR),
        Err(_) => (None, ADVICE_PERIOD),
    }
}
