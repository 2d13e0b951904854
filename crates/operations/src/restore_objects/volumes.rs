//! Decides whether a PersistentVolumeClaim gets its volume back. Does no I/O.

use super::decide::{ObjectAction, ObjectDecisions, PlannedObject};
use kopsrun_backup::snapshot::history::ObjectKey;
use kopsrun_facts::settings::to_text;
use kopsrun_step_engine::PlanImpact;
use kopsrun_tools::backup::stored_objects::manifest::remove_fields;
use kopsrun_tools::backup::stored_objects::select::{CLAIMS, VOLUMES};
use serde_json::Value as Json;
use std::collections::BTreeMap;

const DELETED: &str = "their reclaim policy has deleted their data";

fn is_retained(volume: &Json) -> bool {
    volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
}

/// Returns the action for the volume of this claim, or the reason why the claim can't get it back.
fn choose_volume_action(
    claim: &PlannedObject,
    volume: &PlannedObject,
) -> Result<ObjectAction, String> {
    let Some(live) = &volume.live else {
        return match volume.action {
            ObjectAction::Skip(DELETED) => Err("was deleted with its data".to_owned()),
            ObjectAction::Skip(_) => Err("is skipped".to_owned()),
            action => Ok(action),
        };
    };

    let holder = &live["spec"]["claimRef"];
    let key = &claim.stored.key;
    if !holder.is_null()
        && (holder["name"] != key.name || holder["namespace"].as_str() != key.namespace.as_deref())
    {
        return Err(format!(
            "belongs to the claim {}/{} now",
            to_text(&holder["namespace"]),
            to_text(&holder["name"])
        ));
    }

    if holder["uid"].is_null()
        || claim
            .live
            .as_ref()
            .is_some_and(|current| current["metadata"]["uid"] == holder["uid"])
    {
        let is_recycled =
            holder.is_null() && live["spec"]["persistentVolumeReclaimPolicy"] == "Recycle";
        return if is_recycled {
            Err("was recycled".to_owned())
        } else {
            Ok(volume.action)
        };
    }

    match volume.action {
        ObjectAction::Skip(_) => Err("is skipped".to_owned()),
        // The volume still has the UID of the old claim
        // (<https://github.com/kubernetes/kubernetes/issues/65581>).
        _ if is_retained(live) => Ok(ObjectAction::Rebind),
        _ => Err("is about to be deleted (set its persistentVolumeReclaimPolicy to Retain NOW, then repeat the restore)".to_owned()),
    }
}

impl ObjectDecisions {
    pub(super) fn decide_volumes(&mut self, allows_empty: bool) {
        let mut volumes = BTreeMap::new();
        for (index, volume) in self
            .objects
            .iter_mut()
            .enumerate()
            .filter(|(_, volume)| volume.stored.key.resource == VOLUMES)
        {
            if volume.action == ObjectAction::Create
                && !is_retained(&volume.stored.body)
                && !volume.stored.body["spec"]["claimRef"]["uid"].is_null()
            {
                volume.action = ObjectAction::Skip(DELETED);
            }
            volumes.insert(volume.stored.key.clone(), index);
        }

        for index in 0..self.objects.len() {
            let claim = &self.objects[index];

            if claim.stored.key.resource != CLAIMS || matches!(claim.action, ObjectAction::Skip(_))
            {
                continue;
            }

            let key = claim.stored.key.clone();
            let name = to_text(&claim.stored.body["spec"]["volumeName"]);
            let volume_index = volumes
                .get(&ObjectKey::new(None, VOLUMES, &name))
                .copied()
                .ok_or_else(|| "is not in the backup set".to_owned());
            // Anyone may write the name of any volume into a claim, so an unbound claim is ignored.
            // The exception is a claim that was bound to the volume after the restored moment.
            let live = volume_index
                .as_ref()
                .ok()
                .and_then(|volume_index| self.objects[*volume_index].live.as_ref());
            if claim.stored.body["status"]["phase"] != "Bound"
                && live.is_none_or(|live| {
                    live["spec"]["claimRef"]["uid"] != claim.stored.body["metadata"]["uid"]
                })
            {
                continue;
            }

            let verdict = volume_index.and_then(|volume_index| {
                Ok((
                    volume_index,
                    choose_volume_action(claim, &self.objects[volume_index])?,
                ))
            });
            let has_other = claim
                .live
                .as_ref()
                .is_some_and(|live| live["spec"]["volumeName"] != name);
            match verdict {
                Ok(_) if has_other => self.losses.push(format!("{key} was created again, and doesn't use its old volume {name}; stop its pods and delete it, then repeat the restore")),
                Ok((volume_index, action)) => {
                    self.objects[volume_index].action = action;
                    self.bound_claims.insert(key);
                }
                Err(why) if has_other || allows_empty && claim.live.is_none() => {
                    self.warnings.push(PlanImpact::Lost.describe(format!("the volume {name} {why}, so {key} starts with an empty one")));
                    remove_fields(&mut self.objects[index].manifest, "/spec", &["volumeName"]);
                }
                // The claim is still created: otherwise a StatefulSet or an operator would create
                // an empty one in its place.
                Err(why) => {
                    self.losses.push(format!("the volume {name} {why}, so {key} stays Pending"));
                    self.pending_claims.push(key);
                }
            }
        }
    }
}
