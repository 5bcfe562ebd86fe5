//! Replaces the key that signs service account tokens: all masters accept the new key, then sign with it, then drop the old one.

use anyhow::{Context as _, Result};
use apimachinery::view::{
    View as _,
    core::v1::{Pod, Secret},
    metadata,
};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use kontiki_access::output::counted;
use kontiki_api::revocation;
use kontiki_pki::{identity, keys::TokenRotation, pem_blocks};
use rcgen::{KeyPair, PublicKeyData as _};
use serde::Deserialize;
use serde_json::Value;

use super::{Admin, Api, advance, describe, ensure_unused, full_name, projections, settle};
use crate::rotate::RetireArgs;

const OLD: &str = "the old service account key";
/// An agent renews a token after four fifths of its lifetime, and after a day at the latest.
const LONGEST_USE_SECONDS: i64 = 24 * 3600;
/// For the agent to notice that a token is due, and for the program to read the new one.
const MARGIN_SECONDS: i64 = 120;

pub(super) async fn rotate(admin: &mut Admin, args: RetireArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let since = loop {
        settle(admin).await?;
        match admin.keys().rotation.service_account {
            None if args.retire => {
                say("No rotation of the service account key is in progress, so there is nothing to retire.");
                return Ok(());
            }
            None => {
                let new = identity::service_account_key()?;
                advance(admin, Vec::new(), |keys| {
                    keys.change_token_keys(|all| all.push(new));
                    keys.rotation.service_account = Some(TokenRotation { signs_since: None });
                })
                .await?;
            }
            Some(TokenRotation { signs_since: None }) => {
                let signs_since = Some(apimachinery::clock::now().as_second());
                advance(admin, Vec::new(), |keys| {
                    keys.change_token_keys(|all| all.rotate_right(1));
                    keys.rotation.service_account = Some(TokenRotation { signs_since });
                })
                .await?;
            }
            Some(TokenRotation { signs_since: Some(since) }) => break since,
        }
    };
    let api = Api::connect(admin).await?;
    let secrets = old_secrets(admin, &api).await?;
    let now = apimachinery::clock::now().as_second();
    let mut dependents: Vec<String> = secrets
        .iter()
        .map(|secret| format!("Secret {} holds an old token: create it again", full_name(secret)))
        .collect();
    dependents.extend(api.running_pods().await?.iter().filter_map(|pod| {
        let minutes = (renewed_by(pod, since).filter(|time| *time > now)? - now) / 60 + 1;
        Some(format!(
            "pod {} may use an old token for {}: wait, or replace it",
            full_name(pod),
            counted(minutes, "more minute")
        ))
    }));
    if !args.retire {
        say("The new service account key signs tokens. Tokens of the old key stay valid until you retire it.");
        say(&describe(OLD, &dependents));
        say("Next: `kontiki rotate service-account-key --retire`");
        return Ok(());
    }
    ensure_unused(OLD, &dependents, args.force)?;
    for secret in &secrets {
        sign_again(&api, secret).await.with_context(|| format!("Secret {} gets no new token", full_name(secret)))?;
    }
    advance(admin, Vec::new(), |keys| {
        keys.change_token_keys(|all| all.truncate(1));
        keys.rotation.service_account = None;
    })
    .await?;
    settle(admin).await?;
    say("The old service account key is retired, and its tokens are refused. Back up pki/ again.");
    Ok(())
}

/// The Secrets that hold a token of another key than the one that signs.
async fn old_secrets(admin: &Admin, api: &Api) -> Result<Vec<Value>> {
    let signer = pem_blocks(&admin.keys().service_account_key).into_iter().next().context("no key signs tokens")?;
    let id = revocation::key_id(KeyPair::from_pem(&signer)?.der_bytes());
    let mut secrets = api.list("/api/v1/secrets?fieldSelector=type%3Dkubernetes.io/service-account-token").await?;
    secrets.retain(|secret| signer_of(secret).is_some_and(|signer| signer != id));
    Ok(secrets)
}

/// The key ID in the header of a Secret's token.
fn signer_of(secret: &Value) -> Option<String> {
    #[derive(Deserialize)]
    struct Header {
        kid: String,
    }
    let token = STANDARD.decode(Secret::of(secret).data().get("token")?).ok()?;
    let header = URL_SAFE_NO_PAD.decode(token.split(|byte| *byte == b'.').next()?).ok()?;
    Some(serde_json::from_slice::<Header>(&header).ok()?.kid)
}

/// Removes a Secret's token, for which the token controller then adds a new one.
async fn sign_again(api: &Api, secret: &Value) -> Result<()> {
    let secret = metadata(secret);
    let request = http::Request::patch(format!("/api/v1/namespaces/{}/secrets/{}", secret.namespace(), secret.name()))
        .header(http::header::CONTENT_TYPE, "application/merge-patch+json")
        .body(br#"{"data":{"token":null}}"#.to_vec())?;
    api.kube.request_text(request).await?;
    Ok(())
}

/// When a pod has replaced all tokens that it got before `since`; `None` if it got none.
fn renewed_by(pod: &Value, since: i64) -> Option<i64> {
    let pod = Pod::of(pod);
    pod.status().start_time().as_time().filter(|started| started.as_second() <= since)?;
    let tokens = projections(pod).filter_map(|source| source.service_account_token().present());
    let lifetime = tokens.map(|token| token.expiration_seconds().unwrap_or(3600)).max()?;
    Some(since + (lifetime / 5 * 4).min(LONGEST_USE_SECONDS) + MARGIN_SECONDS)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_depends_on_the_old_key_until_its_longest_token_is_renewed() {
        let pod = |lifetimes: &[i64]| {
            let sources: Vec<_> =
                lifetimes.iter().map(|it| json!({"serviceAccountToken": {"expirationSeconds": it}})).collect();
            json!({"spec": {"volumes": [{"projected": {"sources": sources}}]}, "status": {"startTime": "1970-01-01T00:01:40Z"}})
        };
        assert_eq!(renewed_by(&pod(&[600, 3600]), 100), Some(100 + 2880 + MARGIN_SECONDS));
        assert_eq!(renewed_by(&pod(&[1 << 32]), 100), Some(100 + LONGEST_USE_SECONDS + MARGIN_SECONDS));
        assert_eq!(renewed_by(&pod(&[3600]), 99), None, "it started later");
        assert_eq!(renewed_by(&pod(&[]), 100), None);
    }
}
