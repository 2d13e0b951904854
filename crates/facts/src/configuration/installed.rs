//! The files with a node's settings, read in one round trip.

use super::changes::{self, ComponentDocuments, SettingChange};
use super::declared::{PatchFiles, select_patches};
use super::documents::section_name;
use super::kubeadm::RenderedManifests;
use super::pod;
use crate::settings;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::{KUBEADM_KUBELET_CONFIG, KUBEADM_PATCHES};
use kopsrun_step_engine::{OperationError, host_files};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The start of the first line of a file that `apply` has written. The checksum of the other lines
/// follows it. As long as the checksum matches, nobody has edited the file manually.
const STAMP: &str = "# Written by kopsrun apply. SHA-256 of the lines below: ";

pub fn add_stamp(text: &str) -> String {
    format!("{STAMP}{}\n{text}", hex::encode(Sha256::digest(text)))
}

/// Returns whether the content begins with a [`STAMP`] whose checksum matches.
pub fn has_stamp(content: &[u8]) -> bool {
    let text = String::from_utf8_lossy(content);
    text.split_once('\n')
        .is_some_and(|(_, rest)| add_stamp(rest) == text)
}

/// Returns the path of the file to which kubeadm writes a component's settings.
pub fn settings_path(kind: ComponentKind) -> String {
    match kind {
        ComponentKind::Kubelet => KUBEADM_KUBELET_CONFIG.to_owned(),
        _ => settings::manifest_path(kind),
    }
}

/// The settings files that are installed on one node.
pub struct InstalledSettings {
    pub files: BTreeMap<String, HostFile>,
    documents: BTreeMap<ComponentKind, Json>,
}

/// The desired content of a component's file, and its differences from the installed file.
pub struct ComparedComponent {
    pub kind: ComponentKind,
    pub desired: Json,
    pub changes: Vec<SettingChange>,
}

impl InstalledSettings {
    /// Reads the files of the node's components, kubeadm's patches, and the paths in `more`.
    pub async fn read(
        remote: &RemoteHost,
        is_control_plane: bool,
        more: &[String],
    ) -> Result<Self, OperationError> {
        let mut kinds = vec![ComponentKind::Kubelet];
        if is_control_plane {
            kinds.extend(
                ComponentKind::CONTROL_PLANE
                    .into_iter()
                    .chain([ComponentKind::Etcd]),
            );
        }

        let settings_paths: Vec<_> = kinds.iter().map(|kind| settings_path(*kind)).collect();
        let paths: Vec<_> = settings_paths
            .iter()
            .map(String::as_str)
            .chain([KUBEADM_PATCHES])
            .chain(more.iter().map(String::as_str))
            .collect();
        let files = host_files::files(remote, &paths).await?;

        let mut documents = BTreeMap::new();
        for (kind, path) in kinds.into_iter().zip(&settings_paths) {
            if let Some(file) = files.get(path) {
                let place = format!("{}: {path}", remote.name);
                documents.insert(
                    kind,
                    settings::require_document(file.bytes.expose(), &place)?,
                );
            }
        }

        Ok(Self { files, documents })
    }

    /// Returns the parsed file of a component, or `Json::Null` if the node has no such file.
    pub fn document(&self, kind: ComponentKind) -> &Json {
        self.documents.get(&kind).unwrap_or(&Json::Null)
    }

    pub fn content(&self, path: &str) -> Option<&[u8]> {
        Some(self.files.get(path)?.bytes.expose())
    }

    pub fn list_patches(&self) -> PatchFiles {
        let is_patch = |path: &str| {
            path.rsplit_once('/')
                .is_some_and(|parts| parts.0 == KUBEADM_PATCHES)
        };
        let patches = self.files.iter().filter(|(path, _)| is_patch(path));
        patches
            .map(|(path, file)| {
                (
                    path.clone(),
                    String::from_utf8_lossy(file.bytes.expose()).into_owned(),
                )
            })
            .collect()
    }

    /// Returns a rendered manifest with the image tag of the installed one: only `upgrade` changes
    /// the tags.
    fn keep_image_tag(&self, kind: ComponentKind, rendered: &Json) -> Json {
        let (name, _) = pod::split_image(pod::image_of(rendered));
        let live = pod::image_of(self.document(kind));
        let image = format!("{name}{}", &live[pod::split_image(live).0.len()..]);

        let mut manifest = rendered.clone();
        manifest["spec"]["containers"][0]["image"] = json!(image);
        manifest
    }

    /// Compares each installed manifest with the one in `after`, which kubeadm has rendered from the
    /// ClusterConfiguration `desired`. `before` is rendered from kubeadm's ConfigMap and the
    /// installed patches.
    pub fn compare_manifests(
        &self,
        before: &RenderedManifests,
        after: &RenderedManifests,
        desired: &Json,
    ) -> Vec<ComparedComponent> {
        let all = ComponentKind::CONTROL_PLANE
            .into_iter()
            .zip(before.pods.iter().zip(&after.pods));
        let present = all.filter(|(kind, _)| !self.document(*kind).is_null());

        let compared = present.map(|(kind, (old, new))| {
            let old = self.keep_image_tag(kind, old);
            let new = self.keep_image_tag(kind, new);
            let pods = ComponentDocuments {
                live: self.document(kind),
                configured: &old,
                desired: &new,
            };
            let changes =
                changes::compare_manifest(kind, pods, &desired[section_name(kind)], before.kubeadm);
            ComparedComponent {
                kind,
                desired: new,
                changes,
            }
        });
        compared.collect()
    }

    /// Compares the kubelet's configuration file with the one that results from `desired` and
    /// `patches`. Returns `None` if the node lacks that file, or the cluster lacks its ConfigMap.
    pub fn compare_kubelet(
        &self,
        configured: &Json,
        desired: &Json,
        patches: &PatchFiles,
    ) -> Option<ComparedComponent> {
        let kind = ComponentKind::Kubelet;
        let live = self.documents.get(&kind)?;
        if configured.is_null() {
            return None;
        }

        let render =
            |shared, patches| changes::render_kubelet(shared, live, &select_patches(patches, kind));
        let own_patches = self.list_patches();
        let old = render(configured, &own_patches);
        let new = render(desired, patches);

        let changes = changes::compare_kubelet(
            ComponentDocuments {
                live,
                configured: &old,
                desired: &new,
            },
            configured,
        );
        Some(ComparedComponent {
            kind,
            desired: new,
            changes,
        })
    }
}
