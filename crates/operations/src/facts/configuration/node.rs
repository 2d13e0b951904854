//! What one node of a kubeadm cluster needs to have the inventory's settings.

use super::changes::SettingChange;
use super::declared::{DeclaredFile, DeclaredNodeFiles, FILES, select_patches};
use super::documents::SettingDocuments;
use super::installed::{ComparedComponent, InstalledSettings, add_stamp, has_stamp, settings_path};
use super::update::{ComponentUpdate, FileUpdate};
use super::{pod, rules};
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::encryption;
use crate::facts::host::has_path;
use crate::facts::machine::{has_changed_since_start, read_machine};
use crate::facts::settings::{self, SettingDifference, items, to_text};
use crate::facts::spec::ClusterSpec;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::KUBEADM_PKI;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind};
use kopsrun_safe_types::secret::Secret;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::Path;

/// An annotation of etcd's manifest, with the names of the flags that `apply` has set.
const ETCD_FLAGS: &str = "kopsrun.io/flags";

/// What all nodes are compared with.
pub(super) struct ClusterSettings<'a> {
    pub(super) site: &'a ClusterSite,
    pub(super) spec: &'a ClusterSpec,
    pub(super) configured: &'a SettingDocuments,
    pub(super) desired: &'a SettingDocuments,
    pub(super) discards_edits: bool,
}

#[derive(Default)]
pub(crate) struct NodeSettings {
    pub(crate) host: String,
    /// In the order in which the components restart.
    pub(crate) updates: Vec<ComponentUpdate>,
    /// A sentence for each thing that the updates change.
    pub(crate) differences: Vec<String>,
    /// Those that are not discarded.
    pub(crate) edits: Vec<SettingChange>,
    /// An update would overwrite one of them.
    pub(crate) has_edit_in_the_way: bool,
    pub(crate) refusals: Vec<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) has_patches: bool,
    /// The manifests and the kubelet's document, as they should be.
    pub(crate) desired: BTreeMap<ComponentKind, Json>,
    /// What the API server's certificate lacks.
    pub(crate) missing_names: Vec<String>,
    /// Declared files that are newer than the process of a component.
    pub(crate) unloaded_files: Vec<(ComponentKind, String)>,
}

/// The directory of kubeadm's certificates is mounted for two components, so there only a flag shows which one reads a file.
fn reads_file(config: &ComponentConfig, kind: ComponentKind, path: &str) -> bool {
    let mut named = rules::list_flag_paths(config).into_iter();
    let mut mounts = config
        .mounts
        .iter()
        .flatten()
        .filter_map(|mount| mount.1.as_ref());
    named.any(|(_, inside)| config.host_path(inside).as_deref() == Some(path))
        || mounts.any(|outside| {
            Path::new(path).starts_with(outside)
                && (kind == ComponentKind::ApiServer || outside != KUBEADM_PKI)
        })
}

/// Those of the list `names` that the certificate at `path` lacks.
pub(super) async fn find_missing_names(
    remote: &RemoteHost,
    path: &str,
    names: &Json,
) -> Result<Vec<String>, StepFailure> {
    let pem = remote.read(path).await;
    let pem = pem.map_err(|error| StepFailure::from_host_io(&remote.name, error))?;
    let certificate = pem.and_then(|pem| CertificateInfo::read(pem.expose()));
    let lacks = |name: &String| {
        (certificate.as_ref())
            .is_some_and(|own| !own.covers_host(name) && !own.sans.contains(&format!("DNS:{name}")))
    };
    Ok(items(names).map(to_text).filter(lacks).collect())
}

impl NodeSettings {
    pub(super) async fn read(all: &ClusterSettings<'_>, host: &str) -> Result<Self, StepFailure> {
        let (site, is_plane) = (all.site, all.spec.is_plane(host));
        let mut declared = DeclaredNodeFiles::read(site, all.spec, host)?;
        let mut paths = Vec::from_iter(declared.files.iter().map(|file| file.path.as_str()));
        paths.extend(is_plane.then_some(encryption::OWN_FILE));
        let installed = InstalledSettings::read(site.host(host).await?, is_plane, &paths).await?;
        let mut node = Self {
            host: host.to_owned(),
            has_patches: !declared.patches.is_empty(),
            ..Self::default()
        };
        if is_plane {
            node.compare_etcd(all, &installed);
            let wanted = (&all.desired.cluster, &declared.patches);
            let compared = installed
                .compare_manifests(site, &all.configured.cluster, wanted)
                .await;
            let is_asked =
                !settings::compare_documents(&all.configured.cluster, &all.desired.cluster)
                    .is_empty()
                    || !declared.files.is_empty()
                    || !declared.patches.is_empty();
            let compared = match compared {
                Ok(compared) => compared,
                // An old kubeadm is no reason to refuse a new label.
                Err(why) if !is_asked => {
                    node.notes.push(format!(
                        "the manifests are not compared, because kubeadm can't render them: {why}"
                    ));
                    Vec::new()
                }
                Err(why) => {
                    return Err(StepFailure::new(format!(
                        "{host}: kubeadm can't render the control plane's manifests: {why}"
                    )));
                }
            };
            node.find_unloaded_files(&installed, &declared).await?;
            node.check_files(&installed, &compared, &mut declared);
            for component in compared {
                node.read_needs(all, &installed, &declared, &component)
                    .await?;
                node.add_component(all, &installed, &declared, component);
            }
        }
        let wanted = (&all.desired.kubelet, &declared.patches);
        match installed.compare_kubelet(&all.configured.kubelet, wanted) {
            Some(component) => node.add_component(all, &installed, &declared, component),
            None if all.desired.kubelet == all.configured.kubelet
                && declared.patches.is_empty() => {}
            None => node
                .refusals
                .push("the kubelet doesn't have kubeadm's configuration file".to_owned()),
        }
        Ok(node)
    }

    /// Another tool may have written the declared content already. A token that was removed from a file works until the restart.
    async fn find_unloaded_files(
        &mut self,
        installed: &InstalledSettings,
        declared: &DeclaredNodeFiles,
    ) -> Result<(), StepFailure> {
        if declared.files.is_empty() {
            return Ok(());
        }
        let machine = read_machine(&installed.remote).await?;
        for kind in ComponentKind::CONTROL_PLANE {
            let config = pod::read_config(installed.document(kind), kind);
            for DeclaredFile { path, .. } in &declared.files {
                if reads_file(&config, kind, path)
                    && has_changed_since_start(&installed.remote, machine.component(kind), path)
                        .await?
                {
                    self.unloaded_files.push((kind, path.clone()));
                }
            }
        }
        Ok(())
    }

    /// Also adds the first encryption configuration. It has no key: `ops::rotate_secrets` brings that in the safe order.
    fn check_files(
        &mut self,
        installed: &InstalledSettings,
        compared: &[ComparedComponent],
        declared: &mut DeclaredNodeFiles,
    ) {
        let configs = Vec::from_iter(
            compared
                .iter()
                .map(|one| (one.kind, pod::read_config(&one.desired, one.kind))),
        );
        let keys = configs
            .first()
            .and_then(|(_, config)| encryption::find_file(config));
        for DeclaredFile { path, content } in &declared.files {
            if !configs
                .iter()
                .any(|(kind, config)| reads_file(config, *kind, path))
            {
                self.refusals.push(format!(
                    "`{FILES}` has {path}, but no control-plane component mounts it; add its directory to extraVolumes"
                ));
            }
            if keys.as_ref() == Some(path) && installed.content(path) != Some(content.expose()) {
                self.refusals.push(format!(
                    "`{FILES}` would replace the encryption keys in {path}; remove it there, and use: kopsrun secrets rotate"
                ));
            }
        }
        let live = pod::read_config(
            installed.document(ComponentKind::ApiServer),
            ComponentKind::ApiServer,
        );
        if keys.as_deref() == Some(encryption::OWN_FILE)
            && live.flag(encryption::FLAG).is_none()
            && installed.content(encryption::OWN_FILE).is_none()
        {
            declared.files.push(DeclaredFile {
                path: encryption::OWN_FILE.to_owned(),
                content: Secret::new(encryption::EncryptionFile::without_key().to_bytes()),
            });
        }
    }

    /// Names of the certificate, and volumes without which a kubelet would wait for minutes instead of starting the pod.
    async fn read_needs(
        &mut self,
        all: &ClusterSettings<'_>,
        installed: &InstalledSettings,
        declared: &DeclaredNodeFiles,
        component: &ComparedComponent,
    ) -> Result<(), StepFailure> {
        let live = Vec::from_iter(items(
            &installed.document(component.kind)["spec"]["volumes"],
        ));
        for volume in items(&component.desired["spec"]["volumes"]).filter(|one| !live.contains(one))
        {
            let path = to_text(&volume["hostPath"]["path"]);
            if (volume["hostPath"]["type"] == "File" || volume["hostPath"]["type"] == "Directory")
                && !declared
                    .files
                    .iter()
                    .any(|file| Path::new(&file.path).starts_with(&path))
                && !has_path(&installed.remote, &path).await?
            {
                self.refusals.push(format!(
                    "{} would mount {path}, which doesn't exist",
                    component.kind.program()
                ));
            }
        }
        let names = &all.desired.cluster["apiServer"]["certSANs"];
        if component.kind == ComponentKind::ApiServer
            && !names.is_null()
            && let Some(path) = pod::find_certificate(&component.desired)
        {
            self.missing_names = find_missing_names(&installed.remote, &path, names).await?;
        }
        Ok(())
    }

    fn add_component(
        &mut self,
        all: &ClusterSettings<'_>,
        installed: &InstalledSettings,
        declared: &DeclaredNodeFiles,
        component: ComparedComponent,
    ) {
        let ComparedComponent {
            kind,
            desired,
            mut changes,
        } = component;
        let (program, config) = (kind.program(), pod::read_config(&desired, kind));
        if installed
            .content(&settings_path(kind))
            .is_some_and(has_stamp)
        {
            for change in &mut changes {
                change.is_edit = false;
            }
        }
        let edits =
            Vec::from_iter(changes.extract_if(.., |one| one.is_edit && !all.discards_edits));
        let mut texts = Vec::from_iter(changes.iter().map(SettingChange::describe));
        let update = |path: &str, after: Option<&[u8]>| {
            FileUpdate::if_needed(path, installed.files.get(path), after)
        };
        let mut files = Vec::new();
        for file in declared
            .files
            .iter()
            .filter(|file| reads_file(&config, kind, &file.path))
        {
            if let Some(file) = update(&file.path, Some(file.content.expose())) {
                let state = if file.before.is_some() {
                    "an outdated"
                } else {
                    "no file"
                };
                texts.push(format!("{program} has {state} {}", file.path));
                files.push(file);
            } else if self.unloaded_files.contains(&(kind, file.path.clone())) {
                texts.push(format!(
                    "{program} was started before {} last changed",
                    file.path
                ));
            }
        }
        if kind == ComponentKind::ApiServer {
            texts.extend(
                self.missing_names
                    .iter()
                    .map(|name| format!("{program}'s certificate lacks {name}")),
            );
        }
        let restarts = !texts.is_empty();
        let [old, new] =
            [&installed.list_patches(), &declared.patches].map(|all| select_patches(all, kind));
        let paths = new
            .keys()
            .chain(old.keys().filter(|path| !new.contains_key(*path)));
        files.extend(paths.filter_map(|path| update(path, new.get(path).map(String::as_bytes))));
        if old != new && !restarts {
            texts.push(format!(
                "kubeadm lacks the inventory's patches for {program}"
            ));
        }
        if restarts {
            let path = settings_path(kind);
            let mut document = desired.clone();
            if kind != ComponentKind::Kubelet {
                document =
                    pod::with_new_revision(document, installed.content(&path).unwrap_or_default());
                let unmounted = rules::find_unmounted(
                    &pod::read_config(installed.document(kind), kind),
                    &config,
                );
                self.refusals
                    .extend(unmounted.iter().map(|why| format!("{program}: {why}")));
            }
            let text = add_stamp(&settings::format_document(&document, false));
            files.extend(update(&path, Some(text.as_bytes())));
            self.has_edit_in_the_way |= !edits.is_empty();
        }
        for change in &changes {
            let why = rules::refuse_change(change, &config);
            self.refusals.extend(
                why.map(|why| format!("{}, and that can't be changed: {why}", change.describe())),
            );
        }
        if !files.is_empty() {
            self.updates.push(ComponentUpdate {
                kind,
                files,
                restarts,
                changes,
            });
        }
        self.differences.extend(texts);
        self.edits.extend(edits);
        self.desired.insert(kind, desired);
    }

    /// Only the declared flags change. The rest of the manifest is the member's own, and no upgrade by kopsrun renders it again.
    fn compare_etcd(&mut self, all: &ClusterSettings<'_>, installed: &InstalledSettings) {
        let (kind, live) = (ComponentKind::Etcd, installed.document(ComponentKind::Etcd));
        let flags_of = |cluster: &Json| settings::list_extra_flags(&cluster["etcd"]["local"]);
        let (declared, kept) = (
            flags_of(&all.spec.cluster_overrides),
            flags_of(&all.desired.cluster),
        );
        let set_before = live["metadata"]["annotations"][ETCD_FLAGS]
            .as_str()
            .unwrap_or_default();
        let names = flags_of(&all.configured.cluster)
            .into_iter()
            .map(|flag| flag.0);
        let names = names.chain(set_before.split_terminator(',').map(str::to_owned));
        let mut wanted = BTreeMap::from_iter(
            names
                .filter(|name| kept.iter().all(|flag| flag.0 != *name))
                .map(|name| (name, None)),
        );
        wanted.extend(
            declared
                .iter()
                .map(|(name, value)| (name.clone(), Some(value.as_str()))),
        );
        let config = pod::read_config(live, kind);
        wanted.retain(|name, value| config.flag(name) != *value);
        if wanted.is_empty() || live.is_null() {
            return;
        }
        let words = items(&live["spec"]["containers"][0]["command"]).map(to_text);
        let mut words = Vec::from_iter(words);
        if !words.iter().skip(1).all(|word| word.starts_with("--"))
            || !live["spec"]["containers"][0]["args"].is_null()
            || words.is_empty()
        {
            return self
                .refusals
                .push("etcd's manifest doesn't have its flags as kubeadm writes them".to_owned());
        }
        let mut changes = Vec::new();
        for (name, value) in &wanted {
            words.retain(|word| word.split('=').next() != Some(&format!("--{name}")));
            words.extend(value.map(|value| format!("--{name}={value}")));
            let [from, to] = [config.flag(name), *value].map(|value| json!(value.map(|one| [one])));
            let setting = SettingDifference {
                path: vec![pod::FLAG.to_owned(), name.clone()],
                from,
                to,
            };
            changes.push(SettingChange {
                kind,
                setting,
                is_edit: false,
            });
        }
        let path = settings_path(kind);
        let mut new =
            pod::with_new_revision(live.clone(), installed.content(&path).unwrap_or_default());
        new["spec"]["containers"][0]["command"] = json!(words);
        new["metadata"]["annotations"][ETCD_FLAGS] =
            json!(Vec::from_iter(declared.iter().map(|flag| &*flag.0)).join(","));
        let text = settings::format_document(&new, false);
        self.differences
            .extend(changes.iter().map(SettingChange::describe));
        let files = vec![FileUpdate::new(
            &path,
            installed.files.get(&path),
            Some(text.as_bytes()),
        )];
        self.updates.push(ComponentUpdate {
            kind,
            files,
            restarts: true,
            changes,
        });
    }
}
