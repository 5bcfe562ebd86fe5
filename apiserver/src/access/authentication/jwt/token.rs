//! Reads JSON Web Tokens and JSON Web Keys, without I/O.

use apimachinery::view::{Any, List, View as _};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// An issuer's clock may be ahead by this much, as in Kubernetes.
const NOT_BEFORE_LEEWAY_SECONDS: f64 = 60.0;

apimachinery::view! {
    struct Header, HeaderMut {
        "alg" algorithm: &'a str,
        "kid" key_id: &'a str,
        "crit" critical: Any<'a>,
    }

    /// The claims whose meaning the standards define.
    pub(super) struct StandardClaims, StandardClaimsMut {
        "iss" issuer: Option<&'a str>,
        "aud" audiences: List<'a, Option<&'a str>>,
        "exp" expiry: Any<'a>,
        "nbf" not_before: Any<'a>,
        "jti" id: Option<&'a str>,
        "_claim_names" distributed: Any<'a>,
    }

    struct WebKey, WebKeyMut {
        "kty" key_type: &'a str,
        "use" usage: &'a str,
        "kid" id: &'a str,
        "n" modulus: Option<&'a str>,
        "e" exponent: Option<&'a str>,
        "crv" curve: Option<&'a str>,
        "x" x: Option<&'a str>,
        "y" y: Option<&'a str>,
    }
}

/// A token in compact form. Nothing in it is verified.
pub(super) struct Token<'a> {
    header: &'a str,
    pub(super) claims: Value,
    /// The header and the claims, as they are signed.
    message: &'a str,
    signed: &'a str,
}

/// A token's signature, with what it signs.
pub(super) struct Signature<'a> {
    pub(super) algorithm: Algorithm,
    /// Empty if any key may have made it.
    key_id: String,
    message: &'a [u8],
    signed: Vec<u8>,
}

impl<'a> Token<'a> {
    pub(super) fn read(token: &'a str) -> Option<Self> {
        let (message, signed) = token.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        Some(Self { header, claims: decode(claims)?, message, signed })
    }

    pub(super) fn issuer(&self) -> Option<&str> {
        Some(match StandardClaims::of(&self.claims).issuer()? {
            // Google leaves out the scheme in some of its tokens.
            "accounts.google.com" => "https://accounts.google.com",
            url => url,
        })
    }

    pub(super) fn signature(&self) -> Result<Signature<'a>, String> {
        let header = decode(self.header);
        let header = header.as_ref().map(Header::of).filter(|header| header.critical().as_json().is_none());
        let (header, signed) = header.zip(URL_SAFE_NO_PAD.decode(self.signed).ok()).ok_or("the token is malformed")?;
        let algorithm = Algorithm::named(header.algorithm())?;
        let key_id = header.key_id().to_owned();
        Ok(Signature { algorithm, key_id, message: self.message.as_bytes(), signed })
    }
}

fn decode(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// For how much longer the claims are valid, if they are valid now and for one of the `accepted` audiences.
pub(super) fn seconds_left(claims: &Value, accepted: &[String], now: f64) -> Result<f64, String> {
    let claims = StandardClaims::of(claims);
    // A single audience may stand without a list.
    let mut audiences = claims.audiences().iter().flatten().chain(claims.audiences().as_str());
    if !audiences.any(|audience| accepted.iter().any(|own| own == audience)) {
        return Err(format!("expected one of the audiences {accepted:?}, got {}", claims.audiences().to_json()));
    }
    let time = |claim: Any<'_>| claim.as_f64().or_else(|| claim.as_str()?.parse().ok());
    let left = time(claims.expiry()).map(|end| end - now).filter(|left| *left > 0.0);
    let left = left.ok_or("the token has expired, or has no exp claim")?;
    let start = claims.not_before();
    if start.is_set() && !time(start).is_some_and(|start| start <= now + NOT_BEFORE_LEEWAY_SECONDS) {
        return Err("the token is not valid yet: compare the clocks of the issuer and the masters".to_owned());
    }
    Ok(left)
}

/// A signature algorithm of RFC 7518.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Algorithm(pub(super) &'static str);

impl Algorithm {
    const NAMES: [&'static str; 8] = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384"];

    pub(super) fn named(name: &str) -> Result<Self, String> {
        let known = Self::NAMES.into_iter().find(|known| *known == name).map(Self);
        known.ok_or_else(|| format!("the algorithm {name:?} is not supported: use {}", Self::NAMES.join(", ")))
    }

    fn rsa(self) -> Option<&'static RsaParameters> {
        Some(match self.0 {
            "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
            "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
            "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
            "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
            "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
            "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
            _ => return None,
        })
    }
}

pub(super) struct Key {
    id: String,
    material: Material,
}

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// The curve's name, and the uncompressed point.
    Curve(String, Vec<u8>),
}

impl Key {
    /// `None` for a JSON Web Key of another type or use.
    pub(super) fn read(key: &Value) -> Option<Self> {
        let key = Some(WebKey::of(key)).filter(|key| key.usage() != "enc")?;
        let bytes = |text: Option<&str>| URL_SAFE_NO_PAD.decode(text?.trim_end_matches('=')).ok();
        // Some issuers write a leading zero, which ring refuses.
        let number = |text| Some(bytes(text)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let material = match key.key_type() {
            "RSA" => Material::Rsa(RsaPublicKeyComponents { n: number(key.modulus())?, e: number(key.exponent())? }),
            "EC" => Material::Curve(key.curve()?.to_owned(), [vec![4], bytes(key.x())?, bytes(key.y())?].concat()),
            _ => return None,
        };
        Some(Self { id: key.id().to_owned(), material })
    }

    pub(super) fn verifies(&self, signature: &Signature<'_>) -> bool {
        let Signature { algorithm, key_id, message, signed } = signature;
        if !key_id.is_empty() && *key_id != self.id {
            return false;
        }
        match &self.material {
            Material::Rsa(key) => algorithm.rsa().is_some_and(|rsa| key.verify(rsa, message, signed).is_ok()),
            Material::Curve(curve, point) => {
                let ecdsa = match (algorithm.0, curve.as_str()) {
                    ("ES256", "P-256") => &signature::ECDSA_P256_SHA256_FIXED,
                    ("ES384", "P-384") => &signature::ECDSA_P384_SHA384_FIXED,
                    _ => return false,
                };
                UnparsedPublicKey::new(ecdsa, point).verify(message, signed).is_ok()
            }
        }
    }
}
