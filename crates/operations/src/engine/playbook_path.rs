//! Where step files are: the operator's own come first, the built-in ones are laid out beside the record of the run.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The step files of this version, by their path in the project.
const BUILT_IN: &[(&str, &str)] = &[
    (
        "playbooks/replace-node.yml",
        include_str!("../../../../playbooks/replace-node.yml"),
    ),
    (
        "roles/etcd_member/defaults/main.yml",
        include_str!("../../../../roles/etcd_member/defaults/main.yml"),
    ),
    (
        "roles/etcd_member/tasks/main.yml",
        include_str!("../../../../roles/etcd_member/tasks/main.yml"),
    ),
    (
        "roles/etcd_member/tasks/prepare.yml",
        include_str!("../../../../roles/etcd_member/tasks/prepare.yml"),
    ),
    (
        "roles/etcd_member/tasks/aside.yml",
        include_str!("../../../../roles/etcd_member/tasks/aside.yml"),
    ),
    (
        "roles/etcd_service/defaults/main.yml",
        include_str!("../../../../roles/etcd_service/defaults/main.yml"),
    ),
    (
        "roles/etcd_service/tasks/stop.yml",
        include_str!("../../../../roles/etcd_service/tasks/stop.yml"),
    ),
    (
        "roles/etcd_service/tasks/start.yml",
        include_str!("../../../../roles/etcd_service/tasks/start.yml"),
    ),
    (
        "roles/etcd_service/tasks/manifest.yml",
        include_str!("../../../../roles/etcd_service/tasks/manifest.yml"),
    ),
    (
        "playbooks/restore-etcd.yml",
        include_str!("../../../../playbooks/restore-etcd.yml"),
    ),
    (
        "roles/etcd_restore/defaults/main.yml",
        include_str!("../../../../roles/etcd_restore/defaults/main.yml"),
    ),
    (
        "roles/etcd_restore/tasks/main.yml",
        include_str!("../../../../roles/etcd_restore/tasks/main.yml"),
    ),
    (
        "roles/etcd_restore/tasks/stop.yml",
        include_str!("../../../../roles/etcd_restore/tasks/stop.yml"),
    ),
    (
        "roles/etcd_restore/tasks/prepare.yml",
        include_str!("../../../../roles/etcd_restore/tasks/prepare.yml"),
    ),
    (
        "roles/etcd_restore/tasks/aside.yml",
        include_str!("../../../../roles/etcd_restore/tasks/aside.yml"),
    ),
    (
        "roles/etcd_restore/tasks/back.yml",
        include_str!("../../../../roles/etcd_restore/tasks/back.yml"),
    ),
    (
        "roles/etcd_restore/tasks/leftovers.yml",
        include_str!("../../../../roles/etcd_restore/tasks/leftovers.yml"),
    ),
    (
        "roles/etcd_restore/tasks/restore.yml",
        include_str!("../../../../roles/etcd_restore/tasks/restore.yml"),
    ),
    (
        "roles/etcd_restore/tasks/control-plane.yml",
        include_str!("../../../../roles/etcd_restore/tasks/control-plane.yml"),
    ),
    (
        "playbooks/add-node.yml",
        include_str!("../../../../playbooks/add-node.yml"),
    ),
    (
        "roles/kubernetes_node/tasks/packages.yml",
        include_str!("../../../../roles/kubernetes_node/tasks/packages.yml"),
    ),
    (
        "roles/kubernetes_node/defaults/main.yml",
        include_str!("../../../../roles/kubernetes_node/defaults/main.yml"),
    ),
    (
        "roles/kubernetes_node/tasks/main.yml",
        include_str!("../../../../roles/kubernetes_node/tasks/main.yml"),
    ),
    (
        "roles/kubernetes_node/tasks/prepare.yml",
        include_str!("../../../../roles/kubernetes_node/tasks/prepare.yml"),
    ),
    (
        "roles/kubernetes_node/tasks/start.yml",
        include_str!("../../../../roles/kubernetes_node/tasks/start.yml"),
    ),
    (
        "roles/kubernetes_node/tasks/join.yml",
        include_str!("../../../../roles/kubernetes_node/tasks/join.yml"),
    ),
    (
        "playbooks/create-cluster.yml",
        include_str!("../../../../playbooks/create-cluster.yml"),
    ),
    (
        "roles/kubeadm_machine/defaults/main.yml",
        include_str!("../../../../roles/kubeadm_machine/defaults/main.yml"),
    ),
    (
        "roles/kubeadm_machine/tasks/main.yml",
        include_str!("../../../../roles/kubeadm_machine/tasks/main.yml"),
    ),
    (
        "roles/kubeadm_machine/tasks/packages.yml",
        include_str!("../../../../roles/kubeadm_machine/tasks/packages.yml"),
    ),
    (
        "roles/kubeadm_machine/tasks/containerd.yml",
        include_str!("../../../../roles/kubeadm_machine/tasks/containerd.yml"),
    ),
    (
        "roles/kubeadm_machine/templates/config.toml.j2",
        include_str!("../../../../roles/kubeadm_machine/templates/config.toml.j2"),
    ),
    (
        "roles/kubeadm_machine/templates/hosts.toml.j2",
        include_str!("../../../../roles/kubeadm_machine/templates/hosts.toml.j2"),
    ),
    (
        "roles/kubernetes_packages/tasks/repository.yml",
        include_str!("../../../../roles/kubernetes_packages/tasks/repository.yml"),
    ),
    (
        "playbooks/remove-node.yml",
        include_str!("../../../../playbooks/remove-node.yml"),
    ),
    (
        "roles/node_leave/defaults/main.yml",
        include_str!("../../../../roles/node_leave/defaults/main.yml"),
    ),
    (
        "roles/node_leave/tasks/main.yml",
        include_str!("../../../../roles/node_leave/tasks/main.yml"),
    ),
    (
        "roles/node_leave/tasks/reset.yml",
        include_str!("../../../../roles/node_leave/tasks/reset.yml"),
    ),
    (
        "playbooks/upgrade-binaries.yml",
        include_str!("../../../../playbooks/upgrade-binaries.yml"),
    ),
    (
        "playbooks/upgrade-kubeadm.yml",
        include_str!("../../../../playbooks/upgrade-kubeadm.yml"),
    ),
    (
        "roles/kubernetes_packages/defaults/main.yml",
        include_str!("../../../../roles/kubernetes_packages/defaults/main.yml"),
    ),
    (
        "roles/kubernetes_packages/tasks/back.yml",
        include_str!("../../../../roles/kubernetes_packages/tasks/back.yml"),
    ),
    (
        "roles/kubernetes_packages/tasks/install.yml",
        include_str!("../../../../roles/kubernetes_packages/tasks/install.yml"),
    ),
    (
        "roles/kubernetes_packages/tasks/kubeadm.yml",
        include_str!("../../../../roles/kubernetes_packages/tasks/kubeadm.yml"),
    ),
    (
        "roles/kubernetes_packages/tasks/main.yml",
        include_str!("../../../../roles/kubernetes_packages/tasks/main.yml"),
    ),
    (
        "roles/kubernetes_packages/tasks/save.yml",
        include_str!("../../../../roles/kubernetes_packages/tasks/save.yml"),
    ),
    (
        "roles/kubernetes_packages/tasks/swap.yml",
        include_str!("../../../../roles/kubernetes_packages/tasks/swap.yml"),
    ),
    (
        "roles/kubernetes_programs/defaults/main.yml",
        include_str!("../../../../roles/kubernetes_programs/defaults/main.yml"),
    ),
    (
        "roles/kubernetes_programs/tasks/main.yml",
        include_str!("../../../../roles/kubernetes_programs/tasks/main.yml"),
    ),
    (
        "roles/kubernetes_programs/tasks/stage.yml",
        include_str!("../../../../roles/kubernetes_programs/tasks/stage.yml"),
    ),
];

/// A step file and where its roles are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepFile {
    pub playbook: PathBuf,
    pub roles: Vec<PathBuf>,
}

impl StepFile {
    fn in_directory(root: &Path, name: &str) -> Self {
        Self {
            // Our own path, or the operator's.
            playbook: root.join("playbooks").join(name),
            roles: vec![root.join("roles")],
        }
    }
}

/// Find a step file. An absolute `name` is the operator's own, with its roles beside it; it may use the built-in ones too.
pub fn locate(own: Option<&Path>, run: &Path, name: &str) -> io::Result<StepFile> {
    let path = Path::new(name);
    if let Some(file) = own.map(|dir| StepFile::in_directory(dir, name))
        && path.is_relative()
        && file.playbook.is_file()
    {
        return Ok(file);
    }
    let root = run.join("steps");
    for (path, content) in BUILT_IN {
        // Our own path, or the operator's.
        let path = root.join(path);
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir)?;
        }
        if fs::read(&path).is_ok_and(|there| there == content.as_bytes()) {
            continue;
        }
        fs::write(&path, content)?;
    }
    // An absolute name stays what it is.
    let mut file = StepFile::in_directory(&root, name);
    if path.is_absolute() {
        file.roles.insert(0, path.with_file_name("roles"));
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_files_are_laid_out_and_own_ones_win() {
        let run = tempfile::tempdir().expect("a directory");
        let file = locate(None, run.path(), "replace-node.yml").expect("laid out");
        assert!(
            file.playbook.is_file() && file.roles[0].join("etcd_member/tasks/main.yml").is_file()
        );
        let own = tempfile::tempdir().expect("a directory");
        fs::create_dir(own.path().join("playbooks")).expect("made");
        fs::write(own.path().join("playbooks/replace-node.yml"), "[]").expect("written");
        let file = locate(Some(own.path()), run.path(), "replace-node.yml").expect("found");
        assert!(file.playbook.starts_with(own.path()));
        // One that is named by its path has its roles beside it, and ours.
        let path = own.path().join("mine.yml");
        let file = locate(None, run.path(), path.to_str().expect("a path")).expect("found");
        assert_eq!(file.playbook, path);
        assert_eq!(file.roles[0], own.path().join("roles"));
        assert!(file.roles[1].join("kubernetes_node").is_dir());
    }
}
