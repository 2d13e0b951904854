//! Plans the steps of each goal of a rotation, in the order in which they run.

use super::change_hosts::plan_phase;
use super::context::RotateContext;
use super::phase::TrustPhase;
use super::{RotationGoal, bootstrap_tokens};
use kopsrun_cluster::ObservedMember;
use kopsrun_facts::certs::credential_file::PemSection;
use kopsrun_facts::certs::rotation::{DIRECTORY, KeyPurpose};
use kopsrun_facts::etcd::status;
use kopsrun_facts::node;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanPart};
use kopsrun_steps::{publish_trust, supervise};
use kopsrun_tools::backup::safety_set;
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(1);

/// The context of a step that follows a phase.
struct AfterPhase {
    rotation: Arc<RotateContext>,
    phase: TrustPhase,
}

/// Publishes the CAs in the cluster, and waits until `kube-root-ca.crt` is updated in all
/// namespaces.
async fn publish_authorities(context: &AfterPhase) -> Result<String, OperationError> {
    let AfterPhase { rotation, phase } = context;
    let state = rotation.state();
    let changes = rotation.list_changes(&state);
    let is_retired = |block: &_| {
        *phase == TrustPhase::Drop && changes.iter().any(|change| change.is_retired(block))
    };
    publish_trust::publish_authorities(&rotation.cx, |block| is_retired(block)).await?;

    let Some(change) = changes
        .iter()
        .find(|change| change.key.purposes.contains(&KeyPurpose::Kubernetes))
    else {
        return Ok(String::new());
    };
    let kube = node::open(&rotation.cx.site).await?;
    let is_outdated = |bundle: &PemSection| {
        let lacks_successor = !bundle.blocks.contains(change.successor()) && !change.is_back;
        bundle.trusts(change.retiring()) && (*phase == TrustPhase::Drop || lacks_successor)
    };
    let limit = supervise::START_LIMIT;
    let late = publish_trust::wait_for_root_maps(&rotation.cx, &kube, limit, &is_outdated).await?;

    if late.is_empty() {
        return Ok(String::new());
    }
    let message = format!(
        "the controller manager has not updated kube-root-ca.crt in {}",
        list_some(late.keys())
    );
    let advice = "delete that ConfigMap, and the controller manager writes it again";
    // A tenant can keep its own copy outdated forever. That must not keep leaked keys valid, as
    // long as the tenant's pods work without the new CA.
    let is_needed = *phase != TrustPhase::Drop && change.key.cross.is_none();
    if is_needed || late.contains_key("kube-system") {
        return Err(OperationError::new(message)
            .hint("check its log: an admission webhook may reject the change")
            .hint(advice));
    }
    rotation.cx.warn(None, format!("{message}: {advice}"));
    Ok(String::new())
}

async fn prove_ports(context: &AfterPhase) -> Result<String, OperationError> {
    let AfterPhase { rotation, phase } = context;
    rotation.renew_lock().await?;
    let result = Box::pin(rotation.prove_ports(*phase)).await?;
    if *phase == TrustPhase::Drop {
        rotation.proof.get_or_init(|| result.clone());
    }
    Ok(result)
}

impl RotateContext {
    async fn wait_for_cluster(&self) -> Result<String, OperationError> {
        let probe = async || {
            let view = status::read_view_anew(&self.cx.site)
                .await
                .map_err(|why| why.message);
            Ok(view.and_then(|view| {
                view.members
                    .iter()
                    .all(ObservedMember::healthy)
                    .then_some(())
                    .ok_or("a member is unhealthy".to_owned())
            }))
        };
        let on_timeout = |why| {
            OperationError::new(format!("etcd is not back: {why}")).hint(suggest_command(
                "the files are in place; see what else is wrong",
                "kopsrun doctor",
            ))
        };
        self.cx
            .wait()
            .until("etcd", PAUSE, supervise::START_LIMIT, probe, on_timeout)
            .await?;

        let hosts = self.state().store.list_hosts();
        supervise::start_control_planes(&self.cx.site, &hosts, self.cx.wait()).await?;
        Ok("etcd and the control plane are healthy".to_owned())
    }

    /// Takes a verified backup of all hosts, workers included: the files of older sets would bring
    /// the old keys back to a node.
    async fn back_up(&self) -> Result<String, OperationError> {
        self.renew_lock().await?;
        Box::pin(safety_set::take_verified(
            &self.cx,
            self.list_hosts().cloned().collect(),
        ))
        .await
    }

    async fn remove_record(&self) -> Result<String, OperationError> {
        let removals = self.workers.iter().map(async |host| {
            Ok::<_, OperationError>(self.cx.site.host(host).await?.remove(DIRECTORY).await?)
        });
        try_join_hosts(removals.collect()).await?;
        for host in self.state().store.list_hosts() {
            self.cx.site.host(&host).await?.remove(DIRECTORY).await?;
        }
        Ok(String::new())
    }
}

/// Plans the step that publishes the CAs after `phase`. The part is empty unless the Kubernetes CA
/// or the front proxy CA changes.
fn plan_publication(rotation: &Arc<RotateContext>, id: &str, phase: TrustPhase) -> PlanPart {
    let state = rotation.state();
    let has_maps = [KeyPurpose::Kubernetes, KeyPurpose::FrontProxy]
        .iter()
        .any(|purpose| state.record.find_key(*purpose).is_some());

    let step = StepDefinition::once(id, publish_authorities)
        .title("Publish the CAs in the cluster")
        .sentence("write cluster-info and extension-apiserver-authentication, and wait for kube-root-ca.crt");
    let rotation = Arc::clone(rotation);
    let context = Arc::new(AfterPhase { rotation, phase });
    PlanPart::from_steps(has_maps.then(|| step.bind_context(&context)))
}

/// Plans the step that checks which keys the ports accept after `phase`.
fn plan_port_check(
    rotation: &Arc<RotateContext>,
    id: &str,
    phase: TrustPhase,
    title: String,
) -> PlanPart {
    let step = StepDefinition::once(id, prove_ports)
        .title(title)
        .sentence("ask every port of every host with credentials from both keys");
    let rotation = Arc::clone(rotation);
    PlanPart::from_steps([step.bind_context(&Arc::new(AfterPhase { rotation, phase }))])
}

/// Plans all steps for the goal of the run. `restarts` holds the steps of `--restart-pods`.
pub(super) fn plan_steps(
    rotation: &Arc<RotateContext>,
    restarts: &PlanPart,
    is_commit_begun: bool,
) -> PlanPart {
    let state = rotation.state();
    let goal = rotation.options.goal;
    let has_tokens = state.record.find_key(KeyPurpose::ServiceAccount).is_some();
    let (stays, leaves) = goal.name_keys();
    let when = |is_needed: bool, step: StepDefinition<RotateContext>| {
        PlanPart::from_steps(is_needed.then(|| step.bind_context(rotation)))
    };

    let keys = StepDefinition::new(
        "keys",
        RotateContext::check_record,
        RotateContext::store_keys,
    )
    .title("Prepare the new keys")
    .sentence("store them on the hosts that have the old ones; nothing uses them yet");
    let requests = StepDefinition::once("requests", RotateContext::collect_certificates)
        .title("Exchange the signing requests")
        .sentence("write a request for each certificate, and stop until all are signed");
    let tokens = StepDefinition::new(
        "tokens",
        RotateContext::check_tokens,
        RotateContext::refresh_tokens,
    )
    .title("Give all pods new tokens")
    .sentence(format!(
        "restart the kubelets that still have tokens of the {leaves} key; pods keep running"
    ));
    let readers = StepDefinition::once("token-readers", RotateContext::wait_for_token_readers)
        .title("Let pods read their new tokens")
        .sentence("wait until the tokens are a minute old");
    let network = StepDefinition::once("network", RotateContext::check_network_files)
        .title("Check the network add-on's credentials")
        .sentence("stop if its files on the hosts still need the new keys");
    let health = StepDefinition::once("verify", RotateContext::wait_for_cluster)
        .title("Verify etcd and the control plane")
        .sentence("wait until all members are healthy and all API servers are ready");
    let backup = StepDefinition::once("backup", RotateContext::back_up)
        .title("Take a new backup and verify it")
        .sentence("take a set with the certificates and keys of now");
    let finish = StepDefinition::once("finish", RotateContext::remove_record)
        .title(format!("Delete the {leaves} private keys"))
        .sentence(format!("remove {DIRECTORY} from all hosts"));

    let requests = when(rotation.options.requests.is_some(), requests);
    let tokens = when(has_tokens, tokens);
    let [trust, sign, drop] = [TrustPhase::Trust, TrustPhase::Sign, TrustPhase::Drop]
        .map(|phase| plan_phase(rotation, phase));
    let [health, backup] = [health, backup].map(|step| when(true, step));
    let end = PlanPart::concat([
        &when(has_tokens && !is_commit_begun, readers),
        &drop,
        &when(
            rotation.deletes_bootstrap_tokens(),
            bootstrap_tokens::step(),
        ),
        &plan_publication(rotation, "publish-drop", TrustPhase::Drop),
        &plan_port_check(
            rotation,
            "prove-drop",
            TrustPhase::Drop,
            format!("Prove that the {leaves} keys are dead"),
        ),
        restarts,
        &health,
        &backup,
        &when(true, finish),
    ]);

    match goal {
        RotationGoal::Rotate => PlanPart::concat([
            &when(true, keys),
            &requests,
            &trust,
            &plan_publication(rotation, "publish-trust", TrustPhase::Trust),
            &plan_port_check(
                rotation,
                "prove-trust",
                TrustPhase::Trust,
                format!("Prove that the {stays} keys are trusted"),
            ),
            restarts,
            &sign,
            &tokens,
            &health,
            &backup,
        ]),
        RotationGoal::Back => PlanPart::concat([
            &requests,
            &trust,
            &sign,
            &tokens,
            &when(rotation.has_kubernetes, network),
            &end,
        ]),
        RotationGoal::Commit => end,
        RotationGoal::Extend => PlanPart::concat([
            &plan_phase(rotation, TrustPhase::Extend),
            &health,
            &plan_publication(rotation, "publish", TrustPhase::Extend),
        ]),
    }
}
