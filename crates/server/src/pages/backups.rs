//! Backup sets: the list, one set, and how two differ.

use super::request::PageRequest;
use crate::service::ApiError;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use kopsrun_backup::snapshot::objects::ResourceDifference;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_tools::backup::inspect_backup;
use minijinja::context;
use minijinja::value::Serde;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) async fn list(page: PageRequest) -> Response {
    match page.service.backups().await {
        Ok(all) => page.render(
            "backups.html",
            context! { backups => Serde(&all.sets), unread => Serde(&all.unread) },
        ),
        Err(why) => page.render_error(why),
    }
}

pub(super) async fn show(page: PageRequest, Path(name): Path<String>) -> Response {
    let all = match page.service.backups().await {
        Ok(all) => all,
        Err(why) => return page.render_error(why),
    };
    let Some(backup) = all.sets.iter().find(|backup| backup.set == name) else {
        return page.render_error(ApiError::not_found(format!("backup set {name} not found")));
    };
    let others = all
        .sets
        .iter()
        .filter(|one| one.set != name && one.revision.is_some());
    let values = context! {
        backup => Serde(backup),
        contents => Serde(&backup.contents),
        others => others.map(|one| one.set.clone()).collect::<Vec<_>>(),
        ..page.operation_forms(&["backup-drill", "restore-objects", "restore-etcd"])
    };
    page.render("backup.html", values)
}

/// The older set, the newer one, and what has happened in between.
type SetComparison = (String, String, BTreeMap<String, ResourceDifference>);

/// Only sets on the controller: viewing a page downloads nothing.
pub(super) fn find_local_set(
    site: &ClusterSite,
    name: &str,
) -> Result<kopsrun_backup::BackupSet, ApiError> {
    let listing =
        kopsrun_backup::list(&site.backups).map_err(|why| ApiError::upstream(why.to_string()))?;
    let found = listing
        .sets
        .into_iter()
        .find(|set| set.manifest.set == name);
    found.ok_or_else(|| {
        ApiError::not_found(format!(
            "backup set {name} is not on the controller; verifying it downloads it from its store"
        ))
    })
}

fn compare_sets(site: &ClusterSite, names: [&str; 2]) -> Result<SetComparison, ApiError> {
    let mut pair = [
        find_local_set(site, names[0])?,
        find_local_set(site, names[1])?,
    ];
    pair.sort_by_key(|set| set.manifest.taken);
    let [older, newer] = &pair;
    let differences = inspect_backup::diff(older, newer, &site.backup_keys);
    let differences = differences.map_err(|why| ApiError::invalid_request(why.message))?;
    Ok((
        older.manifest.set.clone(),
        newer.manifest.set.clone(),
        differences,
    ))
}

pub(super) async fn compare(page: PageRequest, Path(name): Path<String>) -> Response {
    let (service, other) = (Arc::clone(&page.service), page.parameter("with").to_owned());
    // The permit goes with the work, which continues when the browser has left.
    let permit = Arc::clone(&service.comparing).acquire_owned().await;
    let compared = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        compare_sets(&service.site, [&name, &other])
    });
    let compared = compared.await.unwrap_or_else(|error| {
        Err(ApiError(
            StatusCode::INTERNAL_SERVER_ERROR,
            error.to_string(),
        ))
    });
    match compared {
        Ok((older, newer, resources)) => page.render(
            "compare.html",
            context! { older => older, newer => newer, resources => Serde(&resources) },
        ),
        Err(why) => page.render_error(why),
    }
}
