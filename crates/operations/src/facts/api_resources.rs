//! The resources that an API server serves, by its discovery. Names come from the cluster, so only plain ones become parts of a path.

use crate::engine::StepFailure;
use crate::facts::settings::{items, to_text};
use futures::stream::{self, StreamExt};
use kopsrun_cluster::kube::KubeClient;
use serde_json::Value as Json;

const AT_ONCE: usize = 8;
const NOT_PLAIN: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// One resource in one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServedResource {
    /// `apps/v1`, or `v1`.
    pub(crate) api_version: String,
    pub(crate) plural: String,
    pub(crate) kind: String,
    pub(crate) is_namespaced: bool,
    pub(crate) short_names: Vec<String>,
}

impl ServedResource {
    /// Of a CustomResourceDefinition: in the stored version if that is served, because it needs no conversion. None: no version is served.
    pub(crate) fn from_definition(definition: &Json) -> Option<Self> {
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

    /// As kubectl takes it: `deployments`, `Deployment` or `deploy`, each also with `.apps`.
    pub(crate) fn is_called(&self, typed: &str) -> bool {
        let (name, group) = typed.split_once('.').unwrap_or((typed, self.group()));
        group == self.group()
            && [&self.plural, &self.kind]
                .into_iter()
                .chain(&self.short_names)
                .any(|own| own.eq_ignore_ascii_case(name))
    }

    pub(crate) fn object_path(&self, namespace: Option<&str>, name: &str) -> String {
        format!("{}/{}", self.path(namespace), encode_segment(name))
    }

    pub(crate) fn group(&self) -> &str {
        self.api_version
            .rsplit_once('/')
            .map_or("", |parts| parts.0)
    }

    /// Its names in `SnapshotSummary::resources`, of which etcd uses one.
    pub(crate) fn is_stored_as(&self, name: &str) -> bool {
        let older = [
            ("controllers", "replicationcontrollers"),
            ("ingress", "ingresses"),
        ];
        let name = older
            .iter()
            .find(|pair| pair.0 == name)
            .map_or(name, |pair| pair.1);
        let is_built_in = !self.group().contains('.') || self.group().ends_with(".k8s.io");
        name == format!("{}.{}", self.plural, self.group()) || is_built_in && name == self.plural
    }

    /// Of all its objects, or of those in one namespace.
    pub(crate) fn path(&self, namespace: Option<&str>) -> String {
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

pub(crate) fn is_plain(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !text.is_empty() && text.chars().all(allowed)
}

/// The name of a role may have nearly any character.
pub(crate) fn encode_segment(name: &str) -> String {
    percent_encoding::utf8_percent_encode(name, NOT_PLAIN).to_string()
}

fn version_path(api_version: &str) -> String {
    let root = if api_version == "v1" { "api" } else { "apis" };
    format!("/{root}/{api_version}")
}

/// Those that can be listed; of each group, the preferred version first. A version whose aggregated server doesn't answer is left out.
pub(crate) async fn list_resources(kube: &KubeClient) -> Result<Vec<ServedResource>, StepFailure> {
    let groups = kube.object("/apis").await?.unwrap_or_default();
    let versions = items(&groups["groups"]).flat_map(|group| items(&group["versions"]));
    let versions = versions.filter_map(|version| version["groupVersion"].as_str());
    let versions = ["v1"]
        .into_iter()
        .chain(versions.filter(|text| text.split('/').all(is_plain)));
    let reads = Vec::from_iter(versions.map(async |version| {
        let list = match kube.object(&version_path(version)).await {
            Err(why) if why.code() == 503 => Json::Null,
            answer => answer?.unwrap_or_default(),
        };
        let listed =
            items(&list["resources"]).filter(|one| items(&one["verbs"]).any(|verb| verb == "list"));
        let resource = |one: &Json| {
            Some(ServedResource {
                api_version: version.to_owned(),
                plural: one["name"]
                    .as_str()
                    .filter(|name| is_plain(name))?
                    .to_owned(),
                kind: one["kind"].as_str()?.to_owned(),
                is_namespaced: one["namespaced"] == true,
                short_names: items(&one["shortNames"]).map(to_text).collect(),
            })
        };
        Ok::<_, StepFailure>(Vec::from_iter(listed.filter_map(resource)))
    }));
    let all: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;
    Ok(all.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}
