//! Names of container images, as containerd stores them. Does no I/O.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::fmt;

/// A full image name: with its registry, and with either a tag or a digest. It contains no
/// character that is special to a shell.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ImageName(String);

impl ImageName {
    /// Completes a name as the container runtime does: `nginx` is `docker.io/library/nginx:latest`,
    /// and a digest replaces the tag. Returns `None` if the text is empty or has a bad character.
    pub fn parse(text: &str) -> Option<Self> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
        if !text.starts_with(|c: char| c.is_ascii_alphanumeric()) || !text.chars().all(is_plain) {
            return None;
        }

        let (tagged, digest) = text.split_once('@').unwrap_or((text, ""));
        let tag = tagged
            .rsplit_once(':')
            .filter(|(_, tag)| !tag.contains('/'));
        let (name, tag) = tag.unwrap_or((tagged, "latest"));

        let is_registry = |first: &str| first.contains(['.', ':']) || first == "localhost";
        let registry = name.split_once('/').filter(|(first, _)| is_registry(first));
        let name = match registry.unwrap_or(("docker.io", name)) {
            ("docker.io" | "index.docker.io", path) if path.contains('/') => {
                format!("docker.io/{path}")
            }
            ("docker.io" | "index.docker.io", path) => format!("docker.io/library/{path}"),
            _ => name.to_owned(),
        };

        Some(Self(match digest {
            "" => format!("{name}:{tag}"),
            digest => format!("{name}@{digest}"),
        }))
    }

    /// Returns true for the image of a control-plane component, which worker nodes never run.
    pub fn is_of_control_plane(&self) -> bool {
        let last = self.0.rsplit('/').next().unwrap_or_default();
        matches!(
            last.split([':', '@']).next(),
            Some("kube-apiserver" | "kube-controller-manager" | "kube-scheduler")
        )
    }
}

impl TryFrom<String> for ImageName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).ok_or_else(|| format!("{text:?} is not the name of an image"))
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The images of all pod templates in some objects.
#[derive(Debug, Default)]
pub(super) struct ContainerImages {
    pub(super) names: BTreeSet<ImageName>,
    /// Images for which the kubelet contacts the registry even if the node has them.
    pub(super) always_pulled: BTreeSet<ImageName>,
}

impl ContainerImages {
    pub(super) fn collect_from(&mut self, object: &Json) {
        let lists = ["containers", "initContainers"].map(|key| object[key].as_array());
        for container in lists.into_iter().flatten().flatten() {
            let Some(name) = container["image"].as_str().and_then(ImageName::parse) else {
                continue;
            };
            let policy = container["imagePullPolicy"].as_str();
            if policy.map_or(name.0.ends_with(":latest"), |policy| policy == "Always") {
                self.always_pulled.insert(name.clone());
            }
            self.names.insert(name);
        }

        match object {
            Json::Array(items) => items.iter().for_each(|item| self.collect_from(item)),
            Json::Object(fields) => fields.values().for_each(|value| self.collect_from(value)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_are_completed_as_the_runtime_does() {
        for (text, name) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("docker.io/nginx:1", "docker.io/library/nginx:1"),
            ("calico/node:v3", "docker.io/calico/node:v3"),
            ("registry:5000/pause", "registry:5000/pause:latest"),
            ("quay.io/a/b:v1@sha256:ab", "quay.io/a/b@sha256:ab"),
        ] {
            assert_eq!(ImageName::parse(text).expect(text).0, name);
            assert_eq!(ImageName::parse(name).expect(name).0, name);
        }
        for text in ["", "--help", "a b", "a;reboot", "{{ x }}", "a'b"] {
            assert_eq!(ImageName::parse(text), None);
        }
    }

    #[test]
    fn only_containers_name_images() {
        let pod = json!({
            "initContainers": [{ "image": "a.io/init:1", "imagePullPolicy": "Always" }],
            "containers": [{ "image": "a.io/main:1" }, { "image": "a.io/new" }],
        });
        let schema = json!({ "containers": { "type": "array" }, "image": "a.io/other:1" });
        let mut images = ContainerImages::default();
        images.collect_from(
            &json!({ "items": [{ "spec": { "template": { "spec": pod } } }, schema] }),
        );
        assert_eq!(
            json!([images.names, images.always_pulled]),
            json!([
                ["a.io/init:1", "a.io/main:1", "a.io/new:latest"],
                ["a.io/init:1", "a.io/new:latest"]
            ])
        );
    }
}
