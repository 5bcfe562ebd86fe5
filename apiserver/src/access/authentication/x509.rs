//! Client certificates: the common name is the user, the organizations are the groups.

use std::sync::Arc;

use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

use crate::request::user::UserInfo;

/// Other programs could take such a certificate for another user. As a request extension, this refuses the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the client certificate must have one common name, and its subject must be of UTF8Strings or PrintableStrings")]
pub(crate) struct UnreadableSubject;

/// The caller a verified certificate names; `None` when it has no common name.
pub(crate) fn identity(der: &[u8]) -> Result<Option<Arc<UserInfo>>, UnreadableSubject> {
    let (_, certificate) = X509Certificate::from_der(der).map_err(|_| UnreadableSubject)?;
    let groups = texts(certificate.subject().iter_organization())?;
    match texts(certificate.subject().iter_common_name())?[..] {
        [] | [""] => Ok(None),
        [name] => Ok(Some(UserInfo::new(name, groups))),
        _ => Err(UnreadableSubject),
    }
}

fn texts<'a, 'b: 'a>(
    attributes: impl Iterator<Item = &'a AttributeTypeAndValue<'b>>,
) -> Result<Vec<&'a str>, UnreadableSubject> {
    attributes.map(|attribute| attribute.as_str().map_err(|_| UnreadableSubject)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair};

    #[test]
    fn common_name_and_organizations_become_user_and_groups() {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "system:node:one");
        params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let user = identity(certificate.der()).unwrap().unwrap();
        assert_eq!(user.node_name(), Some("one"));
        assert_eq!(user.groups, ["system:nodes", "system:authenticated"]);
        assert_eq!(identity(b"no certificate"), Err(UnreadableSubject));
    }

    #[test]
    fn an_unreadable_group_or_a_second_name_is_refused() {
        let wide = DnValue::BmpString("büro".try_into().unwrap());
        let second_name = DnType::CustomDnType(vec![2, 5, 4, 3]);
        for (attribute, value) in [(DnType::OrganizationName, wide), (second_name, "admin".into())] {
            let mut params = CertificateParams::new(vec![]).unwrap();
            params.distinguished_name.push(attribute, value);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(identity(certificate.der()), Err(UnreadableSubject));
        }
    }
}
