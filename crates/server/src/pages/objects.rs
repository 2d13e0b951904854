//! The objects of a backup set, and which of them the cluster lacks now. Only names are read, and only operators see them.

use super::backups::find_local_set;
use super::request::PageRequest;
use crate::service::ApiError;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use futures::future::BoxFuture;
use kopsrun_backup::BackupSet;
use kopsrun_step_engine::{OperationError, cluster_site::ClusterSite};
use kopsrun_tools::backup::stored_objects::{deleted::list_deletions, list_objects};
use minijinja::context;
use minijinja::value::Serde;
use std::collections::BTreeMap;
use std::sync::Arc;

const MOST_ROWS: usize = 500;

async fn read_set<T: Send + 'static>(
    page: &PageRequest,
    name: &str,
    read: for<'a> fn(&'a ClusterSite, &'a BackupSet) -> BoxFuture<'a, Result<T, OperationError>>,
) -> Result<T, ApiError> {
    if !page.is_operator() {
        let why = "only operators may see the names of objects";
        return Err(ApiError(StatusCode::FORBIDDEN, why.to_owned()));
    }
    let (service, name) = (Arc::clone(&page.service), name.to_owned());
    // The permit goes with the work, which continues when the browser has left.
    let permit = Arc::clone(&service.comparing).acquire_owned().await;
    let listed = tokio::spawn(async move {
        let (_permit, set) = (permit, find_local_set(&service.site, &name)?);
        read(&service.site, &set)
            .await
            .map_err(|why| ApiError::upstream(why.message))
    });
    listed
        .await
        .unwrap_or_else(|why| Err(ApiError::upstream(why.to_string())))
}

pub(super) async fn list_deleted(page: PageRequest, Path(name): Path<String>) -> Response {
    let mut rows = match read_set(&page, &name, |site, set| {
        Box::pin(list_deletions(site, set))
    })
    .await
    {
        Ok(rows) => rows,
        Err(why) => return page.render_error(why),
    };
    let more = rows.len().saturating_sub(MOST_ROWS);
    rows.truncate(MOST_ROWS);
    page.render(
        "deleted.html",
        context! { name => name, rows => Serde(&rows), more => more },
    )
}

pub(super) async fn browse(page: PageRequest, Path(name): Path<String>) -> Response {
    let all = match read_set(&page, &name, |site, set| Box::pin(list_objects(site, set))).await {
        Ok(all) => all,
        Err(why) => return page.render_error(why),
    };
    let mut namespaces = BTreeMap::<&str, [usize; 2]>::new();
    for (key, is_missing) in &all {
        if let Some(namespace) = &key.namespace {
            namespaces.entry(namespace).or_default()[usize::from(*is_missing)] += 1;
        }
    }
    let namespace = page.parameter("namespace");
    let mut rows = Vec::from_iter(
        all.iter()
            .filter(|(key, _)| key.namespace.as_deref().unwrap_or_default() == namespace),
    );
    rows.sort_by_key(|(_, is_missing)| !is_missing);
    let more = rows.len().saturating_sub(MOST_ROWS);
    rows.truncate(MOST_ROWS);
    page.render("objects.html", context! { name => name, shown => namespace, namespaces => Serde(&namespaces), rows => Serde(&rows), more => more })
}
