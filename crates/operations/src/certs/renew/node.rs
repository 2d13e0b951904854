//! One node: its files, what its etcd shows, and the processes that read the files.

use super::collect_facts::{certificate, replace_certificate};
use super::facts::{CertificateLocation, RenewTarget};
use super::processes;
use super::renew_context::RenewContext;
use crate::engine::{StepCheck, StepFailure};
use crate::node::control_plane::{self, ControlPlane};
use crate::wording::count_of;
use indexmap::IndexMap;
use jiff::Timestamp;
use kopsrun_backup::find_certificates::BEFORE;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_cluster::quote;
use kopsrun_cluster::{RemoteHost, etcd::etcd_settings, pki::port_certificate};
use kopsrun_safe_types::secret::Secret;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long etcd may take to show a new certificate: it reads its files for every connection.
const SHOWN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(300);

/// Hosts whose control plane isn't at work now, although all of its certificates are good.
pub(super) async fn unhealthy_control_planes(
    remotes: &BTreeMap<String, RemoteHost>,
    targets: &[RenewTarget],
    now: Timestamp,
) -> Result<BTreeSet<String>, StepFailure> {
    let mut unwell = BTreeSet::new();
    let has_ended = targets.iter().any(|target| target.issued.not_after <= now);
    for (host, remote) in remotes.iter().filter(|_| !has_ended) {
        let mut places = targets.iter().flat_map(|target| &target.places);
        let reads =
            places.any(|place| place.host == *host && processes::reader(&place.path).is_some());
        if reads && control_plane::why_not_serving(remote).await?.is_some() {
            unwell.insert(host.clone());
        }
    }
    Ok(unwell)
}

impl RenewContext {
    fn places<'a>(
        &'a self,
        host: &'a str,
    ) -> impl Iterator<Item = (&'a RenewTarget, &'a CertificateLocation)> {
        self.targets.iter().flat_map(move |target| {
            let here = target.places.iter().filter(move |place| place.host == host);
            here.map(move |place| (target, place))
        })
    }

    fn paths<'a>(&'a self, host: &'a str) -> Vec<&'a str> {
        self.places(host)
            .map(|(_, place)| place.path.as_str())
            .collect()
    }

    async fn content(&self, place: &CertificateLocation) -> Result<Secret<Vec<u8>>, StepFailure> {
        let remote = self.remote(&place.host)?;
        let content = remote.read(&place.path).await;
        content
            .map_err(|error| StepFailure::new(format!("{}: {error}", place.host)))?
            .ok_or_else(|| {
                StepFailure::new(format!("{}: {} has disappeared", place.host, place.path))
                    .hint("check whether another tool or person is changing these files")
            })
    }

    /// What isn't as it should be on a node yet; none: nothing.
    pub(super) async fn unfinished_on(&self, host: &str) -> Result<Option<String>, StepFailure> {
        let remote = self.remote(host)?;
        for (_, place) in self.places(host) {
            let content = self.content(place).await?;
            if !certificate(content.expose()).is_some_and(|issued| self.is_new(&issued)) {
                return Ok(Some(format!(
                    "{} still has the old certificate",
                    place.path
                )));
            }
        }
        if let Some(url) = self.stale_endpoint(remote).await? {
            return Ok(Some(format!("{url} still serves an old certificate")));
        }
        let old = processes::find_stale_processes(remote, &self.paths(host)).await?;
        if let Some(old) = old.first() {
            return Ok(Some(format!("{} still uses the old certificate", old.name)));
        }
        if !self.has_control_plane(host) {
            return Ok(None);
        }
        let there = ControlPlane::read_from_host(remote).await?;
        // Without etcd no API server gets ready: then all are looked at in the end.
        if !self.health.comes_later()
            && let Some(why) = there.why_not_serving(remote).await
        {
            return Ok(Some(why));
        }
        let shown = there.served_certificate(remote).await;
        let is_old = |shown: &IssuedCertificate| {
            let renewed = |(target, _): (&RenewTarget, _)| target.issued.identity == shown.identity;
            !self.is_new(shown) && self.places(host).any(renewed)
        };
        Ok(shown
            .filter(is_old)
            .map(|_| "the API server still serves an old certificate".to_owned()))
    }

    /// Parts of the control plane read some of the new files there, and were at work before.
    fn has_control_plane(&self, host: &str) -> bool {
        let mut paths = self.paths(host).into_iter();
        !self.unwell.contains(host) && paths.any(|path| processes::reader(path).is_some())
    }

    /// Wait until the control plane of this node is at work with its new certificates.
    pub(super) async fn wait_for_control_plane(&self, host: &str) -> Result<(), StepFailure> {
        match self.has_control_plane(host) {
            true => control_plane::start_and_wait(self.remote(host)?, &self.stop).await,
            false => Ok(()),
        }
    }

    /// An address at which the etcd of this node shows another certificate than that of its file, although its file is one
    /// of those that were made anew. Where nobody answers, nothing is shown.
    async fn stale_endpoint(&self, remote: &RemoteHost) -> Result<Option<String>, StepFailure> {
        let failed = |error| StepFailure::from_host_io(&remote.name, error);
        let Some(settings) = etcd_settings::settings(remote).await.map_err(failed)? else {
            return Ok(None);
        };
        for (file, urls) in [
            ("CERT_FILE", settings.client_urls()),
            ("PEER_CERT_FILE", settings.peer_urls()),
        ] {
            let Some(path) = settings.get(file) else {
                continue;
            };
            if !self.paths(&remote.name).contains(&path) {
                continue;
            }
            let content = remote.read(path).await.map_err(failed)?;
            let wanted = content.and_then(|content| IssuedCertificate::read(content.expose()));
            for url in urls {
                let Some((address, port)) = url
                    .strip_prefix("https://")
                    .and_then(|rest| rest.trim_end_matches('/').rsplit_once(':'))
                else {
                    continue;
                };
                let Ok(port) = port.parse() else { continue };
                let shown = port_certificate::server_certificate(
                    remote,
                    address.trim_matches(['[', ']']),
                    port,
                )
                .await;
                if let (Some(shown), Some(wanted)) = (shown, &wanted)
                    && shown != wanted.der
                {
                    return Ok(Some(url));
                }
            }
        }
        Ok(None)
    }

    pub(super) async fn check_node(&self, host: &str) -> Result<StepCheck, StepFailure> {
        Ok(match self.unfinished_on(host).await? {
            Some(_) => StepCheck::Needed,
            None => {
                let count = self.places(host).count();
                let health = self.health.gate(false).await?;
                StepCheck::Done(format!("{} renewed; {health}", count_of(count, "file")))
            }
        })
    }

    pub(super) async fn renew(&self, host: &str) -> Result<(), StepFailure> {
        let remote = self.remote(host)?;
        // All of them before the first is written: what can't be signed changes nothing.
        let mut new = Vec::new();
        for (target, place) in self.places(host) {
            new.push((place, self.successor(target).await?));
        }
        self.health.gate(false).await?;
        self.check_cancelled()?;
        for (place, new) in &new {
            self.put(remote, place, new).await?;
        }
        let begin = Instant::now();
        while let Some(url) = self.stale_endpoint(remote).await? {
            if begin.elapsed() > SHOWN {
                return Err(StepFailure::new(format!(
                    "{host}: {url} still serves the old certificate {} s after the new one was installed",
                    SHOWN.as_secs()
                ))
                .hint("etcd reloads certificates for every connection: check that it uses the files in its configuration"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.reload(host).await?;
        if !self.health.comes_later() {
            self.wait_for_control_plane(host).await?;
        }
        self.health.gate(false).await.map(drop)
    }

    async fn reload(&self, host: &str) -> Result<(), StepFailure> {
        let remote = self.remote(host)?;
        let paths = self.paths(host);
        let old = processes::find_stale_processes(remote, &paths).await?;
        if old.is_empty() {
            return Ok(());
        }
        let names: Vec<&str> = old.iter().map(|old| old.name.as_str()).collect();
        self.note(host, format!("restarting {}", names.join(", ")));
        processes::restart(remote, &paths).await
    }

    /// One file: the old one is kept beside, the new one takes its place by a rename.
    async fn put(
        &self,
        remote: &RemoteHost,
        place: &CertificateLocation,
        new: &IssuedCertificate,
    ) -> Result<(), StepFailure> {
        let content = self.content(place).await?;
        let there = certificate(content.expose());
        if there.as_ref() == Some(new) {
            return Ok(());
        }
        let of_it = there.is_some_and(|there| there.identity == new.identity);
        let text = replace_certificate(content.expose(), new).map(Secret::new);
        let (true, Some(text)) = (of_it, text) else {
            return Err(StepFailure::new(format!(
                "{}: {} was changed by something else during this run",
                remote.name, place.path
            ))
            .hint(
                "find out what else renews certificates on this host, then run this command again",
            ));
        };
        let before = self.backup_path(place);
        let args = json!({ "argv": ["cp", "-p", "--", place.path, before], "creates": before });
        remote
            .run(remote.task("command", args), IndexMap::new())
            .await?;
        let [mode, owner, group] = &place.rights;
        remote
            .write(&place.path, text.expose(), [mode, owner, group], false)
            .await?;
        Ok(())
    }

    fn backup_path(&self, place: &CertificateLocation) -> String {
        format!("{}{BEFORE}{}", place.path, self.run.id())
    }

    /// Old certificates come back, unless the new ones serve: those stay.
    pub(super) async fn undo(&self, host: &str) -> Result<String, StepFailure> {
        if let Ok(StepCheck::Done(_)) = self.check_node(host).await {
            return Ok("the new certificates work and are kept".to_owned());
        }
        let remote = self.remote(host)?;
        let mut count = 0;
        for (_, place) in self.places(host) {
            let (path, before) = (quote(&place.path), quote(&self.backup_path(place)));
            let args = json!({ "_raw_params":
                format!("cmp -s {before} {path} || {{ cp -p -- {before} {path}.back && mv -fT -- {path}.back {path}; }}"),
                "removes": self.backup_path(place) });
            let outcome = remote
                .run(remote.task("shell", args), IndexMap::new())
                .await?;
            count += usize::from(outcome.changed);
        }
        if count == 0 {
            return Ok("nothing to undo".to_owned());
        }
        // Files have the times that they had, so whoever has read the new ones meanwhile doesn't show: those that were
        // ended for them have read a certificate that is good too.
        Ok(format!(
            "old certificates restored in {}",
            count_of(count, "file")
        ))
    }
}
