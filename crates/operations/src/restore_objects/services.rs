//! Gives a Service its addresses and node ports back, if they are still free. Does no I/O.

use super::decide::{ObjectAction, ObjectDecisions};
use kopsrun_facts::live_objects::{ADDRESS_FIELDS, list_allocations};
use kopsrun_tools::backup::stored_objects::manifest::remove_fields;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Copies the live addresses into the manifest: those of an existing Service can't be changed.
pub(super) fn keep_addresses(manifest: &mut Json, live: &Json) {
    for field in ADDRESS_FIELDS {
        if let Some((wanted, actual)) = manifest
            .pointer_mut(&format!("/spec/{field}"))
            .zip(live["spec"].get(field))
        {
            wanted.clone_from(actual);
        }
    }
}

impl ObjectDecisions {
    /// Removes from the manifests the addresses and node ports that another Service has now.
    /// `taken` maps each allocation to the Service that has it, as `NAMESPACE/NAME`.
    pub(super) fn decide_addresses(&mut self, mut taken: BTreeMap<String, String>) {
        for service in self.objects.iter_mut().filter(|service| {
            service.stored.key.resource == "services" && service.action <= ObjectAction::Overwrite
        }) {
            let key = &service.stored.key;
            let name = format!(
                "{}/{}",
                key.namespace.as_deref().unwrap_or_default(),
                key.name
            );
            for (allocation, place, fields) in list_allocations(&service.manifest) {
                let holder = taken
                    .entry(allocation.clone())
                    .or_insert_with(|| name.clone());
                if *holder != name {
                    self.warnings.push(format!("the Service {name} does NOT get its {allocation} back: the Service {holder} has it now"));
                    remove_fields(&mut service.manifest, &place, fields);
                }
            }
        }
    }
}
