//! Checks which keys each port accepts. A port that accepts no client, or also a "stranger" (a
//! client that neither key has signed for), shows nothing about the keys and is not counted. Ports
//! that accept a stranger are reported.

use super::context::RotateContext;
use super::key_store::{KeyStore, NewKey};
use super::phase::{KeySuccession, TrustPhase};
use super::tokens::sign_token;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_cluster::pki::port_certificate::{ProbeIdentity, server_certificate, status_for};
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::list_certs::tls_address;
use kopsrun_facts::certs::rotation::KeyPurpose;
use kopsrun_facts::etcd::events;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::{node, settings};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::wording::{count_of, list_some};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

/// The time limit for a port to reach the expected state. Components reload a changed ConfigMap
/// within a minute.
const PORT_STATE_LIMIT: Duration = Duration::from_secs(90);
/// The time limit for one answer of a port.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The API path for a token of a service account that every cluster has, and that has no rights.
const TOKEN_REQUEST: &str = "/api/v1/namespaces/kube-public/serviceaccounts/default/token";

struct TlsPort {
    kind: ComponentKind,
    address: String,
    number: u16,
}

fn find_port(component: &ComponentState) -> Option<TlsPort> {
    let (address_flag, port_flag, usual) = match component.kind {
        ComponentKind::ApiServer => ("bind-address", "secure-port", 6443),
        ComponentKind::ControllerManager => ("bind-address", "secure-port", 10257),
        ComponentKind::Scheduler => ("bind-address", "secure-port", 10259),
        ComponentKind::Kubelet => ("address", "port", 10250),
        _ => return None,
    };
    let config = component.current_config();
    let file = component
        .config_file
        .as_ref()
        .and_then(|path| settings::parse_document(component.file(path)?.as_bytes()));
    let setting = |name| {
        config
            .flag(name)
            .map(str::to_owned)
            .or_else(|| file.as_ref()?.get(name).map(settings::to_text))
    };

    let address =
        setting(address_flag).filter(|address| !["0.0.0.0", "::"].contains(&address.as_str()));
    let number = setting(port_flag)
        .and_then(|port| port.parse().ok())
        .unwrap_or(usual);
    (number != 0).then(|| TlsPort {
        kind: component.kind,
        address: address.unwrap_or_else(|| "127.0.0.1".to_owned()),
        number,
    })
}

fn list_ports(machine: MachineModel, has_kubernetes: bool) -> Vec<TlsPort> {
    let in_use = machine
        .components
        .iter()
        .filter(|component| has_kubernetes && component.is_in_use());
    let mut ports: Vec<_> = in_use.filter_map(find_port).collect();

    let etcd = EtcdInstances::from_machine(machine, EtcdClusterKind::default());
    for instance in etcd
        .member
        .iter()
        .chain(events::find_member(&etcd))
        .filter(|instance| instance.state.is_in_use())
    {
        let served = instance.settings.served_certificates();
        for url in served.flat_map(|(_, urls)| urls) {
            let port = |(address, number): (&str, u16)| TlsPort {
                kind: ComponentKind::Etcd,
                address: address.to_owned(),
                number,
            };
            ports.extend(tls_address(&url).map(port));
        }
    }
    ports
}

/// The result of checking one key on one port.
enum PortVerdict {
    Proves,
    AcceptsNobody,
    AcceptsStrangers,
}

/// The results for all ports of one host.
#[derive(Default)]
struct HostProof {
    /// For each port with a meaningful result, the indexes of the probes that gave one.
    ports: Vec<Vec<usize>>,
    /// The ports that accept any client, as `kubelet on node4, port 10250`.
    open_ports: BTreeSet<String>,
}

/// Three client identities that differ only in the key that has signed them.
struct KeyProbe<'a> {
    change: KeySuccession<'a>,
    retiring: ProbeIdentity,
    successor: ProbeIdentity,
    stranger: ProbeIdentity,
}

impl KeyProbe<'_> {
    /// Returns true if the probe applies to this port. A token is never sent to a worker, because
    /// the receiver could reuse it.
    fn is_for_port(&self, port: &TlsPort, is_control_plane: bool) -> bool {
        self.change
            .key
            .purposes
            .iter()
            .any(|purpose| match purpose {
                KeyPurpose::Kubernetes => port.kind != ComponentKind::Etcd,
                KeyPurpose::Etcd => port.kind == ComponentKind::Etcd,
                KeyPurpose::FrontProxy => ComponentKind::CONTROL_PLANE.contains(&port.kind),
                KeyPurpose::ServiceAccount => {
                    port.kind == ComponentKind::ApiServer && is_control_plane
                }
            })
    }

    /// Tries all three identities on the port. Fails if the result is wrong after this phase.
    async fn ask_port(
        &self,
        remote: &RemoteHost,
        port: &TlsPort,
        phase: TrustPhase,
    ) -> Result<PortVerdict, String> {
        let place = format!(
            "{} on {}, port {},",
            port.kind.program(),
            remote.name,
            port.number
        );
        let path = if port.kind == ComponentKind::Etcd {
            "/version"
        } else {
            "/configz"
        };

        // A timeout is not a rejection. To reject a client, etcd ends the handshake, and the other
        // components answer 401.
        let accepts = async |identity| match timeout(
            ANSWER_LIMIT,
            status_for(remote, &port.address, port.number, path, identity),
        )
        .await
        {
            Ok(Some(status)) => Ok(status != 401),
            Ok(None) if port.kind == ComponentKind::Etcd => Ok(false),
            _ => Err(format!("{place} doesn't answer")),
        };
        let retiring = accepts(&self.retiring).await?;
        let successor = accepts(&self.successor).await?;
        let stranger = accepts(&self.stranger).await?;
        let is_open = successor
            || server_certificate(remote, &port.address, port.number)
                .await
                .is_some();

        let key = self.change.key.describe();
        match phase {
            _ if !is_open => Err(format!("{place} doesn't answer")),
            _ if stranger => Ok(PortVerdict::AcceptsStrangers),
            TrustPhase::Drop if retiring => Err(format!("{place} still accepts {key}")),
            _ if retiring && !successor => {
                Err(format!("{place} doesn't accept the successor of {key}"))
            }
            _ if successor => Ok(PortVerdict::Proves),
            _ => Ok(PortVerdict::AcceptsNobody),
        }
    }
}

fn present_certificate<'a>(blocks: impl IntoIterator<Item = &'a PemBlock>) -> ProbeIdentity {
    // A certificate of the front proxy is accepted only together with a user name.
    ProbeIdentity {
        certificate: Some(PemBlock::format_all(blocks)),
        headers: "X-Remote-User: kopsrun:probe\r\n".to_owned(),
    }
}

/// Creates a self-signed client certificate without groups and addresses, and its key.
fn make_stranger(name: &str) -> Option<(IssuedCertificate, NewKey)> {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().ok()?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    Some((
        IssuedCertificate::der(params.self_signed(&key).ok()?.der())?,
        NewKey::from_pair(key),
    ))
}

impl RotateContext {
    /// Builds the probe for a CA. Returns `None` if, for one of the two CAs, the hosts have neither
    /// its private key nor a client certificate that it signed.
    async fn prepare_certificates<'a>(
        &self,
        change: KeySuccession<'a>,
        store: &KeyStore,
    ) -> Result<Option<KeyProbe<'a>>, OperationError> {
        let (stranger, key) = make_stranger(&change.key.client_name)
            .ok_or_else(|| OperationError::new("no test certificate can be made"))?;

        let identify = async |authority: &PemBlock| {
            // Present the longest chain that a client could: a port may trust only a CA above.
            let cross = change
                .key
                .cross
                .iter()
                .filter(|cross| cross.has_same_key(authority));
            let chain: Vec<_> = cross.chain([authority]).collect();
            if store.find_key(authority).is_some() {
                let end = Timestamp::now() + SignedDuration::from_hours(1);
                let site = &self.cx.site;
                let leaf = store
                    .issue_certificate(site, authority, &stranger, &key.public.public_key, end)
                    .await?;
                return Ok(Some(present_certificate(
                    [&leaf, &key.private].into_iter().chain(chain),
                )));
            }

            let live = KeyStore::from_live_files(&self.read_servers().await?);
            let client = store
                .find_client(authority)
                .or_else(|| live.find_client(authority));
            Ok::<_, OperationError>(
                client.map(|blocks| present_certificate(blocks.into_iter().chain(chain))),
            )
        };

        let both = identify(change.retiring())
            .await?
            .zip(identify(change.successor()).await?);
        let stranger = present_certificate([&stranger.into(), &key.private]);
        Ok(both.map(|(retiring, successor)| KeyProbe {
            change,
            retiring,
            successor,
            stranger,
        }))
    }

    /// Builds the probe for the service account key. Returns `None` if a token can't be signed with
    /// one of the two keys.
    async fn prepare_tokens<'a>(
        &self,
        change: KeySuccession<'a>,
        store: &KeyStore,
    ) -> Result<Option<KeyProbe<'a>>, OperationError> {
        let kube = node::open(&self.cx.site).await?;
        let request = json!({ "spec": { "expirationSeconds": 600 } });
        let answer = kube
            .send("get a test token", Method::POST, TOKEN_REQUEST, &request)
            .await?;

        let present = |token: String| ProbeIdentity {
            certificate: None,
            headers: format!("Authorization: Bearer {token}\r\n"),
        };
        let identify = async |public| match store.find_key(public) {
            Some(key) => {
                sign_token(
                    &self.cx.site,
                    answer["status"]["token"].as_str().unwrap_or_default(),
                    public,
                    &key,
                )
                .await
            }
            None => Ok(None),
        };

        let both = identify(change.retiring())
            .await?
            .zip(identify(change.successor()).await?);
        let stranger = present("stranger".to_owned());
        Ok(both.map(|(old, new)| KeyProbe {
            change,
            retiring: present(old),
            successor: present(new),
            stranger,
        }))
    }

    async fn ask_host(
        &self,
        host: &str,
        probes: &[KeyProbe<'_>],
        phase: TrustPhase,
    ) -> Result<HostProof, OperationError> {
        let remote = self.cx.site.host(host).await?;
        let is_control_plane = self.identify_host(host).roles.control_plane;

        let mut proof = HostProof::default();
        for port in list_ports(read_machine(&remote).await?, self.has_kubernetes) {
            let mut proven = Vec::new();
            for (index, probe) in probes
                .iter()
                .enumerate()
                .filter(|(_, probe)| probe.is_for_port(&port, is_control_plane))
            {
                let probe = async || Ok(probe.ask_port(&remote, &port, phase).await);
                let on_timeout = |why| {
                    OperationError::new(why).hint("look for a file with CAs in that component's settings that was not changed")
                };
                let verdict = self
                    .cx
                    .wait()
                    .until(
                        "the ports",
                        Duration::from_secs(1),
                        PORT_STATE_LIMIT,
                        probe,
                        on_timeout,
                    )
                    .await?;
                match verdict {
                    PortVerdict::Proves => proven.push(index),
                    PortVerdict::AcceptsNobody => {}
                    PortVerdict::AcceptsStrangers => {
                        proof.open_ports.insert(format!(
                            "{} on {host}, port {}",
                            port.kind.program(),
                            port.number
                        ));
                    }
                }
            }
            if !proven.is_empty() {
                proof.ports.push(proven);
            }
        }
        Ok(proof)
    }

    /// Checks the ports of all hosts after [`TrustPhase::Trust`] or [`TrustPhase::Drop`], and
    /// returns a summary.
    pub(super) async fn prove_ports(&self, phase: TrustPhase) -> Result<String, OperationError> {
        let state = self.state();
        let mut probes = Vec::new();
        for change in self.list_changes(&state) {
            probes.extend(match change.key.old.certificate {
                Some(_) => self.prepare_certificates(change, &state.store).await?,
                None => self.prepare_tokens(change, &state.store).await?,
            });
        }

        let checks = self
            .list_hosts()
            .map(|host| self.ask_host(host, &probes, phase));
        let proofs = try_join_hosts(checks.collect()).await?;
        let ports: Vec<&Vec<usize>> = proofs.iter().flat_map(|proof| &proof.ports).collect();

        let count = count_of(ports.len(), "port");
        let (stays, leaves) = self.options.goal.name_keys();
        let mut sentences = Vec::new();
        if !ports.is_empty() {
            sentences.push(match phase {
                TrustPhase::Drop => {
                    format!(
                        "the {leaves} keys are rejected and the {stays} ones accepted on {count}"
                    )
                }
                _ => format!("the {stays} keys are accepted on {count}"),
            });
        }
        let unproven = state.record.keys.iter().filter(|key| {
            ports
                .iter()
                .copied()
                .flatten()
                .all(|index| probes[*index].change.key != *key)
        });
        sentences
            .extend(unproven.map(|key| format!("NOT CHECKED on any port: {}", key.describe())));
        let open_ports = list_some(proofs.iter().flat_map(|proof| &proof.open_ports));
        if phase == TrustPhase::Drop && !open_ports.is_empty() {
            sentences.push(format!(
                "these accept any client, and so the {leaves} keys too: {open_ports}"
            ));
        }
        Ok(sentences.join("; "))
    }
}
