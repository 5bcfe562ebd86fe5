//! etcd's Lease service.

use futures_util::stream;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    lease_server::Lease,
};
use tonic::{Request, Response, Status, Streaming};

use super::{Replies, Reply, Service, leader::LeaderRequired};
use crate::member::store::Store;

#[tonic::async_trait]
impl Lease for Service {
    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Reply<LeaseGrantResponse> {
        Ok(Response::new(self.store.lease_grant(request.into_inner()).await?))
    }

    async fn lease_revoke(&self, request: Request<LeaseRevokeRequest>) -> Reply<LeaseRevokeResponse> {
        Ok(Response::new(self.store.lease_revoke(request.into_inner().id).await?))
    }

    type LeaseKeepAliveStream = Replies<LeaseKeepAliveResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Reply<Self::LeaseKeepAliveStream> {
        let leader = LeaderRequired::new(&self.store, request.metadata());
        let session = (self.store.clone(), request.into_inner(), leader);
        let answers = stream::try_unfold(session, |(store, mut requests, mut leader)| async move {
            let answer = tokio::select! {
                biased;
                answer = answer(&store, &mut requests) => answer?,
                status = leader.lost() => return Err(status),
            };
            Ok(answer.map(|answer| (answer, (store, requests, leader))))
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn lease_time_to_live(&self, request: Request<LeaseTimeToLiveRequest>) -> Reply<LeaseTimeToLiveResponse> {
        Ok(Response::new(self.store.lease_time_to_live(request.into_inner()).await?))
    }

    async fn lease_leases(&self, _: Request<LeaseLeasesRequest>) -> Reply<LeaseLeasesResponse> {
        Ok(Response::new(self.store.leases().await?))
    }
}

/// The answer to the next renewal; none when the client has ended the stream.
async fn answer(
    store: &Store,
    requests: &mut Streaming<LeaseKeepAliveRequest>,
) -> Result<Option<LeaseKeepAliveResponse>, Status> {
    let Some(request) = requests.message().await? else { return Ok(None) };
    Ok(Some(store.lease_keep_alive(request.id).await?))
}
