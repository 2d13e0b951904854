//! The objects of a backup set, and which of them the cluster lacks now. Only names are read, and only operators see them.

use super::backups::find_local_set;
use super::request::PageRequest;
use crate::service::ApiError;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use kopsrun_operations::tools::backup::stored_objects::list_objects;
use minijinja::context;
use minijinja::value::Serde;
use std::collections::BTreeMap;
use std::sync::Arc;

const MOST_ROWS: usize = 500;

pub(super) async fn browse(page: PageRequest, Path(name): Path<String>) -> Response {
    if !page.is_operator() {
        return page.render_error(ApiError(
            StatusCode::FORBIDDEN,
            "only operators may see the names of objects".to_owned(),
        ));
    }
    let (service, set) = (Arc::clone(&page.service), name.clone());
    // The permit goes with the work, which continues when the browser has left.
    let permit = Arc::clone(&service.comparing).acquire_owned().await;
    let listed = tokio::spawn(async move {
        let (_permit, set) = (permit, find_local_set(&service.site, &set)?);
        list_objects(&service.site, &set)
            .await
            .map_err(|why| ApiError::upstream(why.message))
    });
    let all = match listed
        .await
        .unwrap_or_else(|why| Err(ApiError::upstream(why.to_string())))
    {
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
