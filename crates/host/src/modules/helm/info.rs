//! `helm_info`: a release as it is.

use super::{CONNECTION, HelmCommand, HelmConnection, strings};
use crate::spec::join;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct HelmInfo {
    release_name: String,
    release_namespace: String,
    release_state: Option<Vec<String>>,
    get_all_values: bool,
    #[serde(flatten)]
    connection: HelmConnection,
}

impl Module for HelmInfo {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "helm_info",
        "Gets information about a Helm release. Returns status if the release exists. Tested with helm 3.19 and Kubernetes 1.34.",
        &join::<4, 7, 11>(
            [
                ArgSpec::new("release_name", ArgKind::Str, "Name of the release.")
                    .aliases(&["name"])
                    .required(),
                ArgSpec::new(
                    "release_namespace",
                    ArgKind::Str,
                    "Namespace of the release.",
                )
                .aliases(&["namespace"])
                .required(),
                ArgSpec::new(
                    "release_state",
                    ArgKind::List,
                    "Only releases in these states: all, deployed, failed, pending, superseded, uninstalled, uninstalling.",
                ),
                ArgSpec::new(
                    "get_all_values",
                    ArgKind::Bool,
                    "Also return the chart's default values.",
                )
                .default("no"),
            ],
            CONNECTION,
        ),
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let helm = HelmCommand::new(cx, &self.connection)?;
        let states = self.release_state.unwrap_or_default();
        let found = helm.status(
            &self.release_name,
            &self.release_namespace,
            &states,
            self.get_all_values,
        )?;
        let Some(mut status) = found else {
            return Ok(ModuleOutcome::ok());
        };
        for part in ["hooks", "manifest", "notes"] {
            let args = strings(&[
                "get",
                part,
                "--namespace",
                &self.release_namespace,
                &self.release_name,
            ]);
            status[part] = helm.run_checked(&args, None)?.stdout_text().into();
        }
        Ok(ModuleOutcome::ok().with("status", status))
    }
}
