//! Starts and stops the temporary API server. It uses none of the cluster's own flags, because they
//! lead to the cluster's etcd, webhooks and logs.

use super::ApiDrillError;
use super::credentials::DrillCredentials;
use super::etcd_directory::EtcdDirectory;
use super::find_program::ApiServerProgram;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::KernelState;
use kopsrun_cluster::quote;
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, pause};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const ANSWER_LIMIT: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_millis(300);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The memory that is required for an empty etcd, in bytes. The API server needs a third of it, and
/// the rest is a margin for a node that serves a cluster.
const BASE_MEMORY: u64 = 768 << 20;
const ENCRYPTION_FILE: &str = "encryption.yaml";

/// An egress selector that leads to a socket on which nothing listens. It blocks all calls to
/// webhooks (admission and conversion), aggregated APIs, kubelets and pods.
const NO_EGRESS: &str = "apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
- {name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {uds: {udsName: no-egress}}}}
- {name: controlplane, connection: {proxyProtocol: HTTPConnect, transport: {uds: {udsName: no-egress}}}}
";

const FLAGS: &[&str] = &[
    "--etcd-servers=unix://client:1",
    "--bind-address=127.0.0.1",
    // The API server must advertise an address. This one is reserved for documentation.
    "--advertise-address=192.0.2.1",
    "--endpoint-reconciler-type=none",
    "--service-cluster-ip-range=10.96.0.0/12",
    "--egress-selector-config-file=egress.yaml",
    "--cert-dir=.",
    "--tls-cert-file=api.crt",
    "--tls-private-key-file=api.key",
    "--client-ca-file=ca.crt",
    "--anonymous-auth=false",
    "--authorization-mode=AlwaysAllow",
    "--service-account-issuer=kopsrun-drill",
    "--service-account-key-file=api.crt",
    "--service-account-signing-key-file=api.key",
    // Every read must come from etcd, and a second copy of the data would waste memory.
    "--watch-cache=false",
    // Deleted objects are read from the history.
    "--etcd-compaction-interval=0",
    "--enable-priority-and-fairness=false",
    "--profiling=false",
];

/// A script that runs its arguments, and cleans up if the controller was killed. A live controller
/// keeps creating `api.alive`. The OOM killer chooses the program first.
///
/// This is a shell script because it must outlive the agent.
const SUPERVISE: &str = "echo 1000 >/proc/self/oom_score_adj; \
    { nice -n 19 \"$@\"; echo $? >api.ended; } & \
    while rm api.alive; do sleep 60; done; d=$(pwd -P); cd /; \
    for p in /proc/[0-9]*; do [ \"$(readlink $p/cwd)\" != \"$d\" ] || kill -KILL ${p#/proc/}; done; rm -rf \"$d\"";

/// Lists the admission plugins to disable in this minor version. An API server writes some objects
/// of its own at start, and exits if the cluster's admission rules refuse them.
pub(super) fn list_disabled_plugins(minor: u32) -> Vec<&'static str> {
    let plugins = [
        (0, "MutatingAdmissionWebhook"),
        (0, "ValidatingAdmissionWebhook"),
        (26, "ValidatingAdmissionPolicy"),
        (32, "MutatingAdmissionPolicy"),
    ];
    let known = plugins.iter().filter(|(since, _)| minor >= *since);
    known.map(|(_, name)| *name).collect()
}

/// Chooses a port below the ranges for Services and for outgoing connections.
fn choose_port() -> u16 {
    20_000 + (jiff::Timestamp::now().subsec_microsecond() % 10_000) as u16
}

/// Starts a command line in the directory. Its output goes to `api.log`, its exit code to `api.ended`.
pub(super) async fn supervise(
    directory: &EtcdDirectory,
    command: &str,
) -> Result<(), ApiDrillError> {
    let script = format!(
        "rm -f api.ended; : >api.alive; setsid sh -c {} sh {command} >api.log 2>&1 </dev/null & echo $! >api.pid",
        quote(SUPERVISE)
    );
    directory.run_script(&script).await?;
    Ok(())
}

fn list_flags(minor: u32, port: u16, is_encrypted: bool) -> Vec<String> {
    let known = list_disabled_plugins(minor);
    let mut flags: Vec<String> = FLAGS.iter().map(|&flag| flag.to_owned()).collect();
    flags.push(format!("--disable-admission-plugins={}", known.join(",")));
    flags.push(format!("--secure-port={port}"));
    if is_encrypted {
        flags.push(format!("--encryption-provider-config={ENCRYPTION_FILE}"));
    }
    flags
}

/// Checks that enough memory is available. The API server keeps all pods and Secrets in memory, and
/// the machine may run the real one too.
pub(super) async fn check_memory(
    directory: &EtcdDirectory,
    snapshot_size: u64,
) -> Result<(), ApiDrillError> {
    let kernel = match directory {
        EtcdDirectory::Controller(_) => KernelState::read_local(),
        EtcdDirectory::Node(remote, _) => remote.read_kernel().await?,
    };
    let free = kernel.memory.map_or(0, |[_, kib]| kib.saturating_mul(1024));
    let needed = snapshot_size.saturating_mul(3).saturating_add(BASE_MEMORY);
    if free >= needed {
        Ok(())
    } else {
        Err(ApiDrillError::Unavailable(format!(
            "{} has {} MiB of memory available, but a temporary API server needs {} MiB",
            directory.host_name(),
            free >> 20,
            needed >> 20
        )))
    }
}

/// Starts the API server, and returns a client as soon as it answers. Readiness is not awaited: an
/// API server never becomes ready while a Secret can't be decrypted.
pub(super) async fn start(
    directory: &EtcdDirectory,
    program: &ApiServerProgram,
    encryption: Option<&Secret<Vec<u8>>>,
) -> Result<KubeClient, ApiDrillError> {
    let credentials = DrillCredentials::generate()
        .map_err(|why| ApiDrillError::Unavailable(format!("no key can be generated: {why}")))?;
    let files = [
        ("ca.crt", credentials.ca.as_bytes()),
        ("api.crt", credentials.certificate.as_bytes()),
        ("api.key", credentials.key.expose().as_bytes()),
        ("egress.yaml", NO_EGRESS.as_bytes()),
    ];
    let keys = encryption.map(|config| (ENCRYPTION_FILE, config.expose().as_slice()));
    for (name, content) in files.into_iter().chain(keys) {
        directory.write_private(name, content).await?;
    }

    // Copy a node's program, because the container that holds it may exit.
    let provide = match directory {
        EtcdDirectory::Controller(_) => "ln -s",
        EtcdDirectory::Node(..) => "cp -L",
    };
    let provide = format!("{provide} {} drill-apiserver", quote(&program.path));
    directory.run_script(&provide).await?;

    for _ in 0..5 {
        let port = choose_port();
        let flags = list_flags(program.version.minor, port, keys.is_some()).join(" ");
        // The program has another name, so that nothing mistakes it for the node's API server.
        supervise(directory, &format!("./drill-apiserver {flags}")).await?;
        if let Some(kube) = wait_for_answer(directory, &credentials, port).await? {
            return Ok(kube);
        }
        stop(directory).await;
    }

    let why = format!("{} has no free port", directory.host_name());
    Err(ApiDrillError::Unavailable(why))
}

/// Waits until the API server answers. Returns `None` if the port is already in use.
async fn wait_for_answer(
    directory: &EtcdDirectory,
    credentials: &DrillCredentials,
    port: u16,
) -> Result<Option<KubeClient>, ApiDrillError> {
    let access = Arc::new(credentials.access(directory, port));
    let begin = Instant::now();
    loop {
        let why = match KubeClient::open(vec![access.clone()]).await {
            Ok(kube) => return Ok(Some(kube)),
            Err(why) => why,
        };

        let script =
            "[ ! -s api.ended ] || { tail -n 2 api.log; echo exit code $(cat api.ended); }";
        let why = match directory.run_script(script).await?.trim() {
            log if log.contains("address already in use") => return Ok(None),
            // A killed API server is no evidence against the set.
            log if log.ends_with("exit code 137") => {
                return Err(ApiDrillError::Unavailable(KILLED.to_owned()));
            }
            "" if begin.elapsed() < ANSWER_LIMIT => {
                pause("the temporary API server", PAUSE).await;
                continue;
            }
            "" => why.to_string(),
            log => describe_exit(log),
        };
        let message = format!("an API server doesn't start on the restored etcd: {why}");
        let hint = suggest_command(
            "to verify only etcd's data",
            "kopsrun backup drill --depth=etcd",
        );
        return Err(OperationError::new(message).hint(hint).into());
    }
}

pub(super) const KILLED: &str = "the temporary API server was killed, probably for lack of memory";

/// Summarizes the log, but hides errors about the encryption configuration, which may quote keys.
fn describe_exit(log: &str) -> String {
    let about_keys = ["encryption", "provider", "secret"];
    let lower = log.to_lowercase();
    if about_keys.iter().any(|word| lower.contains(word)) {
        "it refuses the encryption configuration of the backup set".to_owned()
    } else {
        log.replace('\n', " | ").chars().take(600).collect()
    }
}

/// Keeps creating `api.alive`, so that [`SUPERVISE`] doesn't clean up.
pub(super) async fn keep_alive(directory: &EtcdDirectory) -> Infallible {
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        let _tried_again = directory.run_script(": >api.alive").await;
    }
}

/// Kills the API server. Its files are removed with etcd's directory.
pub(super) async fn stop(directory: &EtcdDirectory) {
    let script = "[ ! -s api.pid ] || kill -s KILL -- -$(cat api.pid); rm -f api.pid";
    let _ends_by_itself = directory.run_script(script).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plugins_that_the_version_has_are_named() {
        let flags = |minor| list_flags(minor, 20_000, false).join(" ");
        assert!(!flags(25).contains("AdmissionPolicy"));
        assert!(flags(31).contains("ValidatingAdmissionPolicy"));
        assert!(!flags(31).contains("MutatingAdmissionPolicy"));
        assert!(flags(32).contains("MutatingAdmissionPolicy"));
    }

    #[test]
    fn a_key_in_the_log_is_not_shown() {
        let log =
            "error while parsing file: resources[0].providers[0].aescbc.keys[0].secret: c2VjcmV0";
        assert!(!describe_exit(log).contains("c2VjcmV0"));
        assert_eq!(describe_exit("a\nexit code 1"), "a | exit code 1");
    }
}
