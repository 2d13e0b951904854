//! Finds the command of a kubeadm node's kubelet, and the files that its flags and settings name. A
//! backup set has those, so that a rebuilt node can keep its flags.

use kopsrun_backup::ComponentConfig;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::{KUBEADM_FLAGS, KUBEADM_KUBELET_CONFIG};
use kopsrun_facts::settings;
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_step_engine::{OperationError, host_files};
use std::collections::{BTreeMap, BTreeSet};

/// The directory of a node's archive below which the files are stored, each with its whole path. No
/// restore of certificates writes them.
pub(super) const ARCHIVE_DIR: &str = "/kopsrun/kubelet-files";

/// The kubelet's unit as kubeadm's packages configure it. A set has only the operator's drop-ins.
const UNIT_TEXT: &str = "ExecStart=/usr/bin/kubelet $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS\n";
const DROP_INS: &str = "/etc/systemd/system/kubelet.service.d";
const VARIABLE_FILES: [&str; 3] = [
    KUBEADM_FLAGS,
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
];

/// Each flag that names a file, with the setting that does the same.
const FILE_SETTINGS: [(&str, &str); 4] = [
    ("tls-cert-file", "/tlsCertFile"),
    ("tls-private-key-file", "/tlsPrivateKeyFile"),
    ("client-ca-file", "/authentication/x509/clientCAFile"),
    ("resolv-conf", "/resolvConf"),
];
/// The beginnings of paths that belong to the machine, or that kubeadm writes.
const OF_MACHINE: [&str; 4] = [
    "/run/",
    "/dev/",
    "/etc/resolv.conf",
    "/etc/kubernetes/pki/ca.crt",
];
/// The limit on the files of one node together, in bytes. Keys and settings are far smaller.
const MAX_BYTES: usize = 2 << 20;

/// Returns true for a file that is a part of the kubelet's command or settings.
pub(super) fn is_kubelet_setting(path: &str) -> bool {
    path == KUBEADM_KUBELET_CONFIG || VARIABLE_FILES.contains(&path) || is_drop_in(path, DROP_INS)
}

fn is_drop_in(path: &str, directory: &str) -> bool {
    std::path::Path::new(path).starts_with(directory) && path.strip_suffix(".conf").is_some()
}

/// Returns the command of a node's kubelet, or `None` if `files` are not those of a kubeadm node.
pub(super) fn read_kubelet(files: &BTreeMap<&str, &[u8]>) -> Option<ComponentConfig> {
    files.get(KUBEADM_FLAGS)?;
    let read = |path: &str| Some(String::from_utf8_lossy(files.get(path)?).into_owned());

    let drop_ins = files.keys().filter(|path| is_drop_in(path, DROP_INS));
    let drop_ins: Vec<_> = drop_ins.filter_map(|path| read(path)).collect();
    let unit = UNIT_TEXT.to_owned() + &drop_ins.join("\n");
    let variables: Vec<_> = VARIABLE_FILES.into_iter().filter_map(read).collect();
    ComponentConfig::from_unit(&unit, &variables, "kubelet")
}

/// Returns the files that the `command` and the configuration `documents` name.
fn list_named_files(command: &ComponentConfig, documents: &[&[u8]]) -> BTreeSet<String> {
    let documents = documents.iter().copied();
    let documents: Vec<_> = documents.filter_map(settings::parse_document).collect();

    let mut paths = BTreeSet::new();
    for (flag, setting) in FILE_SETTINGS {
        let values = documents.iter().filter_map(|one| one.pointer(setting));
        let values = values.filter_map(|value| value.as_str());
        paths.extend(values.chain(command.flag(flag)).map(str::to_owned));
    }
    paths.retain(|path| {
        HostPath::new(path).is_some() && !OF_MACHINE.iter().any(|start| path.starts_with(start))
    });
    paths
}

/// Reads the files that the node's kubelet names. Returns each with its path in the archive.
pub(super) async fn read_named_files(
    remote: &RemoteHost,
) -> Result<Vec<(String, Vec<u8>)>, OperationError> {
    let paths = [&VARIABLE_FILES[..], &[DROP_INS, KUBEADM_KUBELET_CONFIG]].concat();
    let own = host_files::files(remote, &paths).await?;
    let own = own.iter();
    let own: BTreeMap<&str, &[u8]> = own
        .map(|(path, file)| (path.as_str(), file.bytes.expose().as_slice()))
        .collect();
    let Some(command) = read_kubelet(&own) else {
        return Ok(Vec::new());
    };

    let mut files = BTreeMap::new();
    if let Some(directory) = command.flag("config-dir").and_then(HostPath::new) {
        let found = host_files::files(remote, &[&directory]).await?.into_iter();
        let found = found.filter(|(path, _)| is_drop_in(path, &directory));
        files.extend(found.map(|(path, file)| (path, file.bytes.expose().clone())));
    }

    let mut documents: Vec<&[u8]> = files.values().map(Vec::as_slice).collect();
    documents.extend(own.get(KUBEADM_KUBELET_CONFIG));
    for path in list_named_files(&command, &documents).into_iter().take(100) {
        let content = remote.read(&path).await;
        let content = content.map_err(|error| OperationError::from_host_io(&remote.name, error))?;
        files.extend(content.map(|content| (path, content.expose().clone())));
    }

    if files.values().map(Vec::len).sum::<usize>() > MAX_BYTES {
        let why = format!("they are larger than {} MiB", MAX_BYTES >> 20);
        return Err(OperationError::new(why));
    }
    files.retain(|path, _| HostPath::new(path).is_some());
    let files = files.into_iter();
    Ok(files
        .map(|(path, content)| (format!("{ARCHIVE_DIR}{path}"), content))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kubelet_has_the_flags_of_kubeadm_and_of_the_operator() {
        let list_flags = |path: &str, text: &str| {
            let files = [
                (KUBEADM_FLAGS, &b"KUBELET_KUBEADM_ARGS=\"--v=2\"\n"[..]),
                (path, text.as_bytes()),
            ];
            let flags = read_kubelet(&files.into()).expect("a kubelet").flags;
            let flags = flags.iter().map(|(name, value)| format!("{name}={value}"));
            flags.collect::<Vec<_>>()
        };

        let variable = "KUBELET_EXTRA_ARGS=--max-pods=50";
        assert_eq!(
            list_flags("/etc/default/kubelet", variable),
            ["v=2", "max-pods=50"]
        );
        let drop_in = format!("{DROP_INS}/20-own.conf");
        let text = format!("[Service]\nEnvironment={variable}");
        assert_eq!(list_flags(&drop_in, &text), ["v=2", "max-pods=50"]);
    }
}
