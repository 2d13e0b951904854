//! Checks that a component works with its new settings, and finds the reason if it doesn't.

use crate::readiness::{self, ReadinessConditions};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::{ComponentKind, ComponentState};
use kopsrun_cluster::pki::port_certificate;
use kopsrun_cluster::{ObservedMember, RemoteHost, quote};
use kopsrun_facts::api_requests::{self, ClientCredentials};
use kopsrun_facts::configuration::pod::{self, HttpProbe};
use kopsrun_facts::etcd::host_members;
use kopsrun_facts::etcd::status;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node::api;
use kopsrun_facts::settings;
use kopsrun_step_engine::wording::describe_last_error;
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(500);
/// The number of container starts after which a pod counts as crashing. A single failed start may
/// be due to a port that the old process still held.
const MAX_STARTS: usize = 3;

/// The host whose components are watched.
#[derive(Clone, Copy)]
pub(super) struct ChangedNode<'a> {
    pub(super) cx: &'a RunContext,
    pub(super) kube: &'a KubeClient,
    pub(super) remote: &'a RemoteHost,
    /// The name of the host's node in Kubernetes.
    pub(super) name: &'a str,
}

/// A watch on one component, with its state from before the restart.
pub(super) struct ComponentWatch<'a> {
    node: ChangedNode<'a>,
    pub(super) before: ComponentState,
    pub(super) has_new_files: AtomicBool,
    logs: BTreeSet<String>,
    /// True if an API server could reach the node's kubelet before the change.
    pub(super) was_reachable: bool,
    /// Only for an API server: client credentials, and true if it admitted pods before the change.
    clients: Option<(ClientCredentials, bool)>,
}

/// Returns the paths of the logs of a static pod's containers, the newest first.
async fn list_logs(
    remote: &RemoteHost,
    kind: ComponentKind,
) -> Result<Vec<String>, OperationError> {
    let script = format!(
        "ls -t /var/log/pods/kube-system_{0}-*/{0}/*.log 2>/dev/null; :",
        kind.program()
    );
    Ok(remote
        .script(&script)
        .await?
        .lines()
        .map(str::to_owned)
        .collect())
}

/// Returns the process ID and the state of the component if it runs with the settings of its files.
/// The error is the reason why it doesn't.
async fn find_process(
    remote: &RemoteHost,
    kind: ComponentKind,
) -> Result<(u32, ComponentState), String> {
    let machine = read_machine(remote).await.map_err(|why| why.message)?;
    let state = machine.component(kind);
    let running = state.and_then(|one| Some((one.process.as_ref()?.pid, one)));
    let (pid, state) = running.ok_or("it is not running")?;
    if state.is_pod() && state.current_config().flags != state.config.flags {
        return Err("it still runs with other flags".to_owned());
    }
    Ok((pid, state.clone()))
}

/// Waits until the node's API server is ready again, after the node has restored its old files.
pub(super) async fn wait_for_control_plane(
    cx: &RunContext,
    remote: &RemoteHost,
    limit: Duration,
) -> Result<(), OperationError> {
    let probe = async || {
        find_process(remote, ComponentKind::ApiServer).await?;
        api::readiness(&cx.site, &remote.name).await
    };
    let what = format!("the API server on {}", remote.name);
    cx.wait()
        .until(
            &what,
            PAUSE,
            limit,
            async || Ok(probe().await),
            OperationError::new,
        )
        .await
}

impl<'a> ComponentWatch<'a> {
    pub(super) async fn begin(
        node: ChangedNode<'a>,
        before: ComponentState,
    ) -> Result<Self, OperationError> {
        let was_reachable = api_requests::reach_kubelet(node.kube, node.name)
            .await
            .is_ok();
        let mut watch = Self {
            node,
            before,
            has_new_files: AtomicBool::new(false),
            logs: BTreeSet::new(),
            was_reachable,
            clients: None,
        };

        if watch.before.kind == ComponentKind::ApiServer {
            let credentials =
                ClientCredentials::read(node.kube, node.remote, Some(node.name)).await?;
            watch.clients = Some((
                credentials,
                api_requests::admit_pod(node.kube).await.is_ok(),
            ));
        }
        if watch.before.is_pod() {
            watch
                .logs
                .extend(list_logs(node.remote, watch.before.kind).await?);
        }
        Ok(watch)
    }

    /// Returns the process ID if the component works. The error is the reason why it doesn't.
    pub(super) async fn probe(&self) -> Result<u32, String> {
        let ChangedNode {
            cx,
            kube,
            remote,
            name,
        } = self.node;
        let (pid, state) = find_process(remote, self.before.kind).await?;

        let mut kube = kube.clone();
        match state.kind {
            ComponentKind::ApiServer => {
                kube = api::connect_control_plane(&cx.site, &remote.name)
                    .await
                    .map_err(|_| "it doesn't answer")?;
                api::readiness_of(&kube).await?;
            }
            ComponentKind::Etcd => {
                let view = status::read_view_anew(&cx.site)
                    .await
                    .map_err(|why| why.message)?;
                if !host_members::find_member(&cx.site, &view, &remote.name)
                    .is_some_and(ObservedMember::healthy)
                {
                    return Err("its member is not healthy".to_owned());
                }
            }
            ComponentKind::Kubelet => {
                let unmet =
                    readiness::unmet_condition(&kube, name, &ReadinessConditions::default()).await;
                unmet.map_err(|why| why.message)?.map_or(Ok(()), Err)?;
            }
            _ => {}
        }

        if state.is_pod() {
            repeat_probes(remote, &state).await?;
        }
        if let Some((credentials, admits)) = &self.clients {
            credentials.try_requests(&kube).await?;
            if *admits {
                let admission = api_requests::admit_pod(&kube).await;
                admission.map_err(|why| why.to_string())?;
            }
            if self.was_reachable {
                api_requests::reach_kubelet(&kube, name).await?;
            }
        }
        Ok(pid)
    }

    /// Returns the ID of a process that has the new settings, or `None` if there is none.
    pub(super) async fn find_new_process(&self) -> Option<u32> {
        let (pid, _) = find_process(self.node.remote, self.before.kind)
            .await
            .ok()?;
        Some(pid).filter(|pid| {
            self.before
                .process
                .as_ref()
                .is_none_or(|old| old.pid != *pid)
        })
    }

    /// Waits until a new process of the component works, and returns its ID.
    ///
    /// # Errors
    /// The component crashes, or doesn't work within the limit.
    pub(super) async fn wait_until_working(&self, limit: Duration) -> Result<u32, OperationError> {
        let old = self.before.process.as_ref().map(|process| process.pid);
        let probe = async || {
            self.require_no_crash().await?;
            let pid = self.probe().await;
            Ok(pid.and_then(|pid| {
                (Some(pid) != old)
                    .then_some(pid)
                    .ok_or("the old process still runs".to_owned())
            }))
        };
        let on_timeout =
            |why| self.fail(&format!("doesn't work after {} s: {why}", limit.as_secs()));

        let wait = self.node.cx.wait();
        let mut waited = wait
            .until(&self.describe(), PAUSE, limit, probe, on_timeout)
            .await;
        // On a slow machine the limit is reached before the last start. Read the log now, because
        // the kubelet removes it after the rollback.
        if let Err(why) = &mut waited
            && let Ok(Some(log)) = self.read_crash(1).await
        {
            let error = describe_last_error(&log);
            if !why.message.contains(&*error) {
                why.hints.push(format!("its log says: {error}").into());
            }
        }
        waited
    }

    pub(super) async fn wait_for_crash(&self) -> OperationError {
        loop {
            if let Err(why) = self.require_no_crash().await {
                return why;
            }
            tokio::time::sleep(PAUSE * 2).await;
        }
    }

    async fn require_no_crash(&self) -> Result<(), OperationError> {
        match self.read_crash(MAX_STARTS).await? {
            Some(log) => Err(self.fail(&format!(
                "ends after each start: {}",
                describe_last_error(&log)
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn describe(&self) -> String {
        format!(
            "{} on {}",
            self.before.kind.program(),
            self.node.remote.name
        )
    }

    pub(super) fn fail(&self, why: &str) -> OperationError {
        OperationError::new(format!("with the new settings, {} {why}", self.describe()))
    }

    /// Returns the end of the component's log if its unit has crashed, or if its pod was started at
    /// least `starts` times. Returns `None` otherwise.
    async fn read_crash(&self, starts: usize) -> Result<Option<String>, OperationError> {
        let remote = self.node.remote;
        if let Some(unit) = self.before.supervisor.unit() {
            // A manual restart resets `NRestarts`, so only crashes since the change count.
            let script = format!(
                "systemctl show -p NRestarts -p ActiveState {0} | grep -qE 'NRestarts=[1-9]|=failed' || exit 0; journalctl -u {0} -n 400 -o cat -q; echo .",
                quote(unit)
            );
            return Ok(Some(remote.script(&script).await?).filter(|log| !log.is_empty()));
        }

        let mut logs = list_logs(remote, self.before.kind).await?;
        logs.retain(|path| !self.logs.contains(path));
        // A kubelet numbers the starts, and keeps only the last two logs.
        let number = |path: &String| {
            path.rsplit('/')
                .next()?
                .strip_suffix(".log")?
                .parse::<usize>()
                .ok()
        };

        let first = self.logs.iter().filter(|old| {
            logs.iter().any(|new| {
                old.rsplit_once('/').map(|parts| parts.0)
                    == new.rsplit_once('/').map(|parts| parts.0)
            })
        });
        let first = first.filter_map(number).max().map_or(0, |last| last + 1);
        if logs
            .iter()
            .filter_map(number)
            .max()
            .is_none_or(|last| last + 1 < first + starts)
        {
            return Ok(None);
        }

        // The newest log may still be empty. Each line begins with the time and the stream.
        let paths: Vec<_> = logs.iter().take(2).rev().map(|path| quote(path)).collect();
        let paths = paths.join(" ");
        Ok(Some(
            remote
                .script(&format!("tail -qn 1000 -- {paths} | cut -d' ' -f4-"))
                .await?,
        ))
    }
}

/// Repeats the kubelet's probes of a static pod. The kubelet kills a pod only minutes after its
/// probes have begun to fail, for example with `--anonymous-auth=false`. The mirror pod would show
/// the same, but more than a minute late if the kubelet has just lost its API server.
async fn repeat_probes(remote: &RemoteHost, state: &ComponentState) -> Result<(), String> {
    let manifest = state
        .files
        .first()
        .and_then(|(_, text)| settings::parse_document(text.as_bytes()));
    for probe in pod::list_probes(&manifest.unwrap_or_default()) {
        let HttpProbe {
            host, port, path, ..
        } = &probe;
        let why = match probe.has_tls {
            true => match port_certificate::status(remote, host, *port, path).await {
                Some(200..400) => continue,
                Some(status) => format!("returns {status}"),
                None => "gets no answer".to_owned(),
            },
            false if remote.connect_port(host, *port).await.is_ok() => continue,
            false => "gets no answer".to_owned(),
        };
        return Err(format!("the kubelet's probe of {host}:{port}{path} {why}"));
    }
    Ok(())
}
