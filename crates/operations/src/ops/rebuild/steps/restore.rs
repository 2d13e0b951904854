//! The snapshot becomes the data of an etcd with one member. kubeadm starts it, and the other members join it.

use super::{ETCD_DATA, RebuildContext};
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::ops::restore_etcd::raised_revision;
use kopsrun_cluster::etcd::temporary_etcd::EtcdVersion;
use kopsrun_cluster::machine::programs::find_programs_script;
use kopsrun_cluster::quote;

/// The snapshot, the data made of it, and etcd's log.
const ROOM: (u64, u64) = (2, 256 << 20);

/// The machine was empty, and no kubelet has run there: it has only the images that this rebuild has brought.
const LIST_IMAGES: &str = "ctr -n k8s.io images list -q";

/// The data appears whole or not at all, and `mv -T` replaces none that is there.
const RESTORE: &str = r#"set -e; umask 077; cd "$staging"; export ETCDCTL_API=3
r=$found/etcdutl; [ -x $r ] || r=$found/etcdctl
$r snapshot restore --help 2>&1 | grep -q bump-revision || bump=
$r snapshot restore snapshot.db --data-dir data --name "$name" --initial-cluster "$name=$url" \
  --initial-advertise-peer-urls "$url" --initial-cluster-token "$token" $bump >log 2>&1 || { tail -n 3 log >&2; exit 1; }
sync -f .; mv -T data/member ../member; sync -f .; cd ..; rm -rf "$staging"; echo restored"#;

pub(super) fn step(host: &str) -> StepDefinition<RebuildContext> {
    StepDefinition::new("restore-snapshot", check, run)
        .title(format!("Restore the snapshot on {host}"))
        .sentence("as the only member of a new etcd cluster, with a raised revision so that watchers resync")
}

/// The machine was empty when it got the mark of this rebuild, so data on it is from this set.
async fn check(rebuild_context: &RebuildContext) -> Result<StepCheck, StepFailure> {
    let script = format!("cd {ETCD_DATA} && [ -s member/snap/db ] && ls; exit 0");
    let listing = rebuild_context
        .cx
        .site
        .host(&rebuild_context.init_host)
        .await?
        .script(&script)
        .await?;
    let summary = &rebuild_context.contents.snapshot_manifest.summary;
    Ok(StepCheck::done_if(
        !listing.is_empty() && !listing.contains("restoring-"),
        format!("{} keys of revision {}", summary.keys, summary.revision),
    ))
}

async fn run(rebuild_context: &RebuildContext) -> Result<(), StepFailure> {
    let (host, snapshot) = (
        &rebuild_context.init_host,
        &rebuild_context.contents.snapshot_manifest,
    );
    let remote = rebuild_context.cx.site.host(host).await?;
    // Its own for each run: the restore of a killed one may still be writing.
    let staging = format!("{ETCD_DATA}/restoring-{}", rebuild_context.cx.run.id());
    let prepare = format!(
        "set -e; install -d -m 700 {ETCD_DATA}; cd {ETCD_DATA}; rm -rf restoring-*; [ ! -e member ] || exit 0
         install -d -m 700 {}; df -Pk . | awk 'NR == 2 {{ print $4 }}'",
        quote(&staging)
    );
    let Ok(free) = remote.script(&prepare).await?.trim().parse::<u64>() else {
        return Ok(());
    };
    let needed = snapshot.size.saturating_mul(ROOM.0).saturating_add(ROOM.1);
    if free < needed >> 10 {
        return Err(StepFailure::new(format!(
            "{host} has {} MiB free in {ETCD_DATA}, but the restore needs {} MiB",
            free >> 10,
            needed >> 20
        )));
    }
    let file = format!("{staging}/snapshot.db");
    remote
        .send(&file, rebuild_context.contents.snapshot.path(), "0600")
        .await?;
    let revision = snapshot.summary.revision;
    let bump = raised_revision(revision, jiff::Timestamp::now().as_second()) - revision;
    let version = EtcdVersion::parse(&snapshot.etcd_version).unwrap_or_default();
    let images = remote.script(LIST_IMAGES).await?;
    let image = images.lines().find(|image| image.contains("/etcd:"));
    for release in version.fitting_releases() {
        let find = find_programs_script(&remote, &release, image).await?;
        let script = format!(
            "staging={}; name={}; url={}; token={}; bump='--bump-revision={bump} --mark-compacted'\n{find}\n{RESTORE}",
            quote(&staging),
            quote(&host.to_lowercase()),
            quote(&format!("https://{}:2380", rebuild_context.init_address()?)),
            quote(&format!("kopsrun-{}", rebuild_context.cx.run.id())),
        );
        if remote.script(&script).await?.trim() == "restored" {
            return Ok(());
        }
    }
    Err(StepFailure::new(format!(
        "{host} has no etcd image that can start from the data of etcd {version}"
    ))
    .hint(format!(
        "set it in the inventory: kubeadm_cluster_configuration: {{etcd: {{local: {{imageTag: {version}-0}}}}}}"
    )))
}
