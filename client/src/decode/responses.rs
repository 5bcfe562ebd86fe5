//! Repairs JSON responses before `kube` decodes them, so that a GET or a write of an odd object does not fail in the client.

use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use kube::client::Body;
use tower::BoxError;

use super::repair::repair;
use crate::unrepaired::Unrepaired;

type Repaired = Response<UnsyncBoxBody<Bytes, BoxError>>;

/// Wraps the transport of a client. Watches pass through: their events are decoded one by one.
pub(crate) struct Repairing<S>(pub(crate) S);

impl<S, B> tower::Service<Request<Body>> for Repairing<S>
where
    S: tower::Service<Request<Body>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Repaired;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Repaired, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let is_watch = request.uri().query().unwrap_or_default().split('&').any(|pair| pair.starts_with("watch="));
        let passes = is_watch || request.extensions().get::<Unrepaired>().is_some();
        let response = self.0.call(request);
        Box::pin(async move {
            let response = response.await.map_err(Into::<BoxError>::into)?;
            let response = response.map(boxed);
            if passes { Ok(response) } else { repaired(response).await }
        })
    }
}

fn boxed<B>(body: B) -> UnsyncBoxBody<Bytes, BoxError>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    body.map_err(Into::into).boxed_unsync()
}

async fn repaired(response: Repaired) -> Result<Repaired, BoxError> {
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if !is_json || !response.status().is_success() {
        return Ok(response);
    }
    let (mut parts, body) = response.into_parts();
    let mut json = body.collect().await?.to_bytes();
    let meta = apimachinery::codec::json::peek_type_meta(&json).unwrap_or_default();
    if let Some(repaired) = repair(&meta.api_version, &meta.kind, &json) {
        json = repaired.into();
        parts.headers.remove(header::CONTENT_LENGTH);
    }
    Ok(Response::from_parts(parts, boxed(Full::new(json))))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Service;
    use kube::Api;
    use kube::api::{Patch, PatchParams};

    use super::*;

    const SERVICE: &str = r#"{"kind":"Service","apiVersion":"v1","metadata":{"name":"odd"},
        "status":{"conditions":[{"type":"Odd","status":"True","lastTransitionTime":null}]}}"#;

    #[tokio::test]
    async fn typed_requests_read_what_the_api_accepts() {
        let server = tower::service_fn(async |_: Request<Body>| {
            Response::builder().header(header::CONTENT_TYPE, "application/json").body(Full::new(Bytes::from(SERVICE)))
        });
        let services: Api<Service> = Api::namespaced(crate::kube_client::over(server, "test"), "default");
        let got = services.get("odd").await.unwrap();
        assert_eq!(got.status.as_ref().unwrap().conditions.as_ref().unwrap()[0].type_, "Odd");
        let patch = Patch::Merge(serde_json::json!({}));
        assert_eq!(services.patch("odd", &PatchParams::default(), &patch).await.unwrap(), got);
    }
}
