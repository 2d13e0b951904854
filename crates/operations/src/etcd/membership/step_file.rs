//! The parts of the step file: checked before anything is changed, run one at a time on one host.

use super::membership_context::MembershipContext;
use crate::engine::StepFailure;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use indexmap::IndexMap;
use kopsrun_language::value::Value;
use serde_json::{Value as Json, json};

/// The name of the step file.
const STEP_FILE: &str = "replace-node.yml";

impl MembershipContext {
    fn parts(&self) -> StepFileRun<'_> {
        StepFileRun {
            site: &self.site,
            run: &self.run,
            file: STEP_FILE,
        }
    }

    /// Run one part of the step file on one host.
    pub(super) async fn run_playbook_tag(
        &self,
        host: &str,
        part: &str,
        more: &[(&str, String)],
    ) -> Result<(), StepFailure> {
        let vars = self.vars(more).await?;
        self.parts().run(host, part, vars).await
    }

    /// Find what is wrong with the step file while nothing has been changed yet.
    pub(super) async fn check_step_file(&self) -> Result<(), StepFailure> {
        for part in ["fence", "prepare", "start"] {
            let vars = self.vars(&[]).await?;
            self.parts().check(&self.home.host, part, vars)?;
        }
        Ok(())
    }

    /// What the parts are told. Text from hosts: data, never templated.
    async fn vars(&self, more: &[(&str, String)]) -> Result<IndexMap<String, Value>, StepFailure> {
        let environment = self.environment().await?;
        let pairs = environment
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let service = &self.template_member.service;
        let unit = if service.pod {
            ""
        } else {
            service.text.as_str()
        };
        let lines: Vec<String> = environment
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let stamp = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S");
        let data_dir = self.template_member.data_dir();
        let known: [(&str, Json); 8] = [
            ("etcd_environment", json!(lines)),
            (
                "etcd_environment_file",
                json!(self.template_member.settings.file),
            ),
            ("etcd_data_dir", json!(data_dir)),
            ("etcd_aside", json!(format!("{data_dir}.replaced-{stamp}"))),
            ("etcd_program", json!(self.template_member.program)),
            ("etcd_user", json!(service.user())),
            ("etcd_unit", json!(unit)),
            ("etcd_manifest", json!(service.manifest(pairs))),
        ];
        let more = more.iter().map(|(name, value)| (*name, json!(value)));
        let mut all = vars(known.into_iter().chain(more));
        all.extend(service.vars());
        Ok(all)
    }
}
