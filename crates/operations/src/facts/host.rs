//! Single facts of a host that several operations ask for.

use crate::engine::StepFailure;
use ipnet::IpNet;
use kopsrun_cluster::RemoteHost;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Has the hash of the settings with which kopsrun has installed the packages of a machine. It outlives a creation.
pub(crate) const PREPARED: &str = "/var/lib/kopsrun/prepared";

/// Kubernetes knows the machines of its nodes by it.
pub(crate) async fn read_machine_id(remote: &RemoteHost) -> Result<String, StepFailure> {
    let id = remote.command(&["cat", "/etc/machine-id"]).await?;
    Ok(id.trim().to_owned())
}

/// In lower case, as a kubelet registers it.
pub(crate) async fn read_hostname(remote: &RemoteHost) -> Result<String, StepFailure> {
    Ok(remote.command(&["uname", "-n"]).await?.to_ascii_lowercase())
}

/// As `uname -m` prints it: `x86_64`.
pub(crate) async fn read_architecture(remote: &RemoteHost) -> Result<String, StepFailure> {
    Ok(remote.command(&["uname", "-m"]).await?)
}

/// The IP addresses of all interfaces, the virtual ones too, each with the length of its network's prefix.
pub(crate) async fn list_interfaces(remote: &RemoteHost) -> Result<Vec<IpNet>, StepFailure> {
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

/// [`list_interfaces`] without the prefixes.
pub(crate) async fn list_addresses(remote: &RemoteHost) -> Result<Vec<String>, StepFailure> {
    let interfaces = list_interfaces(remote).await?;
    Ok(interfaces
        .iter()
        .map(|one| one.addr().to_string())
        .collect())
}

/// The paths of the entries of a directory whose names match a shell pattern, sorted. Empty if the directory is missing.
pub(crate) async fn list_matching(
    remote: &RemoteHost,
    directory: &str,
    pattern: &str,
) -> Result<Vec<String>, StepFailure> {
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
    let mut paths = Vec::from_iter(paths.map(str::to_owned));
    paths.sort();
    Ok(paths)
}

/// Whether `path` exists. A link that leads nowhere doesn't.
pub(crate) async fn has_path(remote: &RemoteHost, path: &str) -> Result<bool, StepFailure> {
    Ok(remote.stat(path).await?.is_some())
}

/// The SHA-256 of those files that exist, in hexadecimal, by path.
pub(crate) async fn read_checksums(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<BTreeMap<String, String>, StepFailure> {
    // coreutils takes six times as long as OpenSSL, and programs are large.
    for program in [&["openssl", "sha256", "-r"][..], &["sha256sum"]] {
        let sums = remote.query(&[program, paths].concat()).await?.output;
        let rows = sums
            .lines()
            .filter_map(|row| Some((row.get(66..)?.to_owned(), row.get(..64)?.to_owned())));
        let sums = BTreeMap::from_iter(rows);
        if !sums.is_empty() {
            return Ok(sums);
        }
    }
    Ok(BTreeMap::new())
}

/// The versions of those packages that are installed, by name.
pub(crate) async fn read_package_versions(
    remote: &RemoteHost,
    names: &[&str],
) -> Result<BTreeMap<String, String>, StepFailure> {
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

/// The names of the packages that have installed any of these files, sorted.
pub(crate) async fn find_owning_packages(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<Vec<String>, StepFailure> {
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
    let names = rows
        .filter_map(|row| Some(row.split_once(':')?.0))
        .filter(is_name);
    Ok(Vec::from_iter(std::collections::BTreeSet::from_iter(
        names.map(str::to_owned),
    )))
}

/// The last lines that a unit's own processes have logged, the newest first. For hints, so it is empty if they can't be read.
pub(crate) async fn read_unit_log(remote: &RemoteHost, unit: &str) -> Vec<String> {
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
