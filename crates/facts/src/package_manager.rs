//! Checks whether a machine's package manager is busy, and which packages it can install.

use crate::proxy;
use crate::urls::hide_logins;
use kopsrun_cluster::{ReleaseVersion, RemoteHost, quote};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use kopsrun_step_engine::{OperationError, WaitControl};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The longest wait for the package manager's lock. The roles give apt and dnf the same timeout, in
/// case another process takes the lock after this wait.
const LOCK_LIMIT: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_secs(2);
/// The default of `kube_package_repository`.
pub(crate) const REPOSITORY: &str = "https://pkgs.k8s.io/core:/stable:";

/// A script that prints a process that holds a lock of apt, dpkg, dnf or rpm. The locks of dnf 4
/// are files with a process ID.
const FIND_HOLDER: &str = r#"for pid in $(awk '$(NF-3) > 0 {print "/proc/" $(NF-3) "/fd"}' /proc/locks | sort -u | xargs -r ls -l /dev/null 2>/dev/null |
  awk -F/ '/:$/ {pid = $3} / \/var\/(lib\/(dpkg|apt\/lists)|cache\/apt\/archives)\/lock|\/\.rpm\.lock$|\/rpmtransaction\.lock$/ {print pid}'
  awk 1 /var/lib/dnf/*_lock.pid /var/cache/dnf/*_lock.pid 2>/dev/null); do
  name=$(cat "/proc/$pid/comm" 2>/dev/null) && echo "$name (process $pid)" && break
done
exit 0"#;

/// A script that prints the version of containerd that the machine has, or would get as `$package`.
/// With dnf it may print `none` or a conflict. With apt it reports no failure, because apt's lists
/// may be old or missing.
const FIND_CONTAINERD: &str = r#"export LC_ALL=C
if systemctl cat containerd.service >/dev/null 2>&1; then
  containerd --version | cut -d' ' -f3
elif [ -e /etc/debian_version ]; then
  case $package in *=*) echo "${package#*=}" ;; *) apt-cache policy "$package" | sed -n 's/^ *Candidate: \([0-9]*:\)\?\([0-9]\)/\2/p' ;; esac
else
  found=$(dnf -qy repoquery --qf '%{version}\n' "$package") || exit
  [ -n "$found" ] || found=$(dnf -qy repoquery --qf '%{version}\n' --whatprovides "$package") || exit
  dnf -q --assumeno install "$package" 2>&1 | grep -m 1 -E '^ *Problem' || echo "${found:-none}" | sort -V | tail -n 1
fi"#;

/// A script that prints the error that `apt-get update` would give for a source that is gone or
/// whose key has expired, if the other sources lack one of the packages `$needed`. It runs no hooks,
/// and downloads package lists only after such an error.
const TRY_APT_SOURCES: &str = r#"[ -e /etc/debian_version ] || exit 0
export LC_ALL=C
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
own="-c $work/settings -o Dir::State::Lists=$work/lists -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache="
update() {
  printf '#clear %s;\n' APT::Update "$@" >"$work/settings"
  rm -rf "$work/lists" && mkdir "$work/lists"
  apt-get -qq $own -o Acquire::Retries=0 -o Acquire::http::Timeout=20 -o Acquire::Languages=none update >"$work/said" 2>&1
}
! update Acquire::IndexTargets || exit 0
update
for package in $needed; do
  [ "$(apt-cache $own madison "$package")" ] || { grep -m 1 '^E:' "$work/said"; break; }
done
exit 0"#;

/// A script that prints `versions`, followed by the versions of kubeadm in the repository at
/// `$url`.
///
/// It uses the package manager, so that the same proxy and certificates apply as in the
/// installation. It prints nothing if a mirror has only a compressed package list.
const ASK_REPOSITORY: &str = r#"work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if [ -e /etc/debian_version ]; then
  get() { /usr/lib/apt/apt-helper -o APT::Sandbox::User=root -o Acquire::Retries=0 -o Acquire::http::Timeout=20 download-file "$url/deb/$1" "$work/$1"; }
  get InRelease >/dev/null 2>&1 || get Release >/dev/null || exit
  ! get Packages >/dev/null 2>&1 || echo versions $(sed -n '/^Package: kubeadm$/,/^$/s/^Version: \([^-]*\).*/\1/p' "$work/Packages")
else
  found=$(dnf -q --setopt=cachedir="$work" --setopt=system_cachedir="$work" --setopt=timeout=20 --setopt=retries=1 --repofrompath="asked,$url/rpm/" \
    --repo=asked --setopt=asked.skip_if_unavailable=False --setopt='disable_excludes=all,*' repoquery --qf '%{version}\n' kubeadm) || exit
  echo versions $found
fi"#;

/// A script like [`ASK_REPOSITORY`] for all sources that the machine lists. A broken source doesn't
/// hide the others.
const ASK_OWN_SOURCES: &str = r#"if [ -e /etc/debian_version ]; then
  apt-get -qq -o Acquire::Retries=0 -o Acquire::http::Timeout=20 update >/dev/null 2>&1
  echo versions $(apt-cache madison kubeadm | awk '{print $3}')
else
  echo versions $(dnf -qy --setopt='*.skip_if_unavailable=True' --setopt='disable_excludes=all,*' repoquery --qf '%{version}\n' kubeadm)
fi"#;

/// A script that prints the URLs in the machine's sources that end like those of Kubernetes:
/// `…/v1.34/deb`. It skips URLs with a password. It also skips those without TLS, because the
/// signing key of another minor version is downloaded from there.
const FIND_REPOSITORY: &str = r#"grep -hsv '^[[:space:]]*#' /etc/apt/sources.list /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources /etc/yum.repos.d/*.repo |
  grep -oE 'https://[A-Za-z0-9._:/~-]+/v1\.[0-9]+/(deb|rpm)' | grep -viE 'cri-?o'
exit 0"#;

/// Waits while another program installs packages, as unattended-upgrades does daily. Without the
/// wait, `apt-get update` and downloads would fail at once.
///
/// # Errors
/// The package manager is still busy after ten minutes.
pub async fn wait_until_free(
    remote: &RemoteHost,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let probe = || async {
        let holder = remote.script(FIND_HOLDER).await?;
        Ok(if holder.is_empty() {
            Ok(())
        } else {
            Err(format!("{holder:.60} has its lock"))
        })
    };
    let what = format!("the package manager of {}", remote.name);
    let on_timeout = |why| {
        OperationError::new(format!(
            "{what} is still busy after {} s: {why}",
            LOCK_LIMIT.as_secs()
        ))
        .hint("let that process finish, then run this command again")
    };
    wait.until(&what, PAUSE, LOCK_LIMIT, probe, on_timeout)
        .await
}

/// Returns `kube_package_repository` without a trailing slash. An empty string means that the
/// machine's own sources provide Kubernetes.
pub fn read_repository(site: &ClusterSite, host: &str) -> Result<String, OperationError> {
    let url = match site.variable(host, variables::KUBE_PACKAGE_REPOSITORY)? {
        None => REPOSITORY.to_owned(),
        Some(serde_json::Value::String(url)) => url,
        Some(other) => return Err(variables::KUBE_PACKAGE_REPOSITORY.refuse(&other, "a URL")),
    };
    Ok(url.trim_end_matches('/').to_owned())
}

/// A repository with a directory for each minor version of Kubernetes, as a URL.
#[derive(Debug, Clone)]
pub enum KubernetesRepository {
    /// The result of [`read_repository`]. It may have a password.
    Declared(String),
    /// The result of [`find_listed_repository`].
    Listed(String),
}

impl KubernetesRepository {
    pub fn url(&self) -> &str {
        let (Self::Declared(url) | Self::Listed(url)) = self;
        url
    }

    /// Returns a name that has no secret, and that tells the repositories of one host apart.
    pub fn public_name(&self) -> &str {
        match self {
            Self::Declared(_) => "kube_package_repository",
            Self::Listed(url) => url,
        }
    }
}

/// The containerd that a machine has, or would get from its package sources.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerdOffer {
    /// Holds `None` if the version can't be known before the installation.
    Version(Option<ReleaseVersion>),
    Missing,
    /// Holds dnf's sentence about the packages that conflict.
    Conflict(String),
}

impl ContainerdOffer {
    /// Asks a machine with apt or dnf, which would install containerd as `package`.
    pub async fn read(
        site: &ClusterSite,
        remote: &RemoteHost,
        package: &str,
    ) -> Result<Self, OperationError> {
        let script = format!("package={}\n{FIND_CONTAINERD}", quote(package));
        let answer = ask(site, remote, "its package sources", &script).await?;
        Ok(match answer.as_str() {
            "none" => Self::Missing,
            problem if problem.contains("Problem") => {
                Self::Conflict(format!("{:.300}", problem.trim()))
            }
            version => Self::Version(ReleaseVersion::parse(version)),
        })
    }

    /// Returns the version, or `None` if it can't be known before the installation.
    ///
    /// # Errors
    /// The machine has no containerd, and dnf finds none or can't install it.
    pub fn require_version(
        &self,
        host: &str,
        package: &str,
    ) -> Result<Option<ReleaseVersion>, OperationError> {
        match self {
            Self::Version(version) => Ok(*version),
            Self::Missing => Err(OperationError::new(format!("{host}: no package source offers {package}"))
                .hint("Red Hat's systems have it in Docker's repository: curl -fsSL -o /etc/yum.repos.d/docker-ce.repo https://download.docker.com/linux/rhel/docker-ce.repo")),
            Self::Conflict(problem) => Err(OperationError::new(format!("{host}: dnf can't install {package}: {problem}"))
                .hint(format!("remove the packages that conflict with it, often podman, buildah and runc; to see them there: dnf install {package}"))),
        }
    }
}

/// Returns the name of the host's package of containerd, or `None` if it gets another runtime.
pub fn read_containerd_package(
    site: &ClusterSite,
    host: &str,
) -> Result<Option<String>, OperationError> {
    let named = site.variable(host, variables::CONTAINER_RUNTIME_PACKAGES)?;
    let mut names = named
        .unwrap_or_else(|| vec!["containerd".to_owned()])
        .into_iter();
    Ok(names.find(|name| name.starts_with("containerd")))
}

/// A source of a machine that makes `apt-get update` fail.
#[derive(Debug, Serialize, Deserialize)]
pub struct BrokenSource {
    /// The message of apt. It is not recorded, because its URL may have a token.
    #[serde(skip)]
    message: String,
}

impl BrokenSource {
    /// Returns the first broken source, or `None` if the others have the packages of a node, or the
    /// machine has no apt.
    pub async fn find(
        site: &ClusterSite,
        remote: &RemoteHost,
    ) -> Result<Option<Self>, OperationError> {
        let host = &remote.name;
        let mut needed = vec!["openssl".to_owned()];
        needed.extend(read_containerd_package(site, host)?);
        if read_repository(site, host)?.is_empty() {
            needed.push("kubeadm".to_owned());
        }
        let names = needed.iter().filter_map(|name| name.split('=').next());
        let names = quote(&names.collect::<Vec<_>>().join(" "));

        let script = format!("needed={names}\n{TRY_APT_SOURCES}");
        let answer = ask(site, remote, "its package sources", &script).await?;
        Ok(answer.strip_prefix("E: ").map(|message| Self {
            message: message.to_owned(),
        }))
    }

    pub fn to_refusal(&self, host: &str) -> OperationError {
        OperationError::new(format!(
            "{host}: apt-get update fails: {:.300}",
            self.message
        ))
        .hint("correct or remove that source in /etc/apt/sources.list or /etc/apt/sources.list.d")
    }
}

/// Refuses a version that is not among those that `kube_package_repository` has `offered`.
pub fn require_offered(
    host: &str,
    version: ReleaseVersion,
    offered: &BTreeSet<ReleaseVersion>,
) -> Result<(), OperationError> {
    if offered.contains(&version) {
        return Ok(());
    }

    let newest = offered.iter().rev().take(12);
    let others: Vec<_> = newest.map(ToString::to_string).collect();
    let hint = if others.is_empty() {
        "check `kube_version`".to_owned()
    } else {
        format!(
            "set `kube_version` to one that it has: {}",
            others.join(", ")
        )
    };
    Err(OperationError::new(format!(
        "{host}: `kube_package_repository` has no Kubernetes {version}"
    ))
    .hint(hint))
}

/// Returns the versions that a Kubernetes repository has in the directory for the minor version of
/// `version`, or `None` if its package list can't be read. `what` names the repository in a
/// failure.
pub async fn list_repository(
    site: &ClusterSite,
    remote: &RemoteHost,
    repository: &str,
    what: &str,
    version: ReleaseVersion,
) -> Result<Option<BTreeSet<ReleaseVersion>>, OperationError> {
    let url = quote(&format!(
        "{repository}/v{}.{}",
        version.major, version.minor
    ));
    let answer = ask(site, remote, what, &format!("url={url}\n{ASK_REPOSITORY}")).await?;
    Ok(parse_versions(&answer))
}

/// Refreshes the machine's package lists, and returns the versions of Kubernetes in them.
pub async fn list_own_sources(
    site: &ClusterSite,
    remote: &RemoteHost,
) -> Result<BTreeSet<ReleaseVersion>, OperationError> {
    let answer = ask(site, remote, "its package sources", ASK_OWN_SOURCES).await?;
    Ok(parse_versions(&answer).unwrap_or_default())
}

fn parse_versions(answer: &str) -> Option<BTreeSet<ReleaseVersion>> {
    let words = answer.strip_prefix("versions")?.split_whitespace();
    Some(words.filter_map(ReleaseVersion::parse).collect())
}

/// Returns the Kubernetes repository that the machine lists, without the directory of its minor
/// version.
pub async fn find_listed_repository(remote: &RemoteHost) -> Result<Option<String>, OperationError> {
    let urls = remote.script(FIND_REPOSITORY).await?;
    let mut repositories = urls
        .lines()
        .filter_map(|url| Some(url.rsplit_once("/v1.")?.0));
    let is_url = |url: &&str| {
        url.starts_with("https://")
            && url
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "._:/~-".contains(c))
    };
    Ok(repositories.find(is_url).map(str::to_owned))
}

/// Runs a script with the host's proxy settings. `what` names the package source in a failure.
async fn ask(
    site: &ClusterSite,
    remote: &RemoteHost,
    what: &str,
    script: &str,
) -> Result<String, OperationError> {
    let environment = proxy::for_packages(site, &remote.name)?;
    let has_proxy = !environment.is_empty();
    let answer = remote.script_with(&environment, script).await;
    answer.map_err(|why| explain_failure(&remote.name, what, why.program_output(), has_proxy))
}

/// Picks the line with the cause from the `output` of apt or dnf, and hides the logins in its URLs.
fn explain_failure(host: &str, what: &str, output: &str, has_proxy: bool) -> OperationError {
    let is_cause = |line: &&str| line.contains("Failed to fetch") || line.contains("Curl error");
    let line = output.lines().find(is_cause).or(output.lines().next_back());
    let line = line.unwrap_or_default().trim_start_matches("E: ").trim();
    let line = hide_logins(line);

    let hint = if has_proxy {
        "check `http_proxy`, `https_proxy` and `no_proxy`"
    } else {
        "behind a proxy, set `http_proxy` and `https_proxy`; without a network, set `kube_bundle`"
    };
    OperationError::new(format!("{host}: it can't read {what}: {line:.300}")).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_version_is_refused_with_those_that_the_repository_has() {
        let offered = parse_versions("versions 1.35.0 1.35.1").expect("versions");
        let require = |text| {
            let version = ReleaseVersion::parse(text).expect("a version");
            require_offered("node1", version, &offered)
        };

        assert_eq!(require("1.35.1"), Ok(()));
        let refusal = require("1.35.2").expect_err("a refusal");
        assert!(refusal.to_line().ends_with("1.35.1, 1.35.0"), "{refusal:?}");
    }

    #[test]
    fn a_failed_download_is_named_without_its_password() {
        let output =
            "E: Failed to fetch https://ops:hunter2@mirror/Release 401\nE: Download Failed";
        let explain = |has_proxy| explain_failure("node1", "its sources", output, has_proxy);

        assert_eq!(
            explain(false).message,
            "node1: it can't read its sources: Failed to fetch https://***@mirror/Release 401"
        );
        assert!(explain(false).to_line().contains("set `kube_bundle`"));
        assert!(explain(true).to_line().contains("`no_proxy`"));
    }
}
