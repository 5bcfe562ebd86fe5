//! JSON Web Tokens: those of service accounts, and those of OpenID Connect issuers with their keys.
//!
//! Only a signed token gets far. So an input has the header and the claims as lines of JSON, and is signed here.

#[path = "../../../apiserver/src/access/authentication/service_account.rs"]
mod service_account;
#[path = "../../../apiserver/src/access/authentication/jwt/token.rs"]
mod token;

mod jwt {
    #[derive(Debug, PartialEq, Eq)]
    pub(crate) struct Refusal {
        pub(super) reason: String,
    }
}

pub(crate) mod user {
    pub(crate) const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
}

use std::sync::LazyLock;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair},
};
use serde_json::Value;
use service_account::TokenKeys;

use crate::input::{Parser, parts, seeds, text};

const NOW: i32 = 150;
const REQUESTED: &str = r#"{"alg":"ES256","kid":"$kid"}
{"aud":["k8s"],"exp":200,"iat":100,"iss":"own","jti":"a","nbf":100,"sub":"a",
"kubernetes.io":{"namespace":"a","pod":{"name":"a","uid":"1"},"serviceaccount":{"name":"a"}}}"#;
const STORED: &str = r#"{"alg":"ES256","kid":"$kid"}
{"iss":"kubernetes/serviceaccount","sub":"a","kubernetes.io/serviceaccount/namespace":"a",
"kubernetes.io/serviceaccount/secret.name":"a","kubernetes.io/serviceaccount/service-account.name":"a",
"kubernetes.io/serviceaccount/service-account.uid":"1"}"#;

pub(crate) const SIGNED: Parser = Parser { check: is_of_one_kind_and_in_time, seeds: || seeds(&[REQUESTED, STORED]) };
pub(crate) const EDITED: Parser = Parser { check: is_refused_after_an_edit, seeds: || seeds(&["\0\0\0", "\0\0\x01e"]) };

/// The first line is the issuer's key.
pub(crate) const OIDC: Parser = Parser {
    check: needs_the_signers_key,
    seeds: || {
        let key = r#"{"kty":"EC","crv":"P-256","use":"sig","kid":"a","x":"$x","y":"$y=","n":"AAEB","e":"AQAB"}"#;
        let claims =
            [r#"{"iss":"a","aud":"k8s","exp":200}"#, r#"{"iss":"a","aud":["b","k8s"],"exp":"2e2","nbf":99.5}"#];
        claims.iter().map(|claims| format!("{key}\n{{\"alg\":\"ES256\",\"kid\":\"a\"}}\n{claims}").into()).collect()
    },
};

struct Signer {
    pair: EcdsaKeyPair,
    keys: TokenKeys,
    /// The public key, as a JSON Web Key.
    public: Value,
}

static SIGNER: LazyLock<Signer> = LazyLock::new(|| {
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).expect("a key").as_ref().to_vec();
    let pair = EcdsaKeyPair::from_pkcs8(&ES256, &pkcs8, &SystemRandom::new()).expect("a key");
    let keys = TokenKeys::new("own", &[pkcs8]).expect("a key");
    Signer { pair, public: keys.jwks()["keys"][0].take(), keys }
});

/// Replaces `$kid`, `$x` and `$y` by the signer's.
fn filled(json: &[u8]) -> Option<String> {
    let fill = |json: String, name| json.replace(&format!("${name}"), SIGNER.public[name].as_str().expect("a text"));
    Some(["kid", "x", "y"].into_iter().fold(text(json)?.to_owned(), fill))
}

/// The token, and its header.
fn signed(input: &[u8]) -> Option<(String, Value)> {
    let [header, claims] = parts(input, b'\n');
    let header = filled(header)?;
    let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(&header), URL_SAFE_NO_PAD.encode(claims));
    let signature = SIGNER.pair.sign(&SystemRandom::new(), message.as_bytes()).expect("a signature");
    Some((
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)),
        serde_json::from_str(&header).unwrap_or_default(),
    ))
}

fn is_of_one_kind_and_in_time(input: &[u8]) -> Option<()> {
    let (token, header) = signed(input)?;
    match (SIGNER.keys.verify(&token, NOW.into()), SIGNER.keys.verify_stored(&token)) {
        (Ok(claims), Err(_)) => assert!(claims.iss == "own" && claims.exp > NOW.into() && claims.nbf <= 3750),
        (Err(_), Ok(_)) => {}
        (Ok(_), Ok(_)) => panic!("a token that expires passes for one that does not"),
        (Err(_), Err(_)) => return None,
    }
    assert!(!header.is_object() || header["alg"] == "ES256" && header["kid"] == SIGNER.public["kid"]);
    Some(())
}

/// The input is a position, a number of bytes to remove there, and the text to insert.
fn is_refused_after_an_edit(input: &[u8]) -> Option<()> {
    static VALID: LazyLock<String> = LazyLock::new(|| signed(REQUESTED.as_bytes()).expect("a token").0);
    let ([high, low, removed], inserted) = input.split_first_chunk()?;
    let start = usize::from(u16::from_be_bytes([*high, *low])) % (VALID.len() + 1);
    let mut edited = VALID.clone();
    edited.replace_range(start..VALID.len().min(start + usize::from(*removed)), text(inserted)?);
    let is_valid = edited == *VALID;
    assert_eq!(SIGNER.keys.verify(&edited, NOW.into()).is_ok(), is_valid);
    assert_eq!(passes_oidc(&edited, &SIGNER.public).is_some(), is_valid);
    is_valid.then_some(())
}

/// The steps of `Issuers::verify` that read the token.
fn passes_oidc(token: &str, key: &Value) -> Option<Value> {
    let token = token::Token::read(token)?;
    let (_issuer, signature) = (token.issuer()?, token.signature().ok()?);
    token::Key::read(key).filter(|key| key.verifies(&signature))?;
    assert!(token::seconds_left(&token.claims, &["k8s".to_owned()], NOW.into()).ok()? > 0.0);
    Some(token.claims)
}

fn needs_the_signers_key(input: &[u8]) -> Option<()> {
    let [key, rest] = parts(input, b'\n');
    let key: Value = serde_json::from_str(&filled(key)?).ok()?;
    let (token, header) = signed(rest)?;
    let claims = passes_oidc(&token, &key)?;
    assert!(key["kty"] == "EC" && key["crv"] == "P-256" && key["use"] != "enc");
    assert!(header["alg"] == "ES256" && header.get("crit").is_none());
    assert!(claims["aud"] == "k8s" || claims["aud"].as_array().is_some_and(|all| all.contains(&"k8s".into())));
    assert!(claims["exp"].is_string() || claims["exp"].as_f64() > Some(NOW.into()));
    Some(())
}
