//! Lists and deletes join tokens.

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use kontiki_pki::{
    join::token::{Record, Role},
    records::{self, TOKENS},
};
use serde::{Deserialize, Serialize};

use crate::{admin::Admin, output::List};

/// Of a damaged token, only the ID is known.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "the columns of `kontiki token list`")]
pub struct Listed {
    pub id: String,
    pub role: Option<Role>,
    pub status: String,
    pub uses_left: Option<u32>,
    pub expires: Option<Timestamp>,
}

pub(super) async fn list(admin: &Admin) -> Result<List<Listed>> {
    let now = apimachinery::clock::since_epoch().as_secs();
    let mut items = Vec::new();
    for row in admin.range(records::all(TOKENS)).await? {
        let record = serde_json::from_slice::<Record>(&row.value).ok();
        let record = record.as_ref();
        let status = match record {
            None => "damaged",
            Some(record) if record.expires <= now => "expired",
            Some(record) if record.uses_left == 0 => "used up",
            Some(_) => "valid",
        };
        items.push(Listed {
            id: records::name_of(&row, TOKENS),
            role: record.map(|record| record.role),
            status: status.to_owned(),
            uses_left: record.map(|record| record.uses_left),
            expires: record.and_then(|record| Timestamp::from_second(record.expires.try_into().ok()?).ok()),
        });
    }
    Ok(List { items })
}

pub(super) async fn delete(admin: &Admin, id: &str) -> Result<String> {
    let key = format!("{TOKENS}{id}");
    admin.get(&key).await?.with_context(|| format!("there is no token {id:?}: `kontiki token list` shows the IDs"))?;
    admin.write(vec![records::delete(records::one(&key))]).await?;
    Ok(format!("Token {} is deleted. Machines that joined with it stay in the cluster.", id.escape_debug()))
}
