//! Single facts of a host that several operations ask for.

use ipnet::IpNet;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::{KUBE_DIR, MANIFESTS};
use kopsrun_step_engine::OperationError;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The file with the hash of the settings with which kopsrun has installed a machine's packages. It
/// stays after the cluster is created.
pub const PREPARED: &str = "/var/lib/kopsrun/prepared";

/// Reads `/etc/machine-id`, by which Kubernetes identifies the machine of a node.
pub async fn read_machine_id(remote: &RemoteHost) -> Result<String, OperationError> {
    let id = remote.command(&["cat", "/etc/machine-id"]).await?;
    Ok(id.trim().to_owned())
}

/// Returns the hostname in lower case, as a kubelet registers it.
pub async fn read_hostname(remote: &RemoteHost) -> Result<String, OperationError> {
    Ok(remote.command(&["uname", "-n"]).await?.to_ascii_lowercase())
}

/// Returns the CPU architecture as `uname -m` prints it, such as `x86_64`.
pub async fn read_architecture(remote: &RemoteHost) -> Result<String, OperationError> {
    Ok(remote.command(&["uname", "-m"]).await?)
}

/// Returns the IP addresses of all interfaces, including virtual ones, with their prefix lengths.
pub(crate) async fn list_interfaces(remote: &RemoteHost) -> Result<Vec<IpNet>, OperationError> {
    let table = remote.command(&["ip", "-o", "addr"]).await?;
    let interfaces = table.lines().filter_map(|row| {
        let text = row.split_whitespace().nth(3)?;
        // The address of a point-to-point link has no prefix.
        text.parse()
            .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
            .ok()
    });
    Ok(interfaces.collect())
}

/// Returns the addresses of [`list_interfaces`] without the prefix lengths.
pub async fn list_addresses(remote: &RemoteHost) -> Result<Vec<String>, OperationError> {
    let interfaces = list_interfaces(remote).await?;
    Ok(interfaces
        .iter()
        .map(|interface| interface.addr().to_string())
        .collect())
}

/// Returns the name of the network interface that has this address, or `None` if none has it.
pub async fn find_interface(
    remote: &RemoteHost,
    address: &str,
) -> Result<Option<String>, OperationError> {
    let argv = ["ip", "-o", "addr", "show", "to", address];
    let rows = remote.query(&argv).await?.output;
    Ok(rows.split_whitespace().nth(1).map(str::to_owned))
}

/// Returns the sorted paths of the entries of a directory whose names match a shell pattern. The
/// list is empty if the directory is missing.
pub async fn list_matching(
    remote: &RemoteHost,
    directory: &str,
    pattern: &str,
) -> Result<Vec<String>, OperationError> {
    let args =
        serde_json::json!({ "paths": [directory], "patterns": [pattern], "file_type": "any" });
    let outcome = remote
        .run(remote.task("find", args), indexmap::IndexMap::new())
        .await?;
    let files = outcome.data.get("files").and_then(|files| files.as_array());
    let paths = files
        .into_iter()
        .flatten()
        .filter_map(|file| file["path"].as_str());
    let mut paths: Vec<_> = paths.map(str::to_owned).collect();
    paths.sort();
    Ok(paths)
}

/// Returns whether `path` exists. A dangling symbolic link counts as missing.
pub async fn has_path(remote: &RemoteHost, path: &str) -> Result<bool, OperationError> {
    Ok(remote.stat(path).await?.is_some())
}

/// Maps each path to that path with links resolved, also if it is missing. A rename onto a link
/// would replace the link, and leave its target as it was.
pub async fn resolve_paths(
    remote: &RemoteHost,
    paths: Vec<String>,
) -> Result<BTreeMap<String, String>, OperationError> {
    let mut argv = vec!["realpath", "-m", "--"];
    argv.extend(paths.iter().map(String::as_str));
    let output = remote.command(&argv).await?;
    let resolved = output.lines().map(str::to_owned);
    Ok(paths.into_iter().zip(resolved).collect())
}

/// Returns the SHA-256 of each of the files that exists, in hexadecimal, by path.
pub async fn read_checksums(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<BTreeMap<String, String>, OperationError> {
    // coreutils takes six times as long as OpenSSL, and programs are large.
    for program in [&["openssl", "sha256", "-r"][..], &["sha256sum"]] {
        let sums = remote.query(&[program, paths].concat()).await?.output;
        let rows = sums
            .lines()
            .filter_map(|row| Some((row.get(66..)?.to_owned(), row.get(..64)?.to_owned())));
        let sums: BTreeMap<_, _> = rows.collect();
        if !sums.is_empty() {
            return Ok(sums);
        }
    }
    Ok(BTreeMap::new())
}

/// Returns the version of each of the packages that is installed, by name.
pub async fn read_package_versions(
    remote: &RemoteHost,
    names: &[&str],
) -> Result<BTreeMap<String, String>, OperationError> {
    let deb = [
        &[
            "dpkg-query",
            "-W",
            "-f",
            r"${db:Status-Status} ${Package} ${Version}\n",
        ],
        names,
    ]
    .concat();
    let rpm = [
        &[
            "rpm",
            "-q",
            "--qf",
            r"installed %{NAME} %{VERSION}-%{RELEASE}\n",
        ],
        names,
    ]
    .concat();

    let (deb, rpm) = tokio::try_join!(remote.query(&deb), remote.query(&rpm))?;
    let rows = deb.output.lines().chain(rpm.output.lines());
    let installed = rows.filter_map(|row| row.strip_prefix("installed ")?.split_once(' '));
    Ok(installed
        .map(|(name, version)| (name.to_owned(), version.to_owned()))
        .collect())
}

/// Returns the sorted names of the packages that have installed any of these files.
pub async fn find_owning_packages(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<Vec<String>, OperationError> {
    let deb = [&["dpkg-query", "-S"], paths].concat();
    let rpm = [&["rpm", "-qf", "--qf", r"%{NAME}: \n"], paths].concat();
    let (deb, rpm) = tokio::try_join!(remote.query(&deb), remote.query(&rpm))?;

    // Both also print sentences about diversions, and about files without a package.
    let is_name = |name: &&str| {
        name.starts_with(|letter: char| letter.is_ascii_alphanumeric())
            && name
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || "+-._".contains(letter))
    };
    let rows = deb.output.lines().chain(rpm.output.lines());
    let names: BTreeSet<_> = rows
        .filter_map(|row| Some(row.split_once(':')?.0))
        .filter(is_name)
        .map(str::to_owned)
        .collect();
    Ok(names.into_iter().collect())
}

/// Returns the last lines that a unit's own processes have logged, the newest first. They serve
/// only as hints, so the list is empty if they can't be read.
pub async fn read_unit_log(remote: &RemoteHost, unit: &str) -> Vec<String> {
    let selector = format!("_SYSTEMD_UNIT={unit}");
    let argv = [
        "journalctl",
        &selector,
        "-q",
        "-r",
        "-n",
        "200",
        "-o",
        "cat",
        "--no-pager",
    ];
    let log = remote.command(&argv).await.unwrap_or_default();
    log.lines().map(|line| format!("{line:.500}")).collect()
}

/// Returns those of the absolute `paths` that are a file or a directory with content.
pub async fn list_with_data(
    remote: &RemoteHost,
    paths: &BTreeSet<String>,
) -> Result<BTreeSet<String>, OperationError> {
    // A missing path makes `find` fail too, so its exit status says nothing. The root directory is
    // always found, so it shows that `find` has worked.
    let mut argv = vec!["find", "-H", "/"];
    // `find` could take any other word for an expression.
    argv.extend(
        paths
            .iter()
            .map(String::as_str)
            .filter(|path| path.starts_with('/')),
    );
    argv.extend(r"-maxdepth 0 -type d,f ! -empty -printf =%p\n".split(' '));
    let output = remote.query(&argv).await?.output;

    let found = output.lines().filter_map(|line| line.strip_prefix('='));
    let found: BTreeSet<_> = found.map(str::to_owned).collect();
    if !found.contains("/") {
        let host = &remote.name;
        return Err(OperationError::new(format!(
            "the hostPath volumes on {host} can't be checked for data: `find` has failed"
        ))
        .hint(format!(
            "install GNU findutils on {host}, then run this command again"
        )));
    }
    Ok(found)
}

/// Returns those of `paths` that are on a network file system. Other hosts may see the same files.
pub async fn list_on_network(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<Vec<String>, OperationError> {
    /// The beginnings of their names in the output of `stat -f`.
    const FILE_SYSTEMS: [&str; 5] = ["nfs", "cifs", "smb", "ceph", "fuse"];

    let argv = [&["stat", "-f", "-c", "%T %n", "--"], paths].concat();
    let rows = remote.query(&argv).await?.output;
    let shared = rows.lines().filter_map(|row| {
        let (kind, path) = row.split_once(' ')?;
        let is_shared = FILE_SYSTEMS.iter().any(|known| kind.starts_with(known));
        is_shared.then(|| path.to_owned())
    });
    Ok(shared.collect())
}

/// Returns the directories that `kubeadm reset` empties, if they are on a network file system.
pub async fn list_shared_directories(remote: &RemoteHost) -> Result<Vec<String>, OperationError> {
    let certificates = ["pki", "ssl"].map(|name| format!("{KUBE_DIR}/{name}"));
    let paths = ["/", KUBE_DIR, MANIFESTS, &certificates[0], &certificates[1]];
    let mut shared = list_on_network(remote, &paths).await?;
    // A machine without a disk has everything on the network, and shares none of it.
    if shared.iter().any(|path| path == "/") {
        shared.clear();
    }
    Ok(shared)
}
