//! `_sync_read`: the content of the files that the destination asked for, one after the other, each after its length.

use super::path_in_root;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, files,
};
use serde::Deserialize;
use std::fs::File;
use std::io::Read as _;
use std::path::PathBuf;

#[derive(Deserialize)]
pub struct ReadArgs {
    src: String,
    names: Vec<String>,
}

impl Module for ReadArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_sync_read",
        "Streams source files, each preceded by its length as eight big-endian bytes.",
        &[
            ArgSpec::new("src", ArgKind::Str, "The path, as given to synchronize.").required(),
            ArgSpec::new("names", ArgKind::List, "Names from the file list.").required(),
        ],
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let base = base(cx, &self.src);
        let mut size = 0;
        for name in &self.names {
            cx.check_cancelled()?;
            let path = path_in_root(&base, name)?;
            let failed = |error: std::io::Error| ModuleFailure::io("cannot read", &path, &error);
            let file = File::open(&path).map_err(failed)?;
            let length = file.metadata().map_err(failed)?.len();
            cx.send(&length.to_be_bytes())?;
            let mut left = length;
            let mut file = file.take(length);
            let mut buffer = vec![0; 256 * 1024];
            while left > 0 {
                let count = file.read(&mut buffer).map_err(failed)?;
                if count == 0 {
                    return Err(ModuleFailure::new(format!(
                        "{} shrank while it was being read",
                        path.display()
                    )));
                }
                cx.send(&buffer[..count])?;
                left -= count as u64;
            }
            size += length;
        }
        Ok(ModuleOutcome::ok().with("size", size))
    }
}

/// What the names of a list are relative to.
pub fn base(cx: &ModuleContext, src: &str) -> PathBuf {
    let path = cx.expand(src);
    if src.ends_with('/') {
        path
    } else {
        files::parent(&path).to_path_buf()
    }
}
