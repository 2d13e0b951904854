//! The public facts about certificates and their rotation. Those with keys are in `credentials`.

use super::{ClusterHost, ClusterState, PlanOutcome, PlanResult, collect_all};
use jiff::Timestamp;
use kopsrun_cluster::etcd::etcd_settings::EtcdSettings;
use kopsrun_facts::certs::certificate_summary::CertificateSummary;
use kopsrun_facts::certs::etcd_member_certs::{self, FileVerdict, LiveAuthorities};
use kopsrun_facts::certs::host_certificates::HostCertificates;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::certs::host_keys::{self, AuthorityExpiry};
use kopsrun_facts::certs::list_certs::{self, CertificateListing, ExpiryLimits, ServedCertificate};
use kopsrun_facts::certs::rotation::{self, UNDER_WAY, advise_finishing};
use kopsrun_facts::certs::shared_files::{NewerFiles, SharedFilePaths};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{deduplicate_hints, suggest_command};
use std::collections::BTreeSet;
use std::time::Duration;

impl ClusterState {
    /// Returns true if a control-plane or etcd host that answers has the record of a rotation.
    pub fn is_rotation_under_way(&self) -> PlanResult<bool> {
        self.observe(&["is_rotation_under_way"], async |reader| {
            Ok(rotation::is_under_way(&reader.site).await)
        })
        .copied()
    }

    /// Refuses while a rotation is in progress. Call it in operations in which kubeadm writes
    /// manifests or kubeconfigs.
    pub fn refuse_rotation(&self) -> PlanResult<()> {
        if self.is_rotation_under_way()? {
            let why = format!("{UNDER_WAY}, and kubeadm would undo a part of it");
            return Err(OperationError::new(why).hint(advise_finishing()).into());
        }
        Ok(())
    }

    /// Returns the time of the last change to the CA bundle that pods get.
    pub fn root_ca_change(&self) -> PlanResult<Timestamp> {
        self.observe(&["root_ca_change"], async |reader| {
            rotation::read_root_change(reader.kube().await?).await
        })
        .copied()
    }

    /// Returns the number of pods that may have read their CA bundle before its last change.
    pub fn count_older_pods(&self) -> PlanResult<usize> {
        let change = self.root_ca_change()?;
        self.observe(&["pods_before_root_ca_change"], async move |reader| {
            let mut older = 0;
            let kube = reader.kube().await?;
            kube.for_each_pod(None, |pod| {
                older += usize::from(rotation::is_older_pod(&pod.use_to_refuse_or_wait(), change));
            })
            .await?;
            Ok(older)
        })
        .copied()
    }

    /// Returns true if `authority` has signed `certificate`. This is a fact of its own, because a
    /// summary has neither the signature nor the public key.
    pub fn is_signed_by(
        &self,
        certificate: &CertificateSummary,
        authority: &CertificateSummary,
    ) -> PlanResult<bool> {
        if certificate.issuer != authority.subject {
            return Ok(false);
        }

        let key: [&str; 3] = [
            "signatures",
            &authority.fingerprint,
            &certificate.fingerprint,
        ];
        let certificate = certificate.require_whole();
        let authority = authority.require_whole();
        self.observe(
            &key,
            async move |_| Ok(certificate?.signed_by(&*authority?)),
        )
        .copied()
    }

    /// Returns the certificates in the files and on the ports of `hosts`, also from the paths
    /// `more`. A host that can't be read, or not within `time_limit`, is named in the result.
    pub fn certificate_listing(
        &self,
        site: &ClusterSite,
        hosts: &[String],
        more: &[String],
        limits: ExpiryLimits,
        time_limit: Option<Duration>,
    ) -> PlanResult<CertificateListing> {
        let read_host = |host| {
            let host = self.host(host);
            let stored = host.certificates_within(more, time_limit);
            let served = host.served_certificates(time_limit);
            stored.and_then(|stored| Ok((stored, served?))).attempt()
        };
        let results = collect_all(hosts.iter().map(String::as_str).map(read_host))?;

        let mut listing = CertificateListing::default();
        for (node, result) in hosts.iter().zip(results) {
            let (stored, served) = match result {
                Ok(certificates) => certificates,
                Err(why) => {
                    listing.unread.push((node.clone(), why.message));
                    listing.advice.extend(why.hints);
                    continue;
                }
            };

            let served = served.iter().filter(|port| !port.is_forwarded(site, node));
            let served: Vec<_> = served.collect();
            let lines = list_certs::rate_certificates(node, stored, &served, self.now(), limits);
            listing.certificates.extend(lines);

            for path in &stored.damaged {
                let why = format!("{path} is empty or damaged");
                listing.unread.push((node.clone(), why));
                listing.advice.push(
                    suggest_command(
                        "bring the file back from a backup set",
                        "kopsrun restore certs",
                    )
                    .value(&node),
                );
            }

            for path in &stored.misplaced_directories {
                let why = format!("{path} is a directory, not a file");
                listing.unread.push((node.clone(), why));
                listing.advice.push(
                    suggest_command(
                        "remove the directory, then bring the file back from a backup set",
                        "kopsrun restore certs",
                    )
                    .value(&node),
                );
            }
        }

        listing.advice = deduplicate_hints(&listing.advice);
        listing.sort();
        Ok(listing)
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns the summaries of the certificates in the host's files.
    pub fn certificates(self) -> PlanResult<&'a HostCertificates> {
        self.certificates_with(&[])
    }

    /// Like [`Self::certificates`], but also has the files at and below the paths `more`.
    pub fn certificates_with(self, more: &[String]) -> PlanResult<&'a HostCertificates> {
        self.certificates_within(more, None)
    }

    /// The time limit is not in the key: it can make the read fail, but never changes the value.
    fn certificates_within(
        self,
        more: &[String],
        time_limit: Option<Duration>,
    ) -> PlanResult<&'a HostCertificates> {
        let paths = format!("{more:?}");
        let more = more.to_vec();
        self.observe_by_name(&["certificates", &paths], async move |reader, host| {
            let read = async {
                let remote = reader.site.host(host).await?;
                HostCertificates::read(&reader.site, &remote, &more).await
            };
            read_within(host, time_limit, Box::pin(read)).await
        })
    }

    /// Returns the certificates on the ports of etcd and of the Kubernetes components.
    fn served_certificates(
        self,
        time_limit: Option<Duration>,
    ) -> PlanResult<&'a [ServedCertificate]> {
        self.observe_by_name(&["port_certificates"], async move |reader, host| {
            let read = async { Ok(list_certs::read_served(&reader.site.host(host).await?).await) };
            read_within(host, time_limit, Box::pin(read)).await
        })
        .map(Vec::as_slice)
    }

    /// Returns the expiry of the CAs that the host's API server and etcd member use.
    pub fn authority_expiries(self) -> PlanResult<&'a [AuthorityExpiry]> {
        self.observe_by_name(&["authority_expiries"], async |reader, host| {
            let credentials = Box::pin(HostCredentials::read(&reader.site, host)).await?;
            let roles = reader.site.roles()(host);
            Ok(host_keys::list_expiries(&credentials, roles))
        })
        .map(Vec::as_slice)
    }

    /// Returns the CAs in the files that these etcd settings name as trusted.
    pub fn etcd_authorities(self, settings: &EtcdSettings) -> PlanResult<&'a LiveAuthorities> {
        let paths = LiveAuthorities::describe_paths(settings);
        let settings = settings.clone();
        self.observe(&["etcd_authorities", &paths], async move |remote| {
            LiveAuthorities::read(remote, &settings).await
        })
    }

    /// Returns the faults of the certificates that these etcd settings name, for a member with
    /// these addresses in a cluster that trusts `live`.
    pub fn member_certificates(
        self,
        settings: &EtcdSettings,
        addresses: &BTreeSet<String>,
        live: &LiveAuthorities,
    ) -> PlanResult<Vec<FileVerdict>> {
        let hash = etcd_member_certs::hash_requirements(settings, addresses, live);
        let settings = settings.clone();
        let addresses = addresses.clone();
        let live = live.clone();

        // The JSON of a verdict is the output of `certs check`, which leaves `absent` out.
        let files = self.observe(&["member_certificates", &hash], async move |remote| {
            let check = etcd_member_certs::check_member_certificates;
            let verdicts = check(remote, &settings, &addresses, &live).await?;
            let pairs = verdicts.into_iter().map(|file| (file.absent, file));
            Ok(pairs.collect::<Vec<_>>())
        })?;
        let verdicts = files.iter().map(|(absent, file)| FileVerdict {
            absent: *absent,
            ..file.clone()
        });
        Ok(verdicts.collect())
    }

    /// Returns the versions of the host's files at `paths`, to compare them with a backup set.
    pub fn newer_files(self, paths: SharedFilePaths) -> PlanResult<&'a NewerFiles> {
        let key = format!("{paths:?}");
        self.observe_secret(&["newer_files", &key], async move |remote| {
            NewerFiles::read(remote, &paths).await
        })
    }
}

async fn read_within<T>(
    host: &str,
    time_limit: Option<Duration>,
    read: impl Future<Output = Result<T, OperationError>>,
) -> Result<T, OperationError> {
    let Some(limit) = time_limit else {
        return read.await;
    };
    let result = tokio::time::timeout(limit, read).await;
    result.map_err(|_| OperationError::new(format!("{host} has not answered in time")))?
}
