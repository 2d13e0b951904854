//! A Service gets its addresses and node ports back, if they are free. Pure.

use super::decide::{ObjectAction, ObjectDecisions};
use crate::facts::settings::{items, to_text};
use crate::tools::backup::stored_objects::manifest::remove_fields;
use serde_json::Value as Json;
use std::collections::BTreeMap;

const ADDRESS_FIELDS: [&str; 2] = ["clusterIP", "clusterIPs"];

/// What the API server has allocated to a Service: in words, with the mapping and the fields that have it.
pub(super) fn list_allocations(service: &Json) -> Vec<(String, String, &'static [&'static str])> {
    let spec = &service["spec"];
    let addresses = items(&spec["clusterIPs"]).filter(|address| *address != "None");
    let addresses = addresses.map(|address| {
        (
            format!("address {}", to_text(address)),
            "/spec".to_owned(),
            &ADDRESS_FIELDS[..],
        )
    });
    let ports = items(&spec["ports"]).enumerate().map(|(index, port)| {
        (
            &port["nodePort"],
            format!("/spec/ports/{index}"),
            &["nodePort"],
        )
    });
    let ports = ports.chain([(
        &spec["healthCheckNodePort"],
        "/spec".to_owned(),
        &["healthCheckNodePort"],
    )]);
    addresses
        .chain(
            ports
                .filter(|(port, ..)| port.is_u64())
                .map(|(port, place, fields)| (format!("node port {port}"), place, &fields[..])),
        )
        .collect()
}

/// The address of a Service that exists can't be changed.
pub(super) fn keep_addresses(manifest: &mut Json, live: &Json) {
    for field in ADDRESS_FIELDS {
        if let Some((wanted, found)) = manifest
            .pointer_mut(&format!("/spec/{field}"))
            .zip(live["spec"].get(field))
        {
            wanted.clone_from(found);
        }
    }
}

impl ObjectDecisions {
    /// `taken`: from an allocation to the Service that has it, as `NAMESPACE/NAME`.
    pub(super) fn decide_addresses(&mut self, mut taken: BTreeMap<String, String>) {
        for one in self.objects.iter_mut().filter(|one| {
            one.stored.key.resource == "services" && one.action <= ObjectAction::Overwrite
        }) {
            let key = &one.stored.key;
            let own = format!(
                "{}/{}",
                key.namespace.as_deref().unwrap_or_default(),
                key.name
            );
            for (allocation, place, fields) in list_allocations(&one.manifest) {
                let holder = taken
                    .entry(allocation.clone())
                    .or_insert_with(|| own.clone());
                if *holder != own {
                    self.warnings.push(format!("the Service {own} does NOT get its {allocation} back: the Service {holder} has it now"));
                    remove_fields(&mut one.manifest, &place, fields);
                }
            }
        }
    }
}
