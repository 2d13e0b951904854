//! The steps of an etcd restore, one per file.

mod aside;
mod authorities;
mod backup;
mod config_maps;
mod control_plane;
mod copy;
mod encrypt;
pub(super) mod health;
pub(super) mod keys;
mod kubelets;
pub(super) mod node_marks;
mod pods;
pub(super) mod prepare;
pub(crate) mod reinstall;
mod restore;
mod revision;
mod start;
mod stop;
mod tokens;
mod verify;

use super::restore_context::RestoreContext;
use kopsrun_step_engine::SharedStep;
use std::sync::Arc;

/// Returns the steps in the order in which they run. If the restored cluster is already serving,
/// the steps that touch the data are left out.
pub(super) fn steps(restore: &Arc<RestoreContext>) -> Vec<SharedStep> {
    // An older etcd can't start from the data that a rollback would put back.
    let is_downgrade = restore
        .hosts
        .iter()
        .any(|host| host.machine.version < host.version);
    let prepare = prepare::step();
    let data = [
        stop::step(),
        if is_downgrade {
            prepare.point_of_no_return()
        } else {
            prepare
        },
        aside::step(),
        restore::step(),
    ];
    let etcd = [start::step(), revision::step(), verify::step()];
    let cluster = [
        control_plane::step(),
        node_marks::step(restore),
        kubelets::step(),
        authorities::step(),
        pods::step(),
    ];

    let mut all = Vec::new();
    if !restore.running {
        if restore.keys.lacks_keys() {
            all.push(keys::step());
        }
        if restore.is_rollback {
            all.push(copy::step());
        }
        all.extend(data);
    }
    all.extend(etcd);
    if restore.may_have_tokens() {
        all.push(tokens::step());
    }

    let all = all.into_iter().map(|step| step.bind_context(restore));
    let mut all: Vec<SharedStep> = all.collect();
    if !restore.lost_nodes.is_empty() {
        let install = Arc::new(reinstall::ReinstallContext {
            cx: restore.cx.clone(),
            set: restore.set.clone(),
            lost_nodes: restore.lost_nodes.clone(),
            marked_hosts: restore.marked_hosts.clone(),
        });
        all.push(reinstall::step().bind_context(&install));
    }
    // Admission webhooks need their pods, and the new backup set must have no plain text.
    let encrypt = (!restore.keys.plain_resources.is_empty()).then(encrypt::step);
    let last = cluster.into_iter().chain(encrypt);
    let last = last.chain([backup::step(), health::step()]);
    all.extend(last.map(|step| step.bind_context(restore)));
    all
}
