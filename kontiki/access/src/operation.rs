//! What an administrator has a master do with its keys and its store.

pub mod backups;
pub mod kubeconfigs;
pub mod revocations;
pub mod tokens;

use anyhow::Result;
use apimachinery::percent::encode;
use kontiki_pki::join::token::Role;
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};

use crate::{admin::Admin, routes::OPERATIONS_PATH};

/// The body of a request. It holds no secret.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[allow(missing_docs, reason = "the variants are the commands, and their fields the flags")]
pub enum Operation {
    CreateToken { role: Role, hours: u32, uses: u32 },
    ListTokens,
    DeleteToken { id: String },
    IssueCertificate(kubeconfigs::Request),
    RevokeNode { name: String },
    RevokeUser { name: String },
    RevokeMaster { name: String },
    RevokeCertificate { pem: String },
    ListRevocations,
    SaveBackup,
}

impl Operation {
    /// The request's path and query. They say what is done, because the audit log has no bodies of these routes.
    pub fn url(&self) -> Result<String> {
        let action = match self {
            Self::CreateToken { role, hours, uses } => format!("create-token?role={role}&hours={hours}&uses={uses}"),
            Self::ListTokens => "list-tokens".to_owned(),
            Self::DeleteToken { id } => format!("delete-token?id={}", encode(id)),
            Self::IssueCertificate(request) => format!("issue-certificate?{}", request.query()),
            Self::RevokeNode { name } => format!("revoke-node?name={}", encode(name)),
            Self::RevokeUser { name } => format!("revoke-user?name={}", encode(name)),
            Self::RevokeMaster { name } => format!("revoke-master?name={}", encode(name)),
            Self::RevokeCertificate { pem } => {
                let certificate = kontiki_pki::certificate(pem)?;
                format!("revoke-certificate?name={}&key={}", encode(&certificate.name), certificate.key)
            }
            Self::ListRevocations => "list-revocations".to_owned(),
            Self::SaveBackup => "save-backup".to_owned(),
        };
        Ok(format!("{OPERATIONS_PATH}{action}"))
    }

    /// Carries it out, and returns the body of the response.
    pub async fn perform(&self, admin: &Admin) -> Result<Value> {
        Ok(match self {
            Self::CreateToken { role, hours, uses } => {
                admin.create_token(*role, *hours, *uses).await?.to_string().into()
            }
            Self::ListTokens => to_value(tokens::list(admin).await?)?,
            Self::DeleteToken { id } => tokens::delete(admin, id).await?.into(),
            Self::IssueCertificate(request) => to_value(kubeconfigs::issue(admin, request).await?)?,
            Self::RevokeNode { name } => revocations::node(admin, name).await?.into(),
            Self::RevokeUser { name } => revocations::user(admin, name).await?.into(),
            Self::RevokeMaster { name } => revocations::master(admin, name).await?.into(),
            Self::RevokeCertificate { pem } => revocations::certificate(admin, pem).await?.into(),
            Self::ListRevocations => to_value(revocations::list(admin).await?)?,
            Self::SaveBackup => to_value(backups::save(admin).await?)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_add_a_parameter_to_the_url() {
        let operation = Operation::RevokeUser { name: "a&name=b #\n".to_owned() };
        assert_eq!(operation.url().unwrap(), "/kontiki/v1/admin/revoke-user?name=a%26name%3Db%20%23%0A");
    }
}
