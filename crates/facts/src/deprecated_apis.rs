//! Finds deprecated APIs that clients still request. The API servers record such requests in their
//! metrics.

use kopsrun_cluster::ReleaseVersion;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const COUNTED: &str = "apiserver_requested_deprecated_apis{";

/// An API that a client has requested, and that a version of Kubernetes removes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeprecatedApi {
    /// The text is like `policy/v1beta1 poddisruptionbudgets`.
    pub name: String,
    /// The major and minor number of the first version that no longer serves it.
    removed_in: (u32, u32),
}

impl DeprecatedApi {
    pub fn is_missing_in(&self, version: ReleaseVersion) -> bool {
        self.removed_in <= (version.major, version.minor)
    }
}

/// Returns the APIs that the metrics of an API server (1.19 or newer) name.
pub fn parse_metrics(metrics: &str) -> BTreeSet<DeprecatedApi> {
    let counted = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(COUNTED));
    counted.filter_map(parse_labels).collect()
}

/// Returns `None` for an API whose removal is not planned.
fn parse_labels(labels: &str) -> Option<DeprecatedApi> {
    let label = |name: &str| {
        let (_, rest) = labels.split_once(&format!("{name}=\""))?;
        rest.split('"').next()
    };
    let (major, minor) = label("removed_release")?.split_once('.')?;
    let group = match label("group")? {
        "" => String::new(),
        group => format!("{group}/"),
    };
    Some(DeprecatedApi {
        name: format!("{group}{} {}", label("version")?, label("resource")?),
        removed_in: (major.parse().ok()?, minor.parse().ok()?),
    })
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
        let removed_by = |text: &str| -> Vec<String> {
            let version = ReleaseVersion::parse(text).expect("a version");
            let apis = parse_metrics(metrics).into_iter();
            let removed = apis.filter(|api| api.is_missing_in(version));
            removed.map(|api| api.name).collect()
        };
        assert!(removed_by("1.21.0").is_empty());
        assert_eq!(removed_by("1.24.0").len(), 1);
        assert_eq!(
            removed_by("1.25.3"),
            [
                "extensions/v1beta1 ingresses",
                "policy/v1beta1 podsecuritypolicies"
            ]
        );
    }
}
