//! Applies the changed manifests of add-ons, with the kubectl of a control-plane node.

use super::{ConfigureContext, config_maps};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::manifests::{ManifestText, read_manifests};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, PlanPart};
use kopsrun_steps::change_settings::STEP_FILE;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

const DIR: &str = "/var/lib/kopsrun";

/// The context of the step that applies one manifest.
struct ManifestUpload {
    context: Arc<ConfigureContext>,
    file: ManifestText,
}

pub(super) fn plan_part(context: &Arc<ConfigureContext>) -> PlanPart {
    let files = context.drift.manifests.iter().enumerate();
    PlanPart::from_steps(files.map(|(index, file)| {
        StepDefinition::once(&format!("apply-manifest-{}", index + 1), run)
            .title(format!("Apply {}", file.path.display()))
            .sentence("apply it on the server's side, and roll back its workloads that don't become ready")
            .bind_context(&Arc::new(ManifestUpload { context: Arc::clone(context), file: file.clone() }))
    }))
}

async fn run(upload: &ManifestUpload) -> Result<String, OperationError> {
    let ManifestUpload { context, file } = upload;
    let kube = context.cx.kube().await?;
    let host = kube
        .host()
        .unwrap_or_else(|| context.spec.control_plane_hosts[0].clone());
    let remote = context.cx.site.host(&host).await?;
    let path = format!("{DIR}/manifest.yaml");

    // Forget earlier versions first: a manifest that fails may be applied in part, and then its
    // earlier version has to be applied again.
    let known = read_manifests(context.spec.manifests())?;
    let known: BTreeSet<_> = known.iter().map(ManifestText::checksum).collect();
    config_maps::record(kube, |applied| {
        applied.manifests.retain(|sum| known.contains(sum));
    })
    .await?;

    remote.make_directories(&[DIR], "755").await?;
    remote
        .write(&path, file.text.expose().as_bytes(), ["0600", "0", "0"])
        .await?;
    let variables = vars([
        ("settings_manifest", json!(path)),
        (
            "settings_timeout",
            json!(context.options.ready_timeout.0.as_secs()),
        ),
    ]);
    let applied = context
        .cx
        .step_file(STEP_FILE)
        .run(&host, "manifest", variables)
        .await;
    applied.map_err(|why| why.hint("its other objects may have changed; to undo that, put the earlier manifest back and run apply again"))?;

    config_maps::record(kube, |applied| {
        applied.manifests.extend([file.checksum()]);
    })
    .await?;
    Ok("applied".to_owned())
}
