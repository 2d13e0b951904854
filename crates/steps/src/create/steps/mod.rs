//! The steps of a creation, in their order.

mod control_plane;
mod join;
pub(super) mod manifests;
pub(super) mod marks;
mod node_files;
mod verify;

use super::{CreationFindings, SeedSteps};
use kopsrun_step_engine::{OperationError, PlanPart};
use manifests::ManifestKind;

impl CreationFindings {
    /// Returns all steps that lead to a verified cluster.
    ///
    /// # Errors
    /// A manifest of the inventory can't be read.
    pub fn plan_part(&self, seed: SeedSteps) -> Result<PlanPart, OperationError> {
        let creation = &self.context;
        let last = seed
            .after_joins
            .ends_with(Some(marks::remove_step(creation)));
        let Some(preparation) = &self.preparation else {
            return Ok(last);
        };

        let mut first = vec![
            marks::set_step(creation),
            preparation.step(),
            node_files::step(creation),
        ];
        let mut checks_and_files = vec![control_plane::preflight_step(creation)];
        checks_and_files.extend(control_plane::seed_step(creation));
        // The preflight checks connect to an external etcd, with the certificate from the seed.
        if creation.mark.keeps_etcd {
            checks_and_files.reverse();
        }
        first.extend(checks_and_files);

        Ok(PlanPart::new(self.notes.clone(), first)
            .followed_by(seed.before_init)
            .ends_with(Some(control_plane::init_step(creation)))
            .followed_by(seed.after_init)
            .ends_with(control_plane::upload_step(creation))
            .ends_with(manifests::step(creation, ManifestKind::Network)?)
            .ends_with(join::step(creation))
            .ends_with(Some(verify::label_step(creation)))
            .ends_with(manifests::step(creation, ManifestKind::Addons)?)
            .ends_with(Some(verify::step(creation)))
            .followed_by(last))
    }
}
