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
    creation: &Arc<CreateContext>,
    bundles: BundleSupply,
    notes: Vec<String>,
    [before_init, after_init]: [PlanPart; 2],
) -> Result<PlanPart, StepFailure> {
    let mut spec = creation.spec.clone();
    // A seed or `kubeadm_cluster_configuration` may name another, and the sandbox image is there too.
    if let Some(repository) = creation.documents.cluster["imageRepository"].as_str() {
        repository.clone_into(&mut spec.image_repository);
    }
    let preparation = MachinePreparation {
        cx: creation.cx.clone(),
        hosts: spec.hosts(),
        spec,
        version: creation.version,
        has_balancers: true,
        mark: Some(creation.mark.clone()),
        bundles,
    };
    preparation.check_step_file()?;
    let first = vec![
        marks::set_step(creation),
        preparation.into_step(),
        control_plane::preflight_step(creation),
    ];
    Ok(PlanPart::new(notes, first)
        .ends_with(control_plane::seed_step(creation))
        .followed_by(before_init)
        .ends_with(Some(control_plane::init_step(creation)))
        .followed_by(after_init)
        .ends_with(control_plane::upload_step(creation))
        .ends_with(manifests::step(creation, ManifestKind::Network)?)
        .ends_with(join::step(creation))
        .ends_with(Some(verify::label_step(creation)))
        .ends_with(manifests::step(creation, ManifestKind::Addons)?)
        .ends_with(Some(verify::step(creation))))
}
