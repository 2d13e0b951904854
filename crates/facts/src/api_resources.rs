//! The resources that an API server serves, read from its discovery API. Their names come from the
//! cluster, so only plain ones are used in a path.

use crate::settings::{items, to_text};
use futures::stream::{self, StreamExt};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;

const AT_ONCE: usize = 8;
const NOT_PLAIN: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// One resource in one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedResource {
    /// `apps/v1`, or `v1`.
    pub api_version: String,
    pub plural: String,
    pub kind: String,
    pub is_namespaced: bool,
    pub short_names: Vec<String>,
}

impl ServedResource {
    /// Returns the resource of a CustomResourceDefinition, or `None` if no version is served or a
    /// name is not plain. The stored version is preferred, because it needs no conversion.
    pub fn from_definition(definition: &Json) -> Option<Self> {
        let spec = &definition["spec"];
        let served = items(&spec["versions"]).filter(|version| version["served"] == true);
        let version = served.min_by_key(|version| version["storage"] != true)?;
        let parts = [&spec["group"], &version["name"], &spec["names"]["plural"]];
        let [group, version, plural] =
            parts.map(|part| part.as_str().filter(|text| is_plain(text)));
        Some(Self {
            api_version: format!("{}/{}", group?, version?),
            plural: plural?.to_owned(),
            kind: to_text(&spec["names"]["kind"]),
            is_namespaced: spec["scope"] == "Namespaced",
            short_names: items(&spec["names"]["shortNames"]).map(to_text).collect(),
        })
    }

    /// Returns true if `type_name` names this resource in a form that kubectl accepts: `deployments`,
    /// `Deployment` or `deploy`, each also with `.apps`.
    pub fn is_called(&self, type_name: &str) -> bool {
        let (name, group) = type_name
            .split_once('.')
            .unwrap_or((type_name, self.group()));
        group == self.group()
            && [&self.plural, &self.kind]
                .into_iter()
                .chain(&self.short_names)
                .any(|known| known.eq_ignore_ascii_case(name))
    }

    pub fn object_path(&self, namespace: Option<&str>, name: &str) -> String {
        format!("{}/{}", self.path(namespace), encode_segment(name))
    }

    pub fn group(&self) -> &str {
        self.api_version
            .rsplit_once('/')
            .map_or("", |parts| parts.0)
    }

    /// Returns true if `name`, from `SnapshotSummary::resources`, is one of the names under which
    /// etcd may store this resource.
    pub fn is_stored_as(&self, name: &str) -> bool {
        let name = crate::registry_prefix::to_api_name(name);
        let is_built_in = !self.group().contains('.') || self.group().ends_with(".k8s.io");
        name == format!("{}.{}", self.plural, self.group()) || is_built_in && name == self.plural
    }

    /// Returns the API path of all objects of this resource, or of those in `namespace`.
    pub fn path(&self, namespace: Option<&str>) -> String {
        let namespace = namespace.map_or_else(String::new, |name| {
            format!("/namespaces/{}", encode_segment(name))
        });
        format!(
            "{}{namespace}/{}",
            version_path(&self.api_version),
            self.plural
        )
    }
}

/// Returns true if `text` is not empty, and has only ASCII letters, digits, `-`, `_` and `.`.
pub fn is_plain(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !text.is_empty() && text.chars().all(allowed)
}

/// Percent-encodes a name for use in a path. The name of a role may contain nearly any character.
pub fn encode_segment(name: &str) -> String {
    percent_encoding::utf8_percent_encode(name, NOT_PLAIN).to_string()
}

fn version_path(api_version: &str) -> String {
    let root = if api_version == "v1" { "api" } else { "apis" };
    format!("/{root}/{api_version}")
}

/// Returns the resources that can be listed, with the preferred version of each group first. A
/// version whose aggregated API server does not answer is left out.
pub async fn list_resources(kube: &KubeClient) -> Result<Vec<ServedResource>, OperationError> {
    list_group_resources(kube, None).await
}

/// Like [`list_resources`], but with `only` just for those API groups. The core group is `""`.
pub(crate) async fn list_group_resources(
    kube: &KubeClient,
    only: Option<&[&str]>,
) -> Result<Vec<ServedResource>, OperationError> {
    let groups = kube.object("/apis").await?.unwrap_or_default();
    let versions = items(&groups["groups"]).flat_map(|group| items(&group["versions"]));
    let mut versions: Vec<&str> = versions
        .filter_map(|version| version["groupVersion"].as_str())
        .collect();
    versions.insert(0, "v1");

    let mut reads = Vec::new();
    for version in versions {
        let group = version.rsplit_once('/').map_or("", |parts| parts.0);
        if version.split('/').all(is_plain) && only.is_none_or(|only| only.contains(&group)) {
            reads.push(list_version_resources(kube, version));
        }
    }
    let all: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;
    Ok(all.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

async fn list_version_resources(
    kube: &KubeClient,
    version: &str,
) -> Result<Vec<ServedResource>, OperationError> {
    let list = match kube.object(&version_path(version)).await {
        Err(why) if why.code() == 503 => Json::Null,
        answer => answer?.unwrap_or_default(),
    };
    let listable =
        items(&list["resources"]).filter(|entry| items(&entry["verbs"]).any(|verb| verb == "list"));
    let resource = |entry: &Json| {
        Some(ServedResource {
            api_version: version.to_owned(),
            plural: entry["name"]
                .as_str()
                .filter(|name| is_plain(name))?
                .to_owned(),
            kind: entry["kind"].as_str()?.to_owned(),
            is_namespaced: entry["namespaced"] == true,
            short_names: items(&entry["shortNames"]).map(to_text).collect(),
        })
    };
    Ok(listable.filter_map(resource).collect())
}
