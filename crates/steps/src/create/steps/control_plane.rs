//! The steps that lead from prepared machines to the first running API server.

use crate::create::SeedFile;
use crate::create::create_context::{CreateContext, PlannedNode, finish_all};
use futures::future::try_join_all;
use kopsrun_facts::creation::{CreationState, DIR};
use kopsrun_facts::spec::ApiEndpoint;
use kopsrun_step_engine::host_files;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep, StepCheck};
use std::sync::Arc;

pub(super) fn preflight_step(creation: &Arc<CreateContext>) -> SharedStep {
    StepDefinition::new("preflight", check_preflight, run_preflight)
        .title("Pull the control plane's images")
        .sentence("run kubeadm's preflight checks on all control-plane machines at once")
        .bind_context(creation)
}

/// Returns true if the preflight checks have passed. The result is recorded, because the checks
/// fail on a machine where kubeadm has started its work.
fn has_passed(state: &CreationState) -> bool {
    state.stage("checked").is_some()
}

async fn check_preflight(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    let states = creation
        .read_states(creation.control_plane_hosts().collect())
        .await?;
    Ok(StepCheck::done_if(
        states.iter().all(has_passed),
        "the checks passed, and the images are there",
    ))
}

async fn run_preflight(creation: &CreateContext) -> Result<(), OperationError> {
    let checks = creation.control_plane_hosts().map(async |node| {
        let text = creation.documents.init_text(&node.registration);
        creation.write_file(node, "preflight.yaml", &text).await?;
        creation.run_tag(node, "preflight").await.map_err(|why| {
            why.hint("to accept a failed check, list its name in `kubeadm_ignore_preflight_errors`")
        })
    });
    finish_all(checks).await
}

pub(super) fn seed_step(creation: &Arc<CreateContext>) -> Option<SharedStep> {
    let step = StepDefinition::new("seed-files", check_seed_files, write_seed_files)
        .title("Restore the control plane's files")
        .sentence("write the CAs, keys and API server settings to all control-plane machines");
    (!creation.seed_files.is_empty()).then(|| step.bind_context(creation))
}

/// Returns the seed files that the node lacks, or has with other content.
async fn list_missing<'a>(
    creation: &'a CreateContext,
    node: &PlannedNode,
) -> Result<Vec<&'a SeedFile>, OperationError> {
    // Once the node has joined, its files belong to the cluster and must stay as they are.
    if creation.read_state(node).await?.has_joined() {
        return Ok(Vec::new());
    }

    let paths: Vec<&str> = creation
        .seed_files
        .iter()
        .map(|file| file.path.as_str())
        .collect();
    let remote = creation.connect_node(node).await?;
    let existing = host_files::files(&remote, &paths).await?;

    let is_missing = |file: &&SeedFile| {
        let content = file.content.expose();
        let may_replace = !content.is_empty() && !creation.mark.keeps_etcd;
        existing
            .get(file.path.as_str())
            .is_none_or(|current| may_replace && current.bytes.expose() != content)
    };
    Ok(creation.seed_files.iter().filter(is_missing).collect())
}

async fn check_seed_files(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    let missing = try_join_all(
        creation
            .control_plane_hosts()
            .map(|node| list_missing(creation, node)),
    )
    .await?;
    Ok(StepCheck::done_if(
        missing.iter().all(Vec::is_empty),
        "all are in place",
    ))
}

async fn write_seed_files(creation: &CreateContext) -> Result<(), OperationError> {
    let writes = creation.control_plane_hosts().map(async |node| {
        let remote = creation.connect_node(node).await?;
        for file in list_missing(creation, node).await? {
            let path = file.path.as_str();
            let directory = path.rsplit_once('/').map(|(directory, _)| directory);
            remote.make_directories(directory.as_slice(), "755").await?;
            let mode = format!("{:04o}", file.mode & 0o777);
            remote
                .write(path, file.content.expose(), [&mode, "root", "root"])
                .await?;
        }
        Ok(())
    });
    finish_all(writes).await
}

pub(super) fn init_step(creation: &Arc<CreateContext>) -> SharedStep {
    let sentence = if creation.mark.keeps_etcd {
        "run kubeadm init on the data in etcd: leaf certificates, API server, controllers"
    } else if creation.has_seed() {
        "run kubeadm init on the restored data: leaf certificates, etcd, API server, controllers"
    } else {
        "run kubeadm init: certificates, etcd, API server, controllers, kube-proxy and CoreDNS"
    };
    StepDefinition::new("kubeadm-init", check_init, run_init)
        .title(format!(
            "Start the control plane on {}",
            creation.init_node().host
        ))
        .sentence(sentence)
        .point_of_no_return()
        .bind_context(creation)
}

async fn check_init(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    let state = creation.read_state(creation.init_node()).await?;
    Ok(StepCheck::done_if(
        state.has_joined(),
        "kubeadm init has succeeded",
    ))
}

async fn run_init(creation: &CreateContext) -> Result<(), OperationError> {
    let node = creation.init_node();
    creation
        .write_file(
            node,
            "init.yaml",
            &creation.documents.init_text(&node.registration),
        )
        .await?;

    let settings = creation.describe_fixed_settings();
    creation
        .run_stage(node, "init", "joined", &settings)
        .await
        .map_err(|mut why| {
            if let ApiEndpoint::External { .. } = creation.spec.endpoint {
                let endpoint = creation.describe_endpoint();
                why = why.hint(format!(
                    "{endpoint} must lead to port 6443 of {}, also from that machine",
                    node.host
                ));
            }
            why.hint(format!(
                "on {}, read {DIR}/kubeadm.log and: journalctl -u kubelet",
                node.host
            ))
        })
}

pub(super) fn upload_step(creation: &Arc<CreateContext>) -> Option<SharedStep> {
    let step = StepDefinition::new("kubeadm-upload", check_upload, run_upload)
        .title("Update kubeadm's objects in the cluster")
        .sentence("write kubeadm-config, kubelet-config and cluster-info, from which the other machines join");
    creation.has_seed().then(|| step.bind_context(creation))
}

async fn check_upload(creation: &CreateContext) -> Result<StepCheck, OperationError> {
    let state = creation.read_state(creation.init_node()).await?;
    Ok(StepCheck::done_if(
        state.stage("uploaded").is_some(),
        "they have been written",
    ))
}

async fn run_upload(creation: &CreateContext) -> Result<(), OperationError> {
    creation.run_tag(creation.init_node(), "upload").await
}
