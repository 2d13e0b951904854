//! Finds the members that an etcd database has stored as learners.

use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_step_engine::OperationError;

/// Returns the member IDs. The database is searched on the host, because it may be too large to
/// download. So a match may be in a free page.
pub async fn list_stored_learners(
    remote: &RemoteHost,
    settings: &EtcdSettings,
) -> Result<Vec<u64>, OperationError> {
    let Some(directory) = settings.data_dir() else {
        return Ok(Vec::new());
    };
    let database = super::locate_database(directory);
    let learner = r#""id":[0-9]+,"peerURLs":[^]]*],"isLearner":true"#;
    let argv = [
        "env", "LC_ALL=C", "timeout", "20", "grep", "-zoE", learner, "--", &database,
    ];
    Ok(parse_ids(&remote.query(&argv).await?.output))
}

fn parse_ids(matches: &str) -> Vec<u64> {
    let members = matches.split(r#""id":"#).skip(1);
    members
        .filter_map(|member| member.split_once(',')?.0.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_match_gives_its_id() {
        let found = |id| format!(r#""id":{id},"peerURLs":["https://a:2380"],"isLearner":true"#);
        let matches = [found(7), found(u64::MAX)].join("\0");
        assert_eq!(parse_ids(&matches), [7, u64::MAX]);
    }
}
