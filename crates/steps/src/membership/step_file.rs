//! Runs the tagged parts of the step file, one at a time on one host, and checks them before
//! anything is changed.

use super::member_settings::{host_pairs, rewrite_file};
use super::membership_context::MembershipContext;
use crate::{remove_data, supervise};
use indexmap::IndexMap;
use jiff::Timestamp;
use kopsrun_cluster::{EtcdMember, RemoteHost};
use kopsrun_facts::etcd::etcd_service::{EtcdService, read_instances};
use kopsrun_language::value::Value;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::tagged_playbook::{StepFileRun, vars};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// The name of the step file.
const STEP_FILE: &str = "replace-node.yml";

const PAUSE: Duration = Duration::from_millis(300);
/// The time limit for etcd to stop. A kubelet needs some time to stop a pod.
const STOP_LIMIT: Duration = Duration::from_secs(120);

/// Returns the suffix of a data directory that is moved aside. `word` says why.
fn format_suffix(word: &str, now: Timestamp) -> Json {
    json!(format!("{word}-{}", now.strftime("%Y%m%d-%H%M%S")))
}

impl MembershipContext {
    fn parts(&self) -> StepFileRun<'_> {
        self.cx.step_file(STEP_FILE)
    }

    /// Runs one part of the step file on one host.
    pub(super) async fn run_playbook_tag(
        &self,
        host: &str,
        part: &str,
        more: &[(&str, Json)],
    ) -> Result<(), OperationError> {
        let vars = self.vars(more).await?;
        self.parts().run(host, part, vars).await
    }

    /// Checks the step file, so that errors in it are found before anything is changed.
    pub(super) fn check_step_file(&self, state: &ClusterState) -> PlanResult<()> {
        let kind = self.cx.site.etcd_cluster;
        let members = state.etcd_of(kind)?.members.iter();
        let members: Vec<EtcdMember> = members.map(|seen| seen.member.clone()).collect();
        // A report doesn't have the texts of the template member's files.
        let files = match self.cx.site.recording {
            Some(_) => Vec::new(),
            None => self.member_files(&members)?,
        };

        let vars = self.build_vars(&files, state.now());
        let host = self.target.host.clone();
        let key = ["member_step_file", &self.target.peer_url];
        let checked = state.read_input(&key, move |reader| {
            let file = reader.require_run()?.step_file(STEP_FILE);
            let mut parts = ["stop-old", "aside", "prepare", "start"].into_iter();
            parts.try_for_each(|part| file.check(&host, part, vars.clone()))
        });
        checked.copied()
    }

    /// Stops whatever member the host has, waits until its process is gone, and moves the data aside.
    pub(super) async fn stop_old_etcd(&self, remote: &RemoteHost) -> Result<(), OperationError> {
        let mut all = self.vars(&[]).await?;
        if remote.name != self.target.host {
            let suffix = format_suffix(remove_data::REMOVED, Timestamp::now());
            all.extend(vars([("etcd_aside_suffix", suffix)]));
        }

        // The host's unit and container may have other names than the template member's.
        let own = read_instances(remote).await?.member.map(EtcdService::new);
        let names = own
            .iter()
            .filter(|own| !own.pod)
            .flat_map(EtcdService::vars);
        all.extend(names.filter(|(name, _)| name == "etcd_unit_name" || name == "etcd_container"));
        self.parts()
            .run(&remote.name, "stop-old", all.clone())
            .await?;

        let has_ended = async || {
            let instances = read_instances(remote).await?;
            Ok(if instances.may_run() {
                supervise::stop_disabled_pods(remote, &instances.machine).await?;
                Err(String::new())
            } else {
                Ok(())
            })
        };
        let on_timeout = |_| {
            OperationError::new(format!(
                "etcd is still running on {} two minutes after the stop request",
                remote.name
            ))
            .hint(self.template_member.service.advice())
        };
        // This is also how a start is undone, so Ctrl-C doesn't end the wait.
        self.cx
            .wait()
            .uninterruptible()
            .until(
                &format!("etcd on {} to stop", remote.name),
                PAUSE,
                STOP_LIMIT,
                has_ended,
                on_timeout,
            )
            .await?;

        self.parts().run(&remote.name, "aside", all).await
    }

    /// Returns the path and the text of each file of the new member. They are derived from the
    /// template member's unit, drop-ins and settings, or from its manifest.
    pub(super) fn member_files(
        &self,
        members: &[EtcdMember],
    ) -> Result<Vec<(String, String)>, OperationError> {
        let template = &self.template_member;
        let pairs = host_pairs(&template.settings, &self.target, &template.address_pairs);
        let hosts = [template.host.as_str(), self.target.host.as_str()];
        let names = [
            [
                template.settings.name().unwrap_or_default(),
                &self.target.member,
            ],
            hosts,
        ];
        let names = if template.service.pod {
            &[][..]
        } else {
            &names
        };

        let files = template.service.files().into_iter();
        let files = files
            .map(|(path, text)| (path, rewrite_file(&text, hosts, names, &pairs)))
            .collect();

        let environment = self.environment(members);
        let settings = environment
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        template.service.edit_files(&template.host, files, settings)
    }

    /// Returns the variables for the step file, for the current members.
    async fn vars(&self, more: &[(&str, Json)]) -> Result<IndexMap<String, Value>, OperationError> {
        let files = self.member_files(&self.read_members().await?)?;
        let mut all = self.build_vars(&files, Timestamp::now());
        all.extend(vars(more.iter().cloned()));
        Ok(all)
    }

    /// Returns the variables for the new member's `files`. Text that comes from hosts is passed as
    /// data, and is never rendered as a template.
    fn build_vars(&self, files: &[(String, String)], now: Timestamp) -> IndexMap<String, Value> {
        let service = &self.template_member.service;
        let manifest = match files.first() {
            Some((_, text)) if service.pod => text.as_str(),
            _ => "",
        };
        let known = [
            (
                "etcd_aside_suffix",
                format_suffix(remove_data::REPLACED, now),
            ),
            ("etcd_program", json!(service.binary().unwrap_or_default())),
            ("etcd_manifest", json!(manifest)),
        ];
        let mut all = service.vars();
        all.extend(vars(known));
        all
    }
}
