//! `slurp`: the content of a file, as Base64.

use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use std::fs::File;
use std::io::Read;

/// Longer files are fetched, not slurped: the content is a variable of the controller.
const MAX_SIZE: u64 = 32 << 20;

#[derive(Deserialize)]
pub struct SlurpArgs {
    src: String,
}

impl Module for SlurpArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "slurp",
        "Reads a file on the host.",
        &[ArgSpec::new("src", ArgKind::Path, "Path of the file.")
            .aliases(&["path"])
            .required()],
    )
    .with_return_values(&[
        ReturnSpec::new("content", "The content in Base64."),
        ReturnSpec::new("encoding", "base64."),
        ReturnSpec::new("source", "Path of the file."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let path = cx.expand(&self.src);
        let file = File::open(&path).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => {
                ModuleFailure::new(format!("file not found: {}", path.display()))
            }
            std::io::ErrorKind::PermissionDenied => ModuleFailure::new(format!(
                "file is not readable: {} (does the task need `become: true`?)",
                path.display()
            ))
            .words(format!("file is not readable: {}", path.display())),
            _ => ModuleFailure::io("unable to slurp file:", &path, &error),
        })?;
        if file.metadata().is_ok_and(|meta| meta.is_dir()) {
            return Err(ModuleFailure::new(format!(
                "source is a directory and must be a file: {}",
                path.display()
            )));
        }
        let mut content = Vec::new();
        // Files of /proc don't know their size.
        file.take(MAX_SIZE + 1)
            .read_to_end(&mut content)
            .map_err(|error| ModuleFailure::io("unable to slurp file:", &path, &error))?;
        if content.len() as u64 > MAX_SIZE {
            return Err(ModuleFailure::new(format!(
                "{} is larger than {} MiB: use fetch, which writes it to a file",
                path.display(),
                MAX_SIZE >> 20
            )));
        }
        Ok(ModuleOutcome::ok()
            .with("content", STANDARD.encode(content))
            .with("encoding", "base64")
            .with("source", path.to_string_lossy().into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use crate::modules::test::run;
    use serde_json::json;

    #[test]
    fn a_file_comes_back() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("a");
        std::fs::write(&file, b"\xff\0a").expect("written");
        let outcome = run("slurp", json!({"path": file}));
        assert_eq!(outcome.data["content"], "/wBh");
        assert!(!outcome.changed && !outcome.failed);
    }

    #[test]
    fn what_cannot_be_read_says_why() {
        let message = |args| {
            run("slurp", args).data["msg"]
                .as_str()
                .expect("text")
                .to_owned()
        };
        assert_eq!(
            message(json!({"src": "/no/such"})),
            "file not found: /no/such"
        );
        assert!(message(json!({"src": "/etc"})).contains("is a directory"));
        assert!(message(json!({"src": "/dev/zero"})).contains("use fetch"));
    }
}
