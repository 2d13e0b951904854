//! Restores from a backup set the settings in which a replaced node differed from the others, so
//! that a GPU node stays a GPU node.

use super::{JoinFindings, ReplacedNode};
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::machine::layout::{MACHINE_SETTINGS, MANIFESTS};
use kopsrun_facts::node::rewrite_settings::{HostSubstitution, NodeNames};
use kopsrun_facts::settings;
use kopsrun_facts::template::compare_files::compare_file;
use kopsrun_facts::template::saved_files::WantedArchive;
use kopsrun_facts::template::template_node::{TemplateNode, belongs_to_control_plane};
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::variables::{KOPSRUN_KEEP_NODE_SETTINGS, KUBELET_CONFIGURATION};
use kopsrun_step_engine::wording::list_some;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::Path;

type FilesByPath = BTreeMap<String, HostFile>;

#[derive(Default)]
pub(super) struct SavedSettings {
    /// The name and addresses of the old machine.
    pub(super) names: NodeNames,
    pub(super) files: FilesByPath,
    pub(super) notes: Vec<String>,
}

/// Returns false if the operator gives the settings up, as for a machine that was compromised.
fn are_wanted(site: &ClusterSite, old: &ReplacedNode) -> Result<bool, OperationError> {
    Ok(site.variable(&old.node, KOPSRUN_KEEP_NODE_SETTINGS)? != Some(false))
}

impl JoinFindings {
    /// Returns why the successor of the living node `old` would lack settings that `old` has now, or
    /// `None` if it would get them all. Refuses if those settings can't be read.
    pub fn find_unsaved_settings(
        &self,
        old: &ReplacedNode,
        state: &ClusterState,
    ) -> PlanResult<Option<OperationError>> {
        let site = &self.context.cx.site;
        let template = &self.context.peer;
        if self.context.is_kubesprays() || !are_wanted(site, old)? {
            return Ok(None);
        }

        let live = state.template_of(&old.node, template.is_control_plane)?;
        if live.files.is_empty() {
            return Err(OperationError::new("a report lacks the settings files").into());
        }
        let own = live.files.clone();
        let mut needed =
            SavedSettings::from_files(site, old, template, own, &template.files)?.files;
        if needed.is_empty() {
            return Ok(None);
        }

        let saved = match SavedSettings::from_newest_set(site, old, template, state).attempt()? {
            Ok(saved) => saved.files,
            Err(why) => return Ok(Some(why)),
        };
        needed.retain(|path, file| {
            saved
                .get(path)
                .is_none_or(|other| other.bytes.expose() != file.bytes.expose())
        });
        if needed.is_empty() {
            return Ok(None);
        }

        let mut lack = format!(
            "no backup set has its own settings in {}",
            list_some(needed.keys())
        );
        let sets = state.newest_sets();
        let cluster = state.expected_cluster()?;
        let newest = sets?.list_sets_of(cluster).pop();
        let mut hints = vec![suggest_command("save them", "kopsrun backup create")];
        if newest.is_some_and(|set| set.missing_hosts.contains(&old.node)) {
            lack += ", and the last backup failed on this host";
            hints.insert(
                0,
                "repair the cause first; each backup that fails there names it".into(),
            );
        }
        Ok(Some(OperationError::new(lack).hints(hints)))
    }
}

impl SavedSettings {
    /// Takes the settings from the newest backup set that has the old node and the template. An
    /// unreadable set gives only a note, because the replacement may be urgent.
    pub(super) fn decide(
        site: &ClusterSite,
        old: &ReplacedNode,
        template: &TemplateNode,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        if !are_wanted(site, old)? {
            return Ok(Self::default());
        }

        let saved = Self::from_newest_set(site, old, template, state).attempt()?;
        Ok(saved.unwrap_or_else(|why| Self {
            notes: vec![format!(
                "settings that only {} had are not restored: {}",
                old.node, why.message
            )],
            ..Self::default()
        }))
    }

    fn from_newest_set(
        site: &ClusterSite,
        old: &ReplacedNode,
        template: &TemplateNode,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let of_old_node = WantedArchive {
            host: old.node.clone(),
            is_worker: !template.is_control_plane,
        };
        let mut of_template = of_old_node.clone();
        if template.host != old.node {
            // If the old node was the only worker, its template is a control-plane node.
            of_template = WantedArchive {
                host: template.host.clone(),
                is_worker: !template.is_on_control_plane(),
            };
        }
        let Some(saved) = state.saved_files(of_old_node, of_template)? else {
            return Ok(Self::default());
        };

        let own = saved.of_old_node.clone();
        let mut settings = Self::from_files(site, old, template, own, &saved.of_template)?;
        if !settings.files.is_empty() {
            let paths: Vec<_> = settings.files.keys().map(String::as_str).collect();
            let note = format!(
                "{} had settings of its own, which come from {}: {} (to leave them out, set `{KOPSRUN_KEEP_NODE_SETTINGS}: false` in the inventory)",
                old.node,
                saved.set,
                paths.join(", ")
            );
            settings.notes.push(note);
            settings.notes.push(format!(
                "programs that only {} had, such as a second runtime, are in no backup set: install them again",
                old.node
            ));
        }
        Ok(settings)
    }

    /// Selects from the old node's `own` files. `usual` are the template's files of the same time.
    fn from_files(
        site: &ClusterSite,
        old: &ReplacedNode,
        template: &TemplateNode,
        own: FilesByPath,
        usual: &FilesByPath,
    ) -> Result<Self, OperationError> {
        let names = HostSubstitution {
            from: old.names(site),
            to: template.identity.clone(),
        };
        let mut files = select_own_files(own, [usual, &template.files], &names);

        let mut notes = Vec::new();
        if !template.has_same_role {
            // A worker's own static pod, such as its load balancer, needs settings that neither the
            // backup set nor this template has.
            let pods = files.keys().filter(|path| path.starts_with(MANIFESTS));
            notes.extend(pods.map(|path| {
                format!(
                    "{} had the static pod {path}, which the new node doesn't get",
                    old.node
                )
            }));
            files.retain(|path, _| !path.starts_with(MANIFESTS));
        }

        let declared = site
            .variable(&old.node, KUBELET_CONFIGURATION)?
            .unwrap_or_default();
        files.retain(|path, file| {
            let versions =
                KubeletVersions::parse(file, usual.get(path), template.files.get(path), &names);
            let Some(versions) = versions else {
                return true;
            };
            let Some(merged) = versions.merge(&declared) else {
                return false;
            };
            file.bytes = Secret::new(versions.format(&merged).into_bytes());
            true
        });

        Ok(Self {
            names: names.from,
            notes,
            files,
        })
    }
}

/// Keeps the settings files that differ from the template's, both in the backup set and now. So a
/// change that was made on all nodes since the backup is not reverted.
fn select_own_files(
    mut files: FilesByPath,
    template: [&FilesByPath; 2],
    names: &HostSubstitution,
) -> FilesByPath {
    files.retain(|path, file| {
        let mut usual = template.iter().filter_map(|files| files.get(path));
        MACHINE_SETTINGS
            .iter()
            .any(|known| Path::new(path).starts_with(known))
            && !belongs_to_control_plane(path)
            && usual.all(|other| {
                compare_file(path, [file.bytes.expose(), other.bytes.expose()], names).is_some()
            })
    });
    files
}

/// Three versions of a kubelet's configuration file, all with the names of the old node.
struct KubeletVersions {
    /// The old node's configuration in the backup set.
    own: Json,
    /// The template's configuration in the same set.
    usual: Json,
    /// The template's current configuration.
    current: Json,
    /// The text of the template's current configuration.
    current_text: String,
}

impl KubeletVersions {
    /// Returns `None` if the file is no kubelet configuration, or the template lacks it.
    fn parse(
        own: &HostFile,
        usual: Option<&HostFile>,
        current: Option<&HostFile>,
        names: &HostSubstitution,
    ) -> Option<Self> {
        let to_old = HostSubstitution {
            from: names.to.clone(),
            to: names.from.clone(),
        };
        let of_template = |file: Option<&HostFile>| {
            Some(to_old.settings(str::from_utf8(file?.bytes.expose()).ok()?))
        };

        let own = settings::parse_document(own.bytes.expose())?;
        if own["kind"] != "KubeletConfiguration" {
            return None;
        }
        let current_text = of_template(current)?;
        Some(Self {
            own,
            usual: settings::parse_document(of_template(usual)?.as_bytes())?,
            current: settings::parse_document(current_text.as_bytes())?,
            current_text,
        })
    }

    /// Returns the current settings, overridden by the keys in which the old node differed, and then
    /// by those that the inventory has `declared`. So no change since the backup is reverted.
    /// Returns `None` if the result equals the current settings.
    fn merge(&self, declared: &Json) -> Option<Json> {
        let own = self.own.as_object()?;
        let usual = self.usual.as_object()?;
        let mut merged = self.current.as_object()?.clone();
        for key in own.keys().chain(usual.keys()) {
            match own.get(key) {
                same if same == usual.get(key) => {}
                Some(value) => drop(merged.insert(key.clone(), value.clone())),
                None => drop(merged.shift_remove(key)),
            }
        }

        let mut merged = Json::Object(merged);
        if declared.is_object() {
            settings::merge_over(&mut merged, declared);
        }
        (merged != self.current).then_some(merged)
    }

    /// Returns the text of the template's file, with the keys changed in which `merged` differs.
    /// All other lines stay, so that the two files differ only in those keys.
    fn format(&self, merged: &Json) -> String {
        let mut text = String::new();
        let mut is_kept = true;
        for line in self.current_text.lines() {
            if let Some((key, _)) = line.split_once(':')
                && line.starts_with(char::is_alphabetic)
            {
                is_kept = merged.get(key) == self.current.get(key);
            }
            if is_kept {
                text.extend([line, "\n"]);
            }
        }

        let mut changed = merged.as_object().cloned().unwrap_or_default();
        changed.retain(|key, value| self.current.get(key) != Some(value));
        if !changed.is_empty() {
            text += &settings::format_document(&Json::Object(changed));
        }
        // Editing by lines fails if the file is JSON, or YAML without one key per line.
        if settings::parse_document(text.as_bytes()).as_ref() == Some(merged) {
            text
        } else {
            settings::format_document(merged)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::certs::test_pki::host_files;

    #[test]
    fn an_old_set_gives_only_the_keys_in_which_the_node_differed() {
        use serde_json::json;
        let versions = || KubeletVersions {
            own: json!({ "maxPods": 150, "cpuManagerPolicy": "static", "serializeImagePulls": true }),
            usual: json!({ "maxPods": 110, "serializeImagePulls": true }),
            current: json!({ "maxPods": 110, "serializeImagePulls": false, "podPidsLimit": 4096 }),
            current_text:
                "# ours\nmaxPods: 110\nserializeImagePulls:   false\npodPidsLimit: 4096\n"
                    .to_owned(),
        };
        let wanted = |pods: u32| json!({ "maxPods": pods, "cpuManagerPolicy": "static", "serializeImagePulls": false, "podPidsLimit": 4096 });

        assert_eq!(versions().merge(&Json::Null), Some(wanted(150)));
        assert_eq!(
            versions().merge(&json!({ "maxPods": 160 })),
            Some(wanted(160))
        );
        assert_eq!(
            versions().format(&wanted(150)),
            "# ours\nserializeImagePulls:   false\npodPidsLimit: 4096\ncpuManagerPolicy: static\nmaxPods: 150\n"
        );
    }

    #[test]
    fn only_what_set_the_node_apart_is_kept() {
        let files = |runtime: &str, kubelet: &str| {
            let runtime = runtime.to_owned();
            let kubelet = kubelet.to_owned();
            host_files(&[
                ("/etc/containerd/config.toml", &runtime),
                ("/etc/cron.d/job", &runtime),
                ("/etc/kubernetes/manifests/etcd.yaml", &runtime),
                ("/etc/default/kubelet", &kubelet),
            ])
        };
        let names = HostSubstitution {
            from: NodeNames::default(),
            to: NodeNames::default(),
        };

        let kept = select_own_files(
            files("gpu", "old"),
            [&files("runc", "old"), &files("runc", "new")],
            &names,
        );
        assert_eq!(
            kept.keys().collect::<Vec<_>>(),
            ["/etc/containerd/config.toml"]
        );
    }
}
