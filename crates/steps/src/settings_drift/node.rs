//! Finds the updates that give one node of a kubeadm cluster the inventory's settings.

use kopsrun_cluster::machine::layout::KUBEADM_PKI;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind};
use kopsrun_facts::configuration::changes::SettingChange;
use kopsrun_facts::configuration::declared::{
    DeclaredFile, DeclaredNodeFiles, FILES, select_patches,
};
use kopsrun_facts::configuration::documents::SettingDocuments;
use kopsrun_facts::configuration::installed::{
    ComparedComponent, InstalledSettings, add_stamp, has_stamp, settings_path,
};
use kopsrun_facts::configuration::update::{ComponentUpdate, FileUpdate};
use kopsrun_facts::configuration::{pod, rules};
use kopsrun_facts::encryption;
use kopsrun_facts::settings::{self, SettingDifference, items, to_text};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterHost, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::Path;

/// An annotation of etcd's manifest, with the names of the flags that `apply` has set.
const ETCD_FLAGS: &str = "kopsrun.io/flags";

/// The cluster-wide settings with which every node is compared.
pub(super) struct ClusterSettings<'a> {
    pub(super) spec: &'a ClusterSpec,
    pub(super) configured: &'a SettingDocuments,
    pub(super) desired: &'a SettingDocuments,
    pub(super) discards_edits: bool,
}

/// The result of comparing one node with the inventory.
#[derive(Clone, Default)]
pub struct NodeSettings {
    pub host: String,
    /// The updates, in the order in which the components restart.
    pub updates: Vec<ComponentUpdate>,
    /// A sentence for each thing that the updates change.
    pub differences: Vec<String>,
    /// The manual edits on the node that are not discarded.
    pub edits: Vec<SettingChange>,
    /// True if an update would overwrite one of the `edits`.
    pub has_edit_in_the_way: bool,
    pub refusals: Vec<String>,
    pub notes: Vec<String>,
    pub has_patches: bool,
    /// The manifests and the kubelet's document, as they should be.
    pub desired: BTreeMap<ComponentKind, Json>,
    /// The declared SANs that the API server's certificate lacks.
    pub missing_names: Vec<String>,
    /// Declared files that are newer than the process of a component.
    pub unloaded_files: Vec<(ComponentKind, String)>,
}

/// Returns whether a component reads the file at the host path `path`: a flag names it, or a mount
/// contains it.
///
/// kubeadm's certificate directory is mounted for two components, so that mount counts only for the
/// API server.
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

/// Returns the entries of the list `names` that the certificate at `path` is not issued for.
pub(super) fn find_missing_names(
    host: ClusterHost<'_>,
    path: &str,
    names: &Json,
) -> PlanResult<Vec<String>> {
    let certificate = host.certificate_at(path)?;
    let lacks = |name: &String| {
        certificate.is_some_and(|certificate| {
            !certificate.covers_host(name) && !certificate.sans.contains(&format!("DNS:{name}"))
        })
    };
    Ok(items(names).map(to_text).filter(lacks).collect())
}

/// Returns the declared files that changed after a component that reads them was started.
///
/// Another tool may have written the declared content already, but a restart is still needed: a
/// token that was removed from a file, for example, works until then.
fn list_unloaded_files(
    host: ClusterHost<'_>,
    installed: &InstalledSettings,
    declared: &DeclaredNodeFiles,
) -> PlanResult<Vec<(ComponentKind, String)>> {
    let mut checks = Vec::new();
    for kind in ComponentKind::CONTROL_PLANE {
        let config = pod::read_config(installed.document(kind), kind);
        for DeclaredFile { path, .. } in &declared.files {
            if reads_file(&config, kind, path) {
                let has_changed = host.has_changed_since_start(kind, path);
                checks.push(has_changed.map(|is_new| is_new.then(|| (kind, path.clone()))));
            }
        }
    }
    Ok(collect_all(checks)?.into_iter().flatten().collect())
}

impl NodeSettings {
    pub(super) fn decide(all: &ClusterSettings<'_>, host: ClusterHost<'_>) -> PlanResult<Self> {
        let is_control_plane = all.spec.is_control_plane(host.name);
        let mut declared = host.declared_files(all.spec)?.clone();
        let mut paths: Vec<_> = declared
            .files
            .iter()
            .map(|file| file.path.as_str())
            .collect();
        if is_control_plane {
            paths.push(encryption::OWN_FILE);
        }
        let installed = host.installed_settings(is_control_plane, &paths)?;

        let mut node = Self {
            host: host.name.to_owned(),
            has_patches: !declared.patches.is_empty(),
            ..Self::default()
        };
        if is_control_plane {
            node.compare_etcd(all, installed);

            let unloaded_files = list_unloaded_files(host, installed, &declared);
            let compared = node.compare_manifests(all, host, installed, &declared)?;
            node.unloaded_files = unloaded_files?;
            node.check_files(installed, &compared, &mut declared);
            for component in compared {
                node.check_volumes_and_names(all, host, installed, &declared, &component)?;
                node.add_component(all, installed, &declared, component);
            }
        }

        match installed.compare_kubelet(
            &all.configured.kubelet,
            &all.desired.kubelet,
            &declared.patches,
        ) {
            Some(component) => node.add_component(all, installed, &declared, component),
            None if all.desired.kubelet == all.configured.kubelet
                && declared.patches.is_empty() => {}
            None => node
                .refusals
                .push("the kubelet doesn't have kubeadm's configuration file".to_owned()),
        }
        Ok(node)
    }

    /// Compares the installed manifests with those that kubeadm renders from the desired settings.
    fn compare_manifests(
        &mut self,
        all: &ClusterSettings<'_>,
        host: ClusterHost<'_>,
        installed: &InstalledSettings,
        declared: &DeclaredNodeFiles,
    ) -> PlanResult<Vec<ComparedComponent>> {
        let configured = &all.configured.cluster;
        let desired = &all.desired.cluster;
        let api_server = installed.document(ComponentKind::ApiServer);
        let before = host.rendered_manifests(configured, api_server, &installed.list_patches());
        let after = host.rendered_manifests(desired, api_server, &declared.patches);
        let why = match (before?, after?) {
            (Ok(before), Ok(after)) => {
                return Ok(installed.compare_manifests(before, after, desired));
            }
            (Err(why), _) | (_, Err(why)) => why,
        };

        let is_asked = !settings::compare_documents(configured, desired).is_empty()
            || !declared.files.is_empty()
            || !declared.patches.is_empty();
        if is_asked {
            return Err(OperationError::new(format!(
                "{}: kubeadm can't render the control plane's manifests: {why}",
                host.name
            ))
            .into());
        }

        // An old kubeadm must not block unrelated changes, such as a new label.
        self.notes.push(format!(
            "the manifests are not compared, because kubeadm can't render them: {why}"
        ));
        Ok(Vec::new())
    }

    /// Refuses declared files that no component reads, or that would replace the encryption keys.
    ///
    /// Also adds the first encryption configuration to `declared`, if one is needed. It has no key:
    /// `ops::rotate_secrets` adds the key in a safe order.
    fn check_files(
        &mut self,
        installed: &InstalledSettings,
        compared: &[ComparedComponent],
        declared: &mut DeclaredNodeFiles,
    ) {
        let configs: Vec<_> = compared
            .iter()
            .map(|component| {
                (
                    component.kind,
                    pod::read_config(&component.desired, component.kind),
                )
            })
            .collect();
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

    /// Refuses new volumes whose host path doesn't exist, and records the SANs that the API
    /// server's certificate lacks. Without the path, the kubelet would wait for minutes and not
    /// start the pod.
    fn check_volumes_and_names(
        &mut self,
        all: &ClusterSettings<'_>,
        host: ClusterHost<'_>,
        installed: &InstalledSettings,
        declared: &DeclaredNodeFiles,
        component: &ComparedComponent,
    ) -> PlanResult<()> {
        let live: Vec<_> = items(&installed.document(component.kind)["spec"]["volumes"]).collect();
        for volume in
            items(&component.desired["spec"]["volumes"]).filter(|volume| !live.contains(volume))
        {
            let path = to_text(&volume["hostPath"]["path"]);
            if (volume["hostPath"]["type"] == "File" || volume["hostPath"]["type"] == "Directory")
                && !declared
                    .files
                    .iter()
                    .any(|file| Path::new(&file.path).starts_with(&path))
                && !host.has_path(&path)?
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
            self.missing_names = find_missing_names(host, &path, names)?;
        }
        Ok(())
    }

    /// Records the update, differences, manual edits and refusals of one component.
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
        let program = kind.program();
        let config = pod::read_config(&desired, kind);

        if installed
            .content(&settings_path(kind))
            .is_some_and(has_stamp)
        {
            for change in &mut changes {
                change.is_edit = false;
            }
        }
        let edits: Vec<_> = changes
            .extract_if(.., |change| change.is_edit && !all.discards_edits)
            .collect();
        let mut texts: Vec<_> = changes.iter().map(SettingChange::describe).collect();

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
            let text = add_stamp(&settings::format_document(&document));
            files.extend(update(&path, Some(text.as_bytes())));
            self.has_edit_in_the_way |= !edits.is_empty();
        }

        for change in &changes {
            if let Some(why) = rules::refuse_change(change, &config) {
                self.refusals.push(format!(
                    "{}, and that can't be changed: {why}",
                    change.describe()
                ));
            }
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

    /// Adds an update that changes only the declared flags of etcd. The rest of the manifest is
    /// specific to the member, and no upgrade by kopsrun renders it again.
    fn compare_etcd(&mut self, all: &ClusterSettings<'_>, installed: &InstalledSettings) {
        let kind = ComponentKind::Etcd;
        let live = installed.document(kind);
        let flags_of = |cluster: &Json| settings::list_extra_flags(&cluster["etcd"]["local"]);
        let declared = flags_of(&all.spec.cluster_overrides);
        let kept = flags_of(&all.desired.cluster);

        // A flag that was set earlier and is no longer desired gets `None`, which removes it.
        let set_before = live["metadata"]["annotations"][ETCD_FLAGS]
            .as_str()
            .unwrap_or_default();
        let names = flags_of(&all.configured.cluster)
            .into_iter()
            .map(|flag| flag.0);
        let names = names.chain(set_before.split_terminator(',').map(str::to_owned));
        let mut wanted: BTreeMap<_, _> = names
            .filter(|name| kept.iter().all(|flag| flag.0 != *name))
            .map(|name| (name, None))
            .collect();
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

        let mut words: Vec<_> = items(&live["spec"]["containers"][0]["command"])
            .map(to_text)
            .collect();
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
            let [from, to] =
                [config.flag(name), *value].map(|value| json!(value.map(|text| [text])));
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
        let declared_names: Vec<_> = declared.iter().map(|flag| &*flag.0).collect();
        new["metadata"]["annotations"][ETCD_FLAGS] = json!(declared_names.join(","));
        let text = settings::format_document(&new);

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
