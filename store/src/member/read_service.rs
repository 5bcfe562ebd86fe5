//! The gRPC service for the linearizable reads of peers.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _};
use proto::raftpb::{Empty, ReadIndexRequest, ReadIndexResponse, Term, reads_server};
use tonic::{Request, Response, Status, Streaming};

use super::peer_service::sender;
use crate::{
    consensus::{read_index::Witness, replica::Replica},
    transport::{Replies, Reply},
};

/// The service of one member.
pub(crate) struct ReadService(pub(crate) Arc<Replica>);

#[tonic::async_trait]
impl reads_server::Reads for ReadService {
    type IndexesStream = Replies<ReadIndexResponse>;
    type TermsStream = Replies<Term>;

    async fn indexes(&self, request: Request<Streaming<ReadIndexRequest>>) -> Reply<Replies<ReadIndexResponse>> {
        let (id, replica) = (sender(&request)?, self.0.clone());
        let responses = request.into_inner().and_then(move |ReadIndexRequest { term }| {
            replica.peers.asks(id);
            let replica = replica.clone();
            async move { replica.read_index_for(Witness { id, term }).await.map_err(Status::from) }
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn terms(&self, request: Request<Streaming<Empty>>) -> Reply<Replies<Term>> {
        sender(&request)?;
        let replica = self.0.clone();
        Ok(Response::new(request.into_inner().map_ok(move |Empty {}| Term { term: replica.logged_term() }).boxed()))
    }
}
