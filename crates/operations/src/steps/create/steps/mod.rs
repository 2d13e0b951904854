//! The steps of a creation, in their order.

mod control_plane;
mod join;
pub(super) mod manifests;
pub(super) mod marks;
mod verify;

use super::create_context::CreateContext;
use super::prepare::MachinePreparation;
use crate::engine::{PlanPart, StepFailure};
use crate::tools::bundle::supply::BundleSupply;
use manifests::ManifestKind;
use std::sync::Arc;

/// Up to a cluster that is verified.
pub(super) fn build_part(
    work: &Arc<CreateContext>,
    bundles: BundleSupply,
    notes: Vec<String>,
    [before_init, after_init]: [PlanPart; 2],
) -> Result<PlanPart, StepFailure> {
    let mut spec = work.spec.clone();
    // A seed or `kubeadm_cluster_configuration` may name another, and the sandbox image is there too.
    if let Some(repository) = work.documents.cluster["imageRepository"].as_str() {
        repository.clone_into(&mut spec.image_repository);
    }
    let preparation = MachinePreparation {
        cx: work.cx.clone(),
        hosts: spec.hosts(),
        spec,
        version: work.version,
        has_balancers: true,
        mark: Some(work.mark.clone()),
        bundles,
    };
    preparation.check_step_file()?;
    let first = vec![
        marks::set_step(work),
        preparation.into_step(),
        control_plane::preflight_step(work),
    ];
    Ok(PlanPart::new(notes, first)
        .ends_with(control_plane::seed_step(work))
        .followed_by(before_init)
        .ends_with(Some(control_plane::init_step(work)))
        .followed_by(after_init)
        .ends_with(control_plane::upload_step(work))
        .ends_with(manifests::step(work, ManifestKind::Network)?)
        .ends_with(join::step(work))
        .ends_with(Some(verify::label_step(work)))
        .ends_with(manifests::step(work, ManifestKind::Addons)?)
        .ends_with(Some(verify::step(work))))
}
