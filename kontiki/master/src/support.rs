//! The route at which `kontiki support-bundle` gets this master's log and settings. It needs no quorum.

use std::{path::PathBuf, sync::Arc};

use apiserver::Permission;
use axum::{Json, Router, http::request::Parts, response::IntoResponse as _, routing::get};
use kontiki_access::{
    service_log::ServiceLog,
    service_report::{REPORT_PATH, ServiceReport, Settings},
};

use crate::{join::JoinService, reply::Reply};

pub(crate) fn routes(service: Arc<JoinService>, dir: PathBuf, name: String) -> Router {
    let serve = move |mut parts: Parts| async move {
        service.api.permit(&mut parts, Permission::Administrator).await?;

        let read = tokio::task::spawn_blocking(move || ServiceLog::of("server", &dir).tail());
        let log = read.await.map_err(anyhow::Error::from)??;
        Reply::Ok(Json(ServiceReport { name, settings: Settings::own(), log }).into_response())
    };
    Router::new().route(REPORT_PATH, get(serve))
}
