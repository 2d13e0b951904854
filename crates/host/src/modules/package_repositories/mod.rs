//! Where packages come from: `apt_repository`, `apt_key`, `deb822_repository`, `yum_repository`, `rpm_key`.

pub(super) mod apt_key;
pub(super) mod apt_repository;
pub(super) mod deb822;
mod gpg;
mod line;
mod ppa;
pub(super) mod rpm_key;
pub(super) mod yum_repository;

use super::http::RequestDirectory;
use super::http::download::download;
use crate::{ModuleContext, ModuleFailure};
use std::fs;

/// The content of a URL, or of a file of the host.
fn fetch_content(
    cx: &ModuleContext,
    place: &str,
    validate_certs: bool,
) -> Result<Vec<u8>, ModuleFailure> {
    if !place.contains("://") {
        let path = cx.expand(place);
        return fs::read(&path).map_err(|error| ModuleFailure::io("cannot read", &path, &error));
    }
    let scratch = RequestDirectory::new()?;
    let file = scratch.file("content");
    download(cx, place, validate_certs, &file)?;
    fs::read(&file).map_err(|error| ModuleFailure::io("cannot read", &file, &error))
}
