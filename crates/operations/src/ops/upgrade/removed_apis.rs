//! Finds APIs that clients still request although the target version no longer serves them. The API
//! servers record such requests in their metrics.

use kopsrun_cluster::ReleaseVersion;
use std::collections::BTreeSet;

const COUNTED: &str = "apiserver_requested_deprecated_apis{";

/// Returns the requested APIs that `to` no longer serves, such as
/// `policy/v1beta1 poddisruptionbudgets`, from the metrics of an API server (1.19 or newer).
pub(super) fn parse_removed_apis(metrics: &str, to: ReleaseVersion) -> BTreeSet<String> {
    let counted = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(COUNTED));
    counted
        .filter_map(|labels| removed_api(labels, to))
        .collect()
}

fn removed_api(labels: &str, to: ReleaseVersion) -> Option<String> {
    let label = |name: &str| {
        let (_, rest) = labels.split_once(&format!("{name}=\""))?;
        rest.split('"').next()
    };
    let (major, minor) = label("removed_release")?.split_once('.')?;
    let since = (major.parse().ok()?, minor.parse().ok()?);
    let group = match label("group")? {
        "" => String::new(),
        group => format!("{group}/"),
    };
    let what = format!("{group}{} {}", label("version")?, label("resource")?);
    (since <= (to.major, to.minor)).then_some(what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_apis_removed_by_the_target_version_are_reported() {
        let metrics = r#"# TYPE apiserver_requested_deprecated_apis gauge
apiserver_requested_deprecated_apis{group="policy",removed_release="1.25",resource="podsecuritypolicies",subresource="",version="v1beta1"} 1
apiserver_requested_deprecated_apis{group="",removed_release="",resource="componentstatuses",subresource="",version="v1"} 1
apiserver_requested_deprecated_apis{group="extensions",removed_release="1.22",resource="ingresses",subresource="",version="v1beta1"} 1
apiserver_request_total{code="200"} 3
"#;
        let removed_by = |text: &str| {
            parse_removed_apis(metrics, ReleaseVersion::parse(text).expect("a version"))
        };
        assert!(removed_by("1.21.0").is_empty());
        assert_eq!(removed_by("1.24.0").len(), 1);
        let all: Vec<String> = removed_by("1.25.3").into_iter().collect();
        assert_eq!(
            all,
            [
                "extensions/v1beta1 ingresses",
                "policy/v1beta1 podsecuritypolicies"
            ]
        );
    }
}
