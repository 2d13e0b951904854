//! etcd 3.5.1 to 3.5.19 keeps a promoted member as a learner in its database, and 3.6 then doesn't start
//! (<https://github.com/etcd-io/etcd/issues/19557>).

use super::{CLUSTER, DoctorFinding, FindingState};
use crate::engine::cluster_site::ClusterSite;
use crate::facts::etcd::host_members;
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_settings;

/// Returns a warning if a voter is stored as a learner. The database is searched on the host,
/// because it may be too large to download. These versions never store a promotion, so a match in a
/// free page is just as valid.
pub(super) async fn check(
    site: &ClusterSite,
    view: &ClusterView,
    hosts: &[&str],
) -> Option<DoctorFinding> {
    let is_affected = |host: &str| {
        let version = ReleaseVersion::parse(
            &host_members::find_member(site, view, host)?
                .status
                .as_ref()?
                .version,
        )?;
        Some(version.minor == 5 && (1..20).contains(&version.patch))
    };
    let remote = site
        .host(hosts.iter().find(|host| is_affected(host) == Some(true))?)
        .await
        .ok()?;

    let settings = etcd_settings::settings(&remote).await.ok()??;
    let database = format!("{}/member/snap/db", settings.data_dir()?);
    let learner = r#""id":[0-9]+,"peerURLs":[^]]*],"isLearner":true"#;
    let argv = [
        "env", "LC_ALL=C", "timeout", "20", "grep", "-zoE", learner, "--", &database,
    ];
    let found = remote.query(&argv).await.ok()?.output;

    let voter = view
        .members
        .iter()
        .find(|seen| !seen.member.learner && found.contains(&format!(":{},", seen.member.id)))?;
    let message = format!(
        "{} is a voter, but the stored member list has it as a learner: etcd 3.6 would not start",
        voter.member.label()
    );
    Some(
        DoctorFinding::new(CLUSTER, "etcd", FindingState::Warning, message)
            .advise("harmless on 3.5; the upgrade repairs it, and its plan names the releases to get: kopsrun etcd upgrade --to 3.6 --plan"),
    )
}
