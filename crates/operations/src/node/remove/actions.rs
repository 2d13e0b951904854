//! What the steps look at and do.

use super::{RemoveContext, RemoveGoal};
use crate::engine::poll::poll_until;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::{StepCheck, StepFailure};
use crate::node::drain;
use crate::node::maintenance_cordon;
use indexmap::IndexMap;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{Node, cordoned_by, is_silent};
use serde_json::json;
use std::time::Duration;

/// The name of the step file.
const STEP_FILE: &str = "remove-node.yml";
const PAUSE: Duration = Duration::from_secs(1);
/// Pods that a silent kubelet was told to end count as gone, and again as there once it speaks: its host may just restart.
const FLAPS: usize = 5;
/// Services of a control plane. A worker has the first; the others may be static pods.
const PLANE: &[&str] = &[
    "kubelet",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "etcd",
];
/// What opens the API server to a kubelet; without it none comes back.
const ACCESS: &str = "/etc/kubernetes/kubelet.conf";

impl RemoveContext {
    fn parts(&self) -> StepFileRun<'_> {
        StepFileRun {
            site: &self.site,
            run: &self.run,
            file: STEP_FILE,
        }
    }

    /// Run one part of the step file on the machine.
    pub(super) async fn shape(&self, part: &str) -> Result<(), StepFailure> {
        let host = &self.options.node;
        let services = self.services();
        let told = vars([
            ("node_leaves", json!(services)),
            ("node_leaves_pods", json!(services[1..])),
        ]);
        self.parts().run(host, part, told).await
    }

    /// What ends with the node.
    fn services(&self) -> &'static [&'static str] {
        match self.plane {
            true => PLANE,
            false => &PLANE[..1],
        }
    }

    /// Find what is wrong with the step file while nothing has been changed yet.
    pub(super) fn check_step_file(&self) -> Result<(), StepFailure> {
        if self.options.goal == RemoveGoal::Remove && self.remote.is_some() {
            for part in ["stop", "start", "end", "reset"] {
                self.parts()
                    .check(&self.options.node, part, IndexMap::new())?;
            }
        }
        Ok(())
    }

    async fn node(&self) -> Result<Option<Node>, StepFailure> {
        Ok(self.kube.node(&self.node).await?)
    }

    fn machine(&self) -> Result<&RemoteHost, StepFailure> {
        let gone = || StepFailure::new(format!("the machine of {} isn't connected", self.node));
        self.remote.as_ref().ok_or_else(gone)
    }
}

fn already_gone() -> StepCheck {
    StepCheck::Done("there is no such node any more".to_owned())
}

pub(super) async fn check_cordoned(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    let Some(node) = work.node().await? else {
        return Ok(already_gone());
    };
    Ok(match cordoned_by(&node) {
        None => StepCheck::Needed,
        Some(cordon) if cordon.by == work.mark => {
            StepCheck::Done("it takes no new pods".to_owned())
        }
        // Left by a run that died: from now on it is this run's to take back.
        Some(cordon) if maintenance_cordon::by_a_run(&cordon) => StepCheck::Needed,
        Some(cordon) => StepCheck::Done(format!("{} had cordoned it before", cordon.by)),
    })
}

pub(super) async fn cordon(work: &RemoveContext) -> Result<(), StepFailure> {
    Ok(work.kube.cordon(&work.node, &work.mark).await?)
}

pub(super) async fn undo_cordon(work: &RemoveContext) -> Result<String, StepFailure> {
    let node = work.node().await?;
    match node.as_ref().and_then(cordoned_by) {
        Some(cordon) if cordon.by == work.mark => {
            work.kube.uncordon(&work.node).await?;
            Ok(format!("{} takes pods again", work.node))
        }
        Some(cordon) => Ok(format!("it stays cordoned by {}", cordon.by)),
        None => Ok("it isn't cordoned".to_owned()),
    }
}

pub(super) async fn check_drained(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    let settings = &work.options.drain;
    Ok(
        match drain::count_remaining_pods(&work.kube, &work.node, settings).await? {
            0 => StepCheck::Done("no pod is left that could run elsewhere".to_owned()),
            _ => StepCheck::Needed,
        },
    )
}

pub(super) async fn drain(work: &RemoveContext) -> Result<(), StepFailure> {
    let (settings, run) = (&work.options.drain, work.run.as_ref());
    for _ in 0..FLAPS {
        drain::drain(&work.kube, &work.node, settings, run, &work.stop).await?;
        if drain::count_remaining_pods(&work.kube, &work.node, settings).await? == 0 {
            break;
        }
    }
    Ok(())
}

pub(super) async fn forget(work: &RemoveContext) -> Result<(), StepFailure> {
    must_be_silent(work).await?;
    let survey = work.options.drain.survey(&work.kube, &work.node).await?;
    for pod in &survey.evict {
        work.kube.forget(pod).await?;
    }
    Ok(())
}

/// Looked at again before what can't be taken back: a machine that was off may have been switched on.
async fn must_be_silent(work: &RemoveContext) -> Result<(), StepFailure> {
    match work.node().await? {
        Some(node) if !is_silent(&node) => Err(StepFailure::new(format!(
            "the kubelet of {} speaks again: its machine isn't off",
            work.node
        ))
        .hint("look at it: kopsrun status; power it off, or make SSH work, and try again")),
        _ => Ok(()),
    }
}

pub(super) async fn check_volumes(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    let attached = work.kube.attached(&work.node).await?;
    if attached.is_empty() {
        return Ok(StepCheck::Done("no volume is attached to it".to_owned()));
    }
    // Nobody unmounts them there. Kubernetes takes them away by force when the node has gone.
    if work.node().await?.is_none_or(|node| is_silent(&node)) {
        return Ok(StepCheck::Done(format!(
            "its kubelet is silent: Kubernetes frees {} some minutes after the node has gone",
            attached.join(", ")
        )));
    }
    Ok(StepCheck::Needed)
}

pub(super) async fn wait_for_volumes(work: &RemoveContext) -> Result<(), StepFailure> {
    let look = async || {
        let attached = work.kube.attached(&work.node).await?;
        Ok(match attached.is_empty() {
            true => Ok(()),
            false => Err(attached.join(", ")),
        })
    };
    let late = |volumes| {
        StepFailure::new(format!(
            "volumes are still attached to {}: {volumes}",
            work.node
        ))
        .hint("the log of the storage's attacher says why: kubectl describe volumeattachment")
    };
    let limit = Duration::from_secs(work.options.drain.timeout);
    poll_until(look, (PAUSE, limit), &work.stop, late).await
}

pub(super) async fn check_stopped(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    let services = work.services().join(" ");
    let script = format!(
        "systemctl is-active {services}; systemctl is-enabled {services} 2>/dev/null; exit 0"
    );
    let output = work.machine()?.script(&script).await?;
    let words: Vec<&str> = output.split_whitespace().collect();
    let comes_back = words
        .iter()
        .any(|word| matches!(*word, "active" | "activating" | "reloading" | "enabled"));
    Ok(match comes_back {
        true => StepCheck::Needed,
        false => {
            StepCheck::Done("no kubelet runs there, and none starts with the machine".to_owned())
        }
    })
}

pub(super) async fn undo_stop(work: &RemoveContext) -> Result<String, StepFailure> {
    work.shape("start").await?;
    Ok("the kubelet runs again".to_owned())
}

pub(super) async fn check_deleted(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.node().await? {
        None => already_gone(),
        Some(_) => StepCheck::Needed,
    })
}

/// Looked at again at the last moment: a kubelet that speaks would bring the node back at once.
pub(super) async fn delete(work: &RemoveContext) -> Result<(), StepFailure> {
    if work.remote.is_none() {
        must_be_silent(work).await?;
    } else if check_stopped(work).await? == StepCheck::Needed {
        return Err(StepFailure::new(format!(
            "the kubelet of {} runs again",
            work.node
        )));
    } else {
        // A stopped kubelet leaves its containers running; Kubernetes starts their pods elsewhere as soon as the node has gone.
        work.shape("end").await?;
    }
    Ok(work.kube.delete_node(&work.node).await?)
}

pub(super) async fn check_reset(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    use kopsrun_cluster::host_access::HostAccess;
    let there = work.machine()?.read(ACCESS).await;
    let there = there.map_err(|error| StepFailure::new(format!("{}: {error}", work.node)))?;
    Ok(match there {
        None => StepCheck::Done("nothing there opens the cluster to a kubelet".to_owned()),
        Some(_) => StepCheck::Needed,
    })
}
