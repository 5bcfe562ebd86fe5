//! The store's ceiling: a KV and Watch server that responds without doing work, leaving only TLS, HTTP/2 and protobuf.

use std::{net::SocketAddr, path::Path, sync::LazyLock};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use kontiki_pki::Pair;
use proto::{
    etcdserverpb::{
        CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
        RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse, WatchRequest, WatchResponse,
        kv_server::{Kv, KvServer},
        watch_server::{Watch, WatchServer},
    },
    mvccpb::{Event, KeyValue},
};
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Certificate, Identity, Server, ServerTlsConfig, server::TcpIncoming},
};

use super::FILL_BYTES;

/// Events on their way: more than a stream has watches.
const QUEUE: usize = 256;

/// Passes each put on to every watch.
#[derive(Clone)]
struct Idle(broadcast::Sender<KeyValue>);

fn header() -> Option<ResponseHeader> {
    Some(ResponseHeader { cluster_id: 1, member_id: 1, revision: 1, raft_term: 1 })
}

/// What every list is answered with.
static VALUE: LazyLock<Bytes> = LazyLock::new(|| vec![b'x'; FILL_BYTES].into());

#[tonic::async_trait]
impl Kv for Idle {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let kv = |number: i64| KeyValue {
            key: Bytes::from(format!("{number:08}")),
            value: VALUE.clone(),
            ..KeyValue::default()
        };
        let kvs: Vec<_> = (0..request.into_inner().limit).map(kv).collect();
        Ok(Response::new(RangeResponse { header: header(), kvs, ..RangeResponse::default() }))
    }
    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        if self.0.receiver_count() > 0 {
            let PutRequest { key, value, .. } = request.into_inner();
            // The last watch may have ended just now.
            drop(self.0.send(KeyValue { key, value, ..KeyValue::default() }));
        }
        Ok(Response::new(PutResponse { header: header(), prev_kv: None }))
    }
    async fn delete_range(&self, _: Request<DeleteRangeRequest>) -> Result<Response<DeleteRangeResponse>, Status> {
        Ok(Response::new(DeleteRangeResponse { header: header(), ..DeleteRangeResponse::default() }))
    }
    async fn txn(&self, _: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        Ok(Response::new(TxnResponse { header: header(), succeeded: true, ..TxnResponse::default() }))
    }
    async fn compact(&self, _: Request<CompactionRequest>) -> Result<Response<CompactionResponse>, Status> {
        Ok(Response::new(CompactionResponse { header: header() }))
    }

    type RangeStreamStream = tokio_stream::Empty<Result<proto::etcdserverpb::RangeStreamResponse, Status>>;

    async fn range_stream(&self, _: Request<RangeRequest>) -> Result<Response<Self::RangeStreamStream>, Status> {
        Ok(Response::new(tokio_stream::empty()))
    }
}

#[tonic::async_trait]
impl Watch for Idle {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let (answers, stream) = mpsc::channel(QUEUE);
        tokio::spawn(tell(request.into_inner(), self.0.subscribe(), answers));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

/// Takes every request for one more watch of everything, until the client goes.
async fn tell(
    mut requests: Streaming<WatchRequest>,
    mut puts: broadcast::Receiver<KeyValue>,
    answers: mpsc::Sender<Result<WatchResponse, Status>>,
) -> Result<()> {
    let answer = |watch_id| WatchResponse { header: header(), watch_id, ..WatchResponse::default() };
    let mut watches = 0;
    loop {
        tokio::select! {
            biased;
            put = puts.recv() => {
                let event = Event { kv: Some(put?), ..Event::default() };
                for watch in 0..watches {
                    answers.send(Ok(WatchResponse { events: vec![event.clone()], ..answer(watch) })).await?;
                }
            }
            request = requests.message() => {
                request?.context("the client has gone")?;
                answers.send(Ok(WatchResponse { created: true, ..answer(watches) })).await?;
                watches += 1;
            }
        }
    }
}

/// Serves until the process is ended. `folder` holds `ca.crt` and `server.{crt,key}`.
///
/// # Errors
/// When the address is taken or a certificate cannot be read.
pub async fn serve(address: SocketAddr, folder: &Path) -> Result<()> {
    let authority = std::fs::read_to_string(folder.join("ca.crt")).context("ca.crt")?;
    let server = Pair::load(folder, "server")?;
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(server.cert, server.key))
        .client_ca_root(Certificate::from_pem(authority));
    let incoming = TcpIncoming::bind(address)?.with_nodelay(Some(true));
    let idle = Idle(broadcast::Sender::new(QUEUE));
    let server = Server::builder().tls_config(tls)?.add_service(KvServer::new(idle.clone()));
    Ok(server.add_service(WatchServer::new(idle)).serve_with_incoming(incoming).await?)
}
