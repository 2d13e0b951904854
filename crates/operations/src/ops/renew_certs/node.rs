//! One node: its files, what its etcd shows, and the processes that read the files. Changes none of the files.

use super::collect_facts::certificate;
use super::facts::{CertificateLocation, RenewTarget};
use super::processes;
use super::renew_context::RenewContext;
use crate::engine::StepFailure;
use crate::facts::certs::list_certs::tls_address;
use crate::facts::control_plane;
use crate::facts::machine::{read_machine, refuse_obstacles};
use crate::steps::supervise;
use jiff::Timestamp;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_cluster::{RemoteHost, etcd::etcd_settings, pki::port_certificate};
use kopsrun_safe_types::secret::Secret;
use std::collections::BTreeMap;

/// For each host whose control plane reads one of the files: why it isn't at work now, if so. Empty if a certificate has expired, which
/// explains any fault.
///
/// # Errors
/// A process that reads one of the files could not be restarted.
pub(super) async fn find_faults(
    remotes: &BTreeMap<String, RemoteHost>,
    targets: &[RenewTarget],
    now: Timestamp,
) -> Result<BTreeMap<String, Option<String>>, StepFailure> {
    let mut faults = BTreeMap::new();
    let has_ended = targets.iter().any(|target| target.issued.not_after <= now);
    for (host, remote) in remotes {
        let places = targets.iter().flat_map(|target| &target.places);
        let own = Vec::from_iter(places.filter(|place| place.host == *host));
        if own.is_empty() {
            continue;
        }
        let machine = read_machine(remote).await?;
        if !own
            .iter()
            .any(|place| processes::is_read_by_control_plane(&machine, &place.path))
        {
            continue;
        }
        refuse_obstacles(
            host,
            machine.unsupervised_obstacles(&ComponentKind::CONTROL_PLANE),
        )?;
        if !has_ended {
            let fault = control_plane::find_fault(remote, &machine).await;
            faults.insert(host.clone(), fault);
        }
    }
    Ok(faults)
}

impl RenewContext {
    pub(super) fn places<'a>(
        &'a self,
        host: &'a str,
    ) -> impl Iterator<Item = (&'a RenewTarget, &'a CertificateLocation)> {
        self.targets.iter().flat_map(move |target| {
            let here = target.places.iter().filter(move |place| place.host == host);
            here.map(move |place| (target, place))
        })
    }

    pub(super) fn paths<'a>(&'a self, host: &'a str) -> Vec<&'a str> {
        self.places(host)
            .map(|(_, place)| place.path.as_str())
            .collect()
    }

    pub(super) async fn content(
        &self,
        place: &CertificateLocation,
    ) -> Result<Secret<Vec<u8>>, StepFailure> {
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
        let machine = read_machine(remote).await?;
        let old = processes::find_stale_processes(remote, &machine, &self.paths(host)).await?;
        if let Some(old) = old.first() {
            return Ok(Some(format!(
                "{} still uses the old certificate",
                old.kind.program()
            )));
        }
        if !self.has_control_plane(host, &machine) {
            return Ok(None);
        }
        // Without etcd no API server gets ready: then all are looked at in the end.
        if !self.health.comes_later()
            && let Some(why) = control_plane::find_fault(remote, &machine).await
        {
            return Ok(Some(why));
        }
        let shown = control_plane::served_certificate(remote, &machine).await;
        let is_old = |shown: &IssuedCertificate| {
            let renewed = |(target, _): (&RenewTarget, _)| target.issued.identity == shown.identity;
            !self.is_new(shown) && self.places(host).any(renewed)
        };
        Ok(shown
            .filter(is_old)
            .map(|_| "the API server still serves an old certificate".to_owned()))
    }

    /// Parts of the control plane read some of the new files there, and were at work before.
    fn has_control_plane(&self, host: &str, machine: &MachineModel) -> bool {
        let mut paths = self.paths(host).into_iter();
        !self.unwell.contains(host)
            && paths.any(|path| processes::is_read_by_control_plane(machine, path))
    }

    /// Wait until the control plane of this node is at work with its new certificates.
    pub(super) async fn wait_for_control_plane(&self, host: &str) -> Result<(), StepFailure> {
        if self.has_control_plane(host, &read_machine(self.remote(host)?).await?) {
            supervise::start_and_wait(self.remote(host)?, supervise::START_LIMIT, self.cx.wait())
                .await
        } else {
            Ok(())
        }
    }

    /// An address at which the etcd of this node shows another certificate than that of its file, although its file is one
    /// of those that were made anew. Where nobody answers, nothing is shown.
    pub(super) async fn stale_endpoint(
        &self,
        remote: &RemoteHost,
    ) -> Result<Option<String>, StepFailure> {
        let failed = |error| StepFailure::from_host_io(&remote.name, error);
        let Some(settings) = etcd_settings::settings(remote).await.map_err(failed)? else {
            return Ok(None);
        };
        for (path, urls) in settings.served_certificates() {
            if !self.paths(&remote.name).contains(&path) {
                continue;
            }
            let content = remote.read(path).await.map_err(failed)?;
            let wanted = content.and_then(|content| IssuedCertificate::read(content.expose()));
            for url in urls {
                let Some((address, port)) = tls_address(&url) else {
                    continue;
                };
                let shown = port_certificate::server_certificate(remote, address, port).await;
                if let (Some(shown), Some(wanted)) = (shown, &wanted)
                    && shown != wanted.der
                {
                    return Ok(Some(url));
                }
            }
        }
        Ok(None)
    }
}
