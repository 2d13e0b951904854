//! What all steps share, and those that work on the hosts: stopped, prepared, old data aside, new data in place.

use super::facts::RestoreIntent;
use super::member_host::RestoreHost;
use crate::backup::drill;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::{StepCheck, StepFailure};
use crate::etcd::etcd_service::UNIT;
use crate::node::replace::DataDirState;
use futures::future::{join_all, try_join_all};
use indexmap::IndexMap;
use kopsrun_backup::{BackupSet, KnownCluster, PlainFile, RestoreOptions};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::quote;
use kopsrun_journal::{EventSink, MessageLevel, NullSink, RecordedRun, RunEvent};
use kopsrun_language::value::Value;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The name of the step file.
const STEP_FILE: &str = "restore-etcd.yml";
/// How long processes may take to end once nothing starts them any more.
const ENDING: Duration = Duration::from_secs(180);
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// What all steps share.
pub(super) struct RestoreContext {
    pub(super) site: ClusterSite,
    pub(super) run: Arc<RecordedRun>,
    pub(super) set: BackupSet,
    pub(super) snapshot: PlainFile,
    pub(super) hosts: Vec<RestoreHost>,
    pub(super) intent: RestoreIntent,
    /// The new cluster served already when this run began.
    pub(super) running: bool,
    /// Hosts whose members then weren't those that were restored.
    pub(super) left: Vec<String>,
    pub(super) known: Option<KnownCluster>,
    /// Where etcd for the last drill is looked for.
    pub(super) programs: drill::DrillPrograms,
    pub(super) verified: RwLock<Option<String>>,
    /// How many kubelets this run has restarted.
    pub(super) kubelets: RwLock<Option<String>>,
    pub(super) stop: CancellationToken,
}

impl RestoreContext {
    pub(super) fn check_step_file(&self) -> Result<(), StepFailure> {
        let Some(host) = self.hosts.first() else {
            return Ok(());
        };
        for part in [
            "stop",
            "prepare",
            "aside",
            "restore",
            "start",
            "control-plane",
        ] {
            self.parts()
                .check(&host.remote.name, part, self.vars(host))?;
        }
        Ok(())
    }

    pub(super) fn parts(&self) -> StepFileRun<'_> {
        StepFileRun {
            site: &self.site,
            run: &self.run,
            file: STEP_FILE,
        }
    }

    pub(super) async fn part(&self, host: &RestoreHost, part: &str) -> Result<(), StepFailure> {
        self.parts()
            .run(&host.remote.name, part, self.vars(host))
            .await
    }

    /// One part on these hosts at once.
    pub(super) async fn parts_on(
        &self,
        hosts: Vec<&RestoreHost>,
        part: &str,
    ) -> Result<(), StepFailure> {
        let all = join_all(hosts.into_iter().map(|host| self.part(host, part))).await;
        all.into_iter().collect()
    }

    /// What the parts are told. Text from hosts: data, never templated.
    fn vars(&self, host: &RestoreHost) -> IndexMap<String, Value> {
        let place = host.place();
        let restoring = format!("{}/restoring-{}", host.data_dir, self.intent.token);
        let mut command = vec![
            host.restorer.clone(),
            "snapshot".to_owned(),
            "restore".to_owned(),
            format!("{restoring}.db"),
            format!("--name={}", place.member),
            format!("--initial-cluster={}", self.intent.initial_cluster()),
            format!("--initial-cluster-token={}", self.intent.token),
            format!(
                "--initial-advertise-peer-urls={}",
                place.peer_urls.join(",")
            ),
            format!("--data-dir={restoring}"),
        ];
        if let Some(bump) = self.intent.bump {
            command.push(format!("--bump-revision={bump}"));
            command.push("--mark-compacted".to_owned());
        }
        let programs: Vec<Json> = host
            .bring
            .iter()
            .map(|(src, dest)| json!({ "src": src, "dest": dest }))
            .collect();
        // A unit has its settings in a file beside it, a pod in its manifest.
        let environment = self.environment();
        let pairs = environment.iter().filter_map(|line| line.split_once('='));
        let known = [
            ("etcd_user", json!(host.service.user())),
            ("etcd_data_dir", json!(host.data_dir)),
            ("etcd_environment_file", json!(host.settings.file)),
            ("etcd_programs", json!(programs)),
            (
                "etcd_aside",
                json!(format!("{}/{}", host.data_dir, self.intent.aside())),
            ),
            ("etcd_snapshot", json!(self.snapshot.path())),
            ("etcd_restoring", json!(restoring)),
            ("etcd_restore_command", json!(command)),
            ("etcd_environment", json!(environment)),
            ("etcd_manifest", json!(host.service.manifest(pairs))),
        ];
        let mut all = vars(known);
        all.extend(host.service.vars());
        all
    }

    /// Settings that name the new cluster. etcd reads them only with an empty directory; people read them always.
    fn environment(&self) -> [String; 3] {
        [
            format!("ETCD_INITIAL_CLUSTER={}", self.intent.initial_cluster()),
            format!("ETCD_INITIAL_CLUSTER_TOKEN={}", self.intent.token),
            "ETCD_INITIAL_CLUSTER_STATE=existing".to_owned(),
        ]
    }

    pub(super) fn note(&self, level: MessageLevel, text: String) {
        self.run.emit(RunEvent::Note {
            level,
            text,
            host: None,
        });
    }

    pub(super) fn go_on(&self) -> Result<(), StepFailure> {
        match self.stop.is_cancelled() {
            true => Err(StepFailure::stopped()),
            false => Ok(()),
        }
    }

    /// Hosts whose members are to serve.
    pub(super) fn members(&self) -> Vec<&RestoreHost> {
        let hosts = self.hosts.iter();
        hosts
            .filter(|host| !self.left.contains(&host.remote.name))
            .collect()
    }

    /// Hosts whose data aren't those of the new cluster yet, and what lies there.
    async fn behind(&self) -> Result<Vec<(&RestoreHost, DataDirState)>, StepFailure> {
        let data = try_join_all(self.hosts.iter().map(RestoreHost::data_now)).await?;
        let all = self.hosts.iter().zip(data);
        Ok(all
            .filter(|(host, data)| !self.intent.is_restored_member(host.place(), *data))
            .collect())
    }

    // --- stop

    /// Who runs that has to be stopped: everybody, until all data are the new cluster's.
    pub(super) async fn check_stopped(&self) -> Result<StepCheck, StepFailure> {
        if self.behind().await?.is_empty() {
            return Ok(StepCheck::Done(
                "all data are those of the new cluster".to_owned(),
            ));
        }
        Ok(match self.still_running().await? {
            Some(_) => StepCheck::Needed,
            None => StepCheck::Done("no process runs, no port answers".to_owned()),
        })
    }

    /// Somebody who runs, in words.
    async fn still_running(&self) -> Result<Option<String>, StepFailure> {
        let running = try_join_all(self.hosts.iter().map(RestoreHost::running)).await?;
        for (host, running) in self.hosts.iter().zip(running) {
            let name = &host.remote.name;
            if running.etcd {
                return Ok(Some(format!("etcd runs on {name}")));
            }
            if let Some(part) = running.control_plane.first() {
                return Ok(Some(format!("{part} runs on {name}")));
            }
            if let Some(part) = running.manifests.first() {
                return Ok(Some(format!(
                    "the kubelet of {name} has the manifest of {part}"
                )));
            }
        }
        let ports = join_all(self.hosts.iter().map(RestoreHost::listening)).await;
        Ok(ports
            .into_iter()
            .flatten()
            .next()
            .map(|url| format!("somebody answers at {url}")))
    }

    /// Where a person looks when etcd doesn't start or end.
    pub(super) fn advice(&self) -> &'static str {
        let host = self.hosts.first();
        host.map_or("", |host| host.service.advice())
    }

    pub(super) async fn stop_all(&self) -> Result<(), StepFailure> {
        self.parts_on(self.hosts.iter().collect(), "stop").await?;
        let begin = Instant::now();
        while let Some(who) = self.still_running().await? {
            if begin.elapsed() > ENDING {
                return Err(StepFailure::new(format!(
                    "{who} still, {} s after it was stopped",
                    ENDING.as_secs()
                ))
                .hint("stop it by hand; two clusters at one address destroy each other's data")
                .hint(self.advice()));
            }
            self.go_on()?;
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Start again what ran; only with the old data in place.
    pub(super) async fn undo_stop(&self) -> Result<String, StepFailure> {
        let data = try_join_all(self.hosts.iter().map(RestoreHost::data_now)).await?;
        let old: Vec<&RestoreHost> = self
            .hosts
            .iter()
            .zip(data)
            .filter(|(host, data)| {
                matches!(data, DataDirState::Of(_))
                    && !self.intent.is_restored_member(host.place(), *data)
            })
            .map(|(host, _)| host)
            .collect();
        let names: Vec<&str> = old.iter().map(|h| h.remote.name.as_str()).collect();
        let told = format!("started as before: {}", names.join(", "));
        self.parts_on(old, "start").await?;
        self.parts_on(self.hosts.iter().collect(), "control-plane")
            .await?;
        Ok(told)
    }

    // --- prepare

    pub(super) async fn check_prepared(&self) -> Result<StepCheck, StepFailure> {
        if self.behind().await?.is_empty() {
            return Ok(StepCheck::Done(
                "nothing is to be restored there".to_owned(),
            ));
        }
        for host in &self.hosts {
            if let Some(what) = self.unprepared(host).await? {
                self.note(
                    MessageLevel::Info,
                    format!("{} lacks {what}", host.remote.name),
                );
                return Ok(StepCheck::Needed);
            }
        }
        Ok(StepCheck::Done(
            "programs, settings and certificates are in place".to_owned(),
        ))
    }

    async fn unprepared(&self, host: &RestoreHost) -> Result<Option<&'static str>, StepFailure> {
        use crate::node::replace::inspect_machine;
        let look =
            inspect_machine::inspect_machine(&host.remote, &host.data_dir, &host.program).await?;
        if !look.directory {
            return Ok(Some("the data directory"));
        }
        // The manifest of a pod is written with the new data, its image has the program.
        if !host.service.pod && look.program.is_none() {
            return Ok(Some("etcd"));
        }
        if !host.service.pod && !look.unit {
            return Ok(Some("the service"));
        }
        let tool = host
            .remote
            .script(&format!(
                "[ -x {} ] && echo yes; exit 0",
                quote(&host.restorer)
            ))
            .await?;
        if tool.trim() != "yes" {
            return Ok(Some("the program that restores"));
        }
        Ok(self.uncertified(host).await?.then_some("certificates"))
    }

    async fn uncertified(&self, host: &RestoreHost) -> Result<bool, StepFailure> {
        for name in ["TRUSTED_CA_FILE", "CERT_FILE", "KEY_FILE"] {
            let Some(path) = host.settings.get(name) else {
                continue;
            };
            let content = host.remote.read(path).await;
            if content
                .map_err(|e| StepFailure::new(e.to_string()))?
                .is_none()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The machine, then what the set holds of it.
    pub(super) async fn prepare(&self) -> Result<(), StepFailure> {
        let mut lacking = Vec::new();
        for host in &self.hosts {
            if self.unprepared(host).await?.is_some() {
                lacking.push(host);
            }
        }
        for host in &lacking {
            // Certificates that are there may be newer than those of the set.
            if host.bare || self.uncertified(host).await? {
                self.files_of_set(host).await?;
            }
        }
        self.parts_on(lacking, "prepare").await
    }

    /// Certificates, and on a bare machine the settings and the service too. Owners are names: users come first.
    async fn files_of_set(&self, host: &RestoreHost) -> Result<(), StepFailure> {
        let name = &host.remote.name;
        if self.set.manifest.node(name).is_none() {
            return Err(StepFailure::new(format!(
                "{name} lacks certificates, and {} holds none of it",
                self.set.manifest.set
            )));
        }
        self.part(host, "prepare").await?;
        let mut only: Vec<String> = kopsrun_backup::PATHS
            .iter()
            .map(|&p| p.to_owned())
            .collect();
        // The kubelet would start a pod at once.
        if host.bare && !host.service.pod {
            only.push(host.settings.file.clone());
            only.push(UNIT.to_owned());
        }
        let options = RestoreOptions {
            check: false,
            only,
            // Whose set it is was judged before, by more than the authority.
            force_ca: true,
            keys: self.site.backup_keys.clone(),
        };
        let written = kopsrun_backup::restore(
            &self.set,
            &host.remote,
            &BTreeMap::new(),
            &options,
            &NullSink,
        )
        .await
        .map_err(|halfway| StepFailure::from(halfway.error))?;
        self.note(
            MessageLevel::Info,
            format!("{} files of the set went to {name}", written.len()),
        );
        Ok(())
    }

    // --- aside

    pub(super) async fn check_aside(&self) -> Result<StepCheck, StepFailure> {
        let left = self.behind().await?;
        Ok(
            match left.iter().find(|(_, data)| *data != DataDirState::None) {
                Some(_) => StepCheck::Needed,
                None => StepCheck::Done("no old data are in the way".to_owned()),
            },
        )
    }

    pub(super) async fn move_aside(&self) -> Result<(), StepFailure> {
        self.must_be_stopped().await?;
        let behind = self.behind().await?;
        let old = behind
            .into_iter()
            .filter(|(_, data)| *data != DataDirState::None);
        self.parts_on(old.map(|(host, _)| host).collect(), "aside")
            .await
    }

    async fn must_be_stopped(&self) -> Result<(), StepFailure> {
        match self.still_running().await? {
            Some(who) => Err(StepFailure::new(format!("{who}, which was stopped before"))),
            None => Ok(()),
        }
    }

    /// Whatever lies in their place makes room for the data that were there, and is kept.
    pub(super) async fn undo_aside(&self) -> Result<String, StepFailure> {
        self.must_be_stopped().await?;
        self.parts_on(self.hosts.iter().collect(), "back").await?;
        Ok("the data that were there are back".to_owned())
    }

    // --- restore

    pub(super) async fn check_restored(&self) -> Result<StepCheck, StepFailure> {
        Ok(match self.behind().await?.is_empty() {
            true => StepCheck::Done(format!(
                "the data of {:x} are in place",
                self.intent.cluster_id()
            )),
            false => StepCheck::Needed,
        })
    }

    pub(super) async fn restore(&self) -> Result<(), StepFailure> {
        self.must_be_stopped().await?;
        let behind = self.behind().await?;
        self.parts_on(
            behind.into_iter().map(|(host, _)| host).collect(),
            "restore",
        )
        .await
    }
}
