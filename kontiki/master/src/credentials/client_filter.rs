//! Makes the etcd port refuse revoked keys and retired CAs, on open connections too.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::{Result, ensure};
use kontiki_api::revocation::{self, Certificate};
use kontiki_pki::records;
use store::Store;

/// The CAs and the revoked keys that the etcd port knows.
#[derive(Default)]
pub(crate) struct ClientFilter(Option<(String, BTreeSet<String>)>);

impl ClientFilter {
    /// Gives the port these CAs (PEM) and the revocations of the local replica, if they have changed.
    pub(crate) fn update(&mut self, store: &Store, bundle: &str) -> Result<()> {
        let rows = records::rows(&store.view(), revocation::KEYS)?;
        let revoked: BTreeSet<_> = rows.iter().map(|row| records::name_of(row, revocation::KEYS)).collect();
        let wanted = Some((bundle.to_owned(), revoked.clone()));
        if self.0 == wanted {
            return Ok(());
        }

        let authorities = Certificate::all_in(bundle);
        ensure!(!authorities.is_empty(), "store-ca.crt is damaged");
        store.set_client_filter(Arc::new(move |der: &[u8]| {
            Certificate::parse(der).is_some_and(|it| it.is_issued_by(&authorities) && !revoked.contains(&it.key))
        }));
        self.0 = wanted;
        Ok(())
    }
}
