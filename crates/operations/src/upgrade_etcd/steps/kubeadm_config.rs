//! Sets the etcd version in kubeadm's ConfigMap. kubeadm writes etcd's manifest from it when a
//! control-plane node joins, and must not write an older version.

use super::ReleaseStep;
use kopsrun_cluster::kube::ConfigMap;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::node;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::SharedStep;
use kopsrun_step_engine::StepCheck;
use kopsrun_step_engine::step::StepDefinition;
use std::sync::Arc;

pub(super) fn step(release_step: &Arc<ReleaseStep>) -> SharedStep {
    StepDefinition::new("kubeadm-config", check, run)
        .title("Set the etcd version in kubeadm-config")
        .sentence(
            "set etcd.local.imageTag in the ConfigMap kubeadm-config, so that kubeadm uses this version from now on",
        )
        .bind_context(release_step)
}

/// Returns the ConfigMap with the new image, or `None` if there is nothing to change.
async fn changed_map(
    release_step: &ReleaseStep,
) -> Result<Option<(KubeClient, ConfigMap)>, OperationError> {
    let Some(kube) = node::open_if_there(&release_step.etcd_upgrade.cx.site).await? else {
        return Ok(None);
    };
    let map = kube.config_map("kube-system", "kubeadm-config").await?;
    Ok(map.and_then(|mut map| {
        let text = map.data.as_mut()?.get_mut("ClusterConfiguration")?;
        *text = with_image(
            text,
            release_step.etcd_upgrade.releases[&release_step.version]
                .image
                .as_ref()?,
        )
        .filter(|new| new != text)?;
        Some((kube, map))
    }))
}

/// Returns the configuration with the repository and tag of `image`, or `None` if it has no local
/// etcd. The text is edited by lines, because kubeadm always writes it in the same style.
fn with_image(text: &str, image: &str) -> Option<String> {
    const LOCAL: &str = "\netcd:\n  local:\n";
    let (before, after) = text.split_once(LOCAL)?;
    let (name, tag) = image.rsplit_once(':')?;
    let repository = name
        .strip_suffix("/etcd")
        .map(|repository| format!("    imageRepository: {repository}\n"));

    let mut is_inside = true;
    let rest: String = after
        .split_inclusive('\n')
        .filter(|line| {
            is_inside &= line.starts_with("    ");
            !(is_inside
                && (line.starts_with("    imageTag:")
                    || repository.is_some() && line.starts_with("    imageRepository:")))
        })
        .collect();
    Some(format!(
        "{before}{LOCAL}{}    imageTag: {tag}\n{rest}",
        repository.unwrap_or_default()
    ))
}

async fn check(release_step: &ReleaseStep) -> Result<StepCheck, OperationError> {
    Ok(StepCheck::done_if(
        changed_map(release_step).await?.is_none(),
        "no other etcd version is configured",
    ))
}

async fn run(release_step: &ReleaseStep) -> Result<(), OperationError> {
    if let Some((kube, map)) = changed_map(release_step).await? {
        kube.replace_config_map(&map).await?;
    }
    Ok(())
}
