//! Signs a tie-breaker's certificates: when it joins, and again when they are due, it has moved, or a rotation has taken a step.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use apimachinery::clock;
use kontiki_access::store_report::host;
use kontiki_pki::{
    records,
    tie_breaker::{Grant, Holder},
};
use store::{Member, Proposal, mvccpb::KeyValue};

use super::JoinService;
use crate::last_error::LastError;

const POLL: Duration = Duration::from_secs(1);

/// Keeps the grant current while this master leads. One signer at a time is enough, and two might disagree about the CAs' files.
pub(crate) async fn renew(service: Arc<JoinService>) -> Result<()> {
    let mut last_error = LastError::default();
    loop {
        store::polls::wait(POLL).await;
        if !service.store.leadership().borrow().acting {
            continue;
        }
        for member in service.store.members().iter().filter(|member| member.tie_breaker) {
            last_error.log(service.renew_grant(member).await, "cannot renew the tie-breaker's certificates");
        }
    }
}

impl JoinService {
    /// The grant for a member that has just been added. A repeated request gets the next generation.
    pub(super) async fn first_grant(&self, member: &Member, request: &str) -> Result<Grant> {
        let (previous, row) = Grant::stored(&self.store.view(), member.id)?.unzip();
        let grant = Grant::issue(&self.keys(), &self.holder(member)?, request, previous.as_ref())?;

        self.store_grant(member, &grant, row.as_ref()).await?;
        Ok(grant)
    }

    async fn renew_grant(&self, member: &Member) -> Result<()> {
        // The row follows the membership by a moment.
        let Some((previous, row)) = Grant::stored(&self.store.view(), member.id)? else { return Ok(()) };
        let keys = self.keys();
        let holder = self.holder(member)?;
        if !previous.is_due(&keys, holder.address, clock::now()) {
            return Ok(());
        }

        let grant = Grant::issue(&keys, &holder, &previous.request, Some(&previous))?;
        ensure!(!grant.is_due(&keys, holder.address, clock::now()), "they would be due again: set this master's clock");
        self.store_grant(member, &grant, Some(&row)).await?;
        tracing::info!(name = member.name, epoch = grant.epoch, "renewed the tie-breaker's certificates");
        Ok(())
    }

    fn holder<'a>(&'a self, member: &'a Member) -> Result<Holder<'a>> {
        let address = member.client_urls.first().and_then(|url| host(url).parse().ok());
        let address = address.context("the tie-breaker's URL has no IP address")?;
        Ok(Holder { settings: &self.settings, member_id: member.id, name: &member.name, address })
    }

    /// Writes the grant, unless its row has changed since `read`.
    async fn store_grant(&self, member: &Member, grant: &Grant, read: Option<&KeyValue>) -> Result<()> {
        let key = Grant::row(member.id);
        let put = records::put(&key, serde_json::to_vec(grant)?);
        let txn = records::txn(vec![records::unchanged(&key, read)], vec![put]);

        let is_stored = self.store.txn(txn, Proposal::default()).await?.succeeded;
        ensure!(is_stored, "another master has signed for this tie-breaker meanwhile: try again");
        Ok(())
    }
}
