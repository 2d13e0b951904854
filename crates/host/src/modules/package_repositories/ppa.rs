//! `ppa:OWNER/NAME`: an archive of Launchpad, whose key Ubuntu's servers know.

use super::fetch_content;
use super::gpg::GpgCommand;
use crate::{ModuleContext, ModuleFailure};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

const ARCHIVES: &str = "https://ppa.launchpadcontent.net";
const ABOUT: &str = "https://api.launchpad.net/1.0";
const KEYS: &str = "hkp://keyserver.ubuntu.com:80";
const TRUSTED: &str = "/etc/apt/trusted.gpg.d";

pub(super) struct PersonalArchive {
    owner: String,
    name: String,
    codename: String,
}

impl PersonalArchive {
    /// `None` for a repository that isn't one; `codename` is that of this system if not said.
    pub(super) fn parse(repo: &str, codename: Option<&str>) -> Result<Option<Self>, ModuleFailure> {
        let Some(path) = repo.strip_prefix("ppa:") else {
            return Ok(None);
        };
        let (owner, name) = path.split_once('/').unwrap_or((path, "ppa"));
        let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
        let ours = release
            .lines()
            .find_map(|line| line.strip_prefix("VERSION_CODENAME="));
        let codename = codename.or(ours).map(|name| name.trim_matches('"'));
        let codename = codename.ok_or_else(|| {
            ModuleFailure::new(format!(
                "{repo} needs the argument codename: /etc/os-release has no VERSION_CODENAME"
            ))
        })?;
        Ok(Some(Self {
            owner: owner.to_owned(),
            name: name.to_owned(),
            codename: codename.to_owned(),
        }))
    }

    pub(super) fn line(&self) -> String {
        format!(
            "deb {ARCHIVES}/{}/{}/ubuntu {} main",
            self.owner, self.name, self.codename
        )
    }

    /// What the name of its list is made of.
    pub(super) fn title(&self) -> String {
        format!("ppa:{}/{}_{}", self.owner, self.name, self.codename)
    }

    /// The file for its key, and the key.
    pub(super) fn key(
        &self,
        cx: &ModuleContext,
        validate_certs: bool,
    ) -> Result<(PathBuf, String), ModuleFailure> {
        let url = format!("{ABOUT}/~{}/+archive/{}", self.owner, self.name);
        let about = fetch_content(cx, &url, validate_certs)
            .map_err(|failure| failure.with_context("failed to fetch PPA information"))?;
        let about: Value = serde_json::from_slice(&about).unwrap_or_default();
        let fingerprint = about["signing_key_fingerprint"].as_str().ok_or_else(|| {
            ModuleFailure::new(format!("the response from {url} has no key fingerprint"))
        })?;
        let key = GpgCommand::new(cx)?.receive(KEYS, fingerprint)?;
        let file = format!("{}-{}.asc", self.owner, self.name);
        Ok((
            Path::new(TRUSTED).join(file),
            String::from_utf8_lossy(&key).into_owned(),
        ))
    }
}
