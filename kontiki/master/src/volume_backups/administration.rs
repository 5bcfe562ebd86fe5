//! The routes through which administrators list the backups of volumes, add recovery keys, and let a restored copy take over.

use std::sync::Arc;

use anyhow::Result;
use apiserver::Permission;
use axum::{
    Json, Router,
    extract::{Query, Request, State},
    middleware::{self, Next},
    response::IntoResponse as _,
    routing::{get, post},
};
use kontiki_access::routes::{RECOVERY_KEYS_PATH, TAKE_OVER_PATH};
use kontiki_api::repository::{CATALOG, Repository};
use kontiki_backup::key::RecoveryKey;
use serde::Deserialize;
use serde_json::json;

use super::{Routes, failure};
use crate::{
    origin::Origin,
    reply::{Failure, Reply},
};

pub(super) fn routes(routes: &Arc<Routes>) -> Router<Arc<Routes>> {
    Router::new()
        .route(CATALOG, get(catalog))
        .route(RECOVERY_KEYS_PATH, post(add_key).delete(remove_keys))
        .route(TAKE_OVER_PATH, post(take_over))
        .route_layer(middleware::from_fn_with_state(routes.clone(), only_administrators))
}

async fn only_administrators(State(routes): State<Arc<Routes>>, request: Request, next: Next) -> Reply {
    let (mut parts, body) = request.into_parts();
    routes.service.api.permit(&mut parts, Permission::Administrator).await?;
    Ok(next.run(Request::from_parts(parts, body)).await)
}

#[derive(Deserialize)]
struct Wanted {
    namespace: Option<String>,
    claim: Option<String>,
}

async fn catalog(State(routes): State<Arc<Routes>>, Query(Wanted { namespace, claim }): Query<Wanted>) -> Reply {
    let or_any = |name: &Option<String>| name.clone().unwrap_or_else(|| "any".to_owned());
    if !(Repository { namespace: or_any(&namespace), claim: or_any(&claim) }).is_valid() {
        return Err(Failure::bad_request("namespace and claim must be the names of such objects"));
    }
    let list = async {
        // A key may just have been added through another master.
        routes.service.store.read_index().await?;
        routes.repositories.catalog(&*routes.storage()?, namespace, claim).await
    };
    json_of(list.await)
}

#[derive(Deserialize)]
struct Added {
    /// The text of an age identity file.
    key: String,
}

async fn add_key(State(routes): State<Arc<Routes>>, Json(added): Json<Added>) -> Reply {
    match RecoveryKey::parse(&added.key) {
        Ok(key) => json_of(routes.repositories.add_key(&key).await.map(|()| json!({}))),
        Err(error) => Err(Failure::bad_request(format!("this is no recovery key: {error:#}"))),
    }
}

async fn remove_keys(State(routes): State<Arc<Routes>>) -> Reply {
    json_of(routes.repositories.remove_keys().await.map(|()| json!({})))
}

async fn take_over(State(routes): State<Arc<Routes>>) -> Reply {
    json_of(Origin::take_over(&routes.service.store).await.map(|was_copy| json!({"wasCopy": was_copy})))
}

fn json_of(result: Result<impl serde::Serialize>) -> Reply {
    Ok(Json(result.map_err(failure)?).into_response())
}
