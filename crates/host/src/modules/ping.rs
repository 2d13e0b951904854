//! `ping`: the agent answers.

use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct PingArgs {
    data: String,
}

impl Module for PingArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "ping",
        "Checks that the agent runs and answers.",
        &[ArgSpec::new(
            "data",
            ArgKind::Str,
            "The value to return. `crash` makes the task fail.",
        )
        .default("pong")],
    )
    .with_return_values(&[ReturnSpec::new(
        "ping",
        "The value of data, pong by default.",
    )]);

    fn run(self, _cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if self.data == "crash" {
            return Err(ModuleFailure::new("boom").with_exception("Exception: boom"));
        }
        Ok(ModuleOutcome::ok().with("ping", self.data))
    }
}

#[cfg(test)]
mod tests {
    use crate::modules::test::run;
    use serde_json::json;

    #[test]
    fn answers() {
        assert_eq!(run("ping", json!({})).data["ping"], "pong");
        assert_eq!(run("ping", json!({"data": 5})).data["ping"], "5");
        assert!(run("ping", json!({"data": "crash"})).failed);
    }
}
