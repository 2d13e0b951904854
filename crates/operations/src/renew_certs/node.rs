//! Examines one node: its certificate files, the certificates that its etcd serves, and the
//! processes that read the files. This module changes none of the files.

use super::facts::{CertificateLocation, RenewTarget};
use super::file_content::certificate;
use super::processes;
use super::renew_context::RenewContext;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::MachineModel;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_cluster::{RemoteHost, etcd::etcd_settings, pki::port_certificate};
use kopsrun_facts::certs::list_certs::tls_address;
use kopsrun_facts::control_plane;
use kopsrun_facts::machine::read_machine;
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use kopsrun_steps::supervise;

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

    /// Returns the paths of the host's renewed files, and the links by which components read them.
    pub(super) fn paths<'a>(&'a self, host: &'a str) -> Vec<&'a str> {
        self.places(host)
            .flat_map(|(_, place)| place.list_paths())
            .collect()
    }

    pub(super) async fn content(
        &self,
        place: &CertificateLocation,
    ) -> Result<Secret<Vec<u8>>, OperationError> {
        let remote = self.cx.site.host(&place.host).await?;
        let content = remote.read(&place.path).await;
        content
            .map_err(|error| OperationError::new(format!("{}: {error}", place.host)))?
            .ok_or_else(|| {
                OperationError::new(format!("{}: {} has disappeared", place.host, place.path))
                    .hint("check whether another tool or person is changing these files")
            })
    }

    /// Describes the first thing that is not finished on a node, or returns `None` if all is done.
    pub(super) async fn unfinished_on(&self, host: &str) -> Result<Option<String>, OperationError> {
        let remote = &self.cx.site.host(host).await?;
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
        // No API server gets ready while etcd is down, so they are then checked in the last step.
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

    /// Returns true if control-plane components on the host read a renewed file, and were healthy
    /// before.
    fn has_control_plane(&self, host: &str, machine: &MachineModel) -> bool {
        let mut paths = self.paths(host).into_iter();
        !self.unwell.contains(host)
            && paths.any(|path| processes::is_read_by_control_plane(machine, path))
    }

    /// Waits until the control plane of this node is healthy with its new certificates.
    pub(super) async fn wait_for_control_plane(&self, host: &str) -> Result<(), OperationError> {
        let remote = self.cx.site.host(host).await?;
        if self.has_control_plane(host, &read_machine(&remote).await?) {
            supervise::start_and_wait(&remote, supervise::START_LIMIT, self.cx.wait()).await
        } else {
            Ok(())
        }
    }

    /// Returns a URL at which this node's etcd serves another certificate than the one in its
    /// renewed file, or `None` if there is no such URL. A URL that does not answer is skipped.
    pub(super) async fn stale_endpoint(
        &self,
        remote: &RemoteHost,
    ) -> Result<Option<String>, OperationError> {
        let failed = |error| OperationError::from_host_io(&remote.name, error);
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
