//! `kontiki token`: creates, lists and deletes join tokens.

use anyhow::{Context as _, Result, ensure};

use super::{admin::Admin, status::align};
use crate::{
    cli::{TokenArgs, TokenCommand},
    join::token::{Record, Role, Token},
    pki::records::{self, TOKENS},
};

/// Runs one of the commands, and returns what to print.
pub(crate) async fn run(args: TokenArgs) -> Result<String> {
    let admin = Admin::connect(args.target.dir.as_deref()).await?;
    match args.command {
        TokenCommand::Create { role, hours, uses } => Ok(create(&admin, role, hours, uses).await?.to_string()),
        TokenCommand::List => list(&admin).await,
        TokenCommand::Delete { token } => delete(&admin, &token).await,
    }
}

pub(crate) async fn create(admin: &Admin, role: Role, hours: u32, uses: u32) -> Result<Token> {
    ensure!(hours > 0 && uses > 0, "a token must be valid for at least one hour and one use");
    let (token, put) = Token::create(admin.keys(), role, hours, uses)?;
    admin.write(vec![put]).await?;
    Ok(token)
}

async fn list(admin: &Admin) -> Result<String> {
    let now = api::clock::since_epoch().as_secs();
    let mut rows = vec![["ID", "ROLE", "STATUS", "USES LEFT", "EXPIRES"].map(str::to_owned).to_vec()];
    for row in admin.range(records::all(TOKENS)).await? {
        let mut cells = vec![records::name_of(&row, TOKENS)];
        match serde_json::from_slice::<Record>(&row.value) {
            Ok(record) => cells.extend(describe(&record, now)),
            Err(_) => cells.extend(["-", "damaged", "-", "-"].map(str::to_owned)),
        }
        rows.push(cells);
    }
    Ok(align(&rows).trim_end().to_owned())
}

fn describe(record: &Record, now: u64) -> [String; 4] {
    let status = match (record.expires <= now, record.uses_left) {
        (true, _) => "expired",
        (false, 0) => "used up",
        (false, _) => "valid",
    };
    let role = format!("{:?}", record.role).to_lowercase();
    let expires = i64::try_from(record.expires).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    let expires = expires.map_or_else(|| "never".to_owned(), |time| time.to_string());
    [role, status.to_owned(), record.uses_left.to_string(), expires]
}

/// `given` is an ID, a whole token, or `@FILE` with one.
async fn delete(admin: &Admin, given: &str) -> Result<String> {
    let id = if given.contains(['.', '@']) { crate::machine::token(given)?.id } else { given.to_owned() };
    let key = format!("{TOKENS}{id}");
    admin.get(&key).await?.with_context(|| format!("there is no token {id:?}: `kontiki token list` shows the IDs"))?;
    admin.write(vec![records::delete(records::one(&key))]).await?;
    Ok(format!("Token {} is deleted. Machines that joined with it stay in the cluster.", id.escape_debug()))
}
