//! Made-up findings for the tests of whole plans.

use super::facts::{CertificateSource, HostsByMember, MemberHost, MembershipFacts};
use super::plan::{MembershipOverrides, plan};
use super::planned_member::CheckedMemberChange;
use super::{MemberFindings, MembershipRequest, title};
use crate::update_apiservers::UpdateApiServers;
use kopsrun_facts::etcd::inspect_member_machine::{DataDirState, MachineState};
use kopsrun_step_engine::test_cluster::{TestCluster, view_of};

fn member_host(host: &str) -> MemberHost {
    let number = host.trim_start_matches("node");
    MemberHost {
        host: host.to_owned(),
        member: format!("etcd{number}"),
        peer_url: format!("https://10.0.0.{number}:2380"),
        client_url: format!("https://10.0.0.{number}:2379"),
    }
}

impl MemberFindings {
    /// Builds findings in which the new machine is empty. `health` is as for [`view_of`].
    pub fn for_test(cluster: &TestCluster, request: &MembershipRequest, health: &str) -> Self {
        let facts = MembershipFacts {
            node: member_host(&request.node),
            target: member_host(request.target_host()),
            view: view_of(health),
            hosts: HostsByMember((1..=3).map(|id| (id, format!("node{id}"))).collect()),
            term_stable: true,
            machine: MachineState::Reachable {
                running: false,
                data: DataDirState::None,
            },
            certificates: CertificateSource::New("node1".to_owned()),
            earlier: None,
            unit: None,
        };

        let overrides = MembershipOverrides {
            adds: request.adds,
            ..MembershipOverrides::default()
        };
        let plan = plan(&facts, overrides).expect("a plan");

        Self {
            title: title(request),
            has_kubernetes: true,
            new_key: None,
            leaves_etcd_host: false,
            notes: Vec::new(),
            main: CheckedMemberChange::new(&cluster.cx.site, &facts, plan),
            for_events: None,
            api_servers: Some(UpdateApiServers {
                cx: cluster.cx.clone(),
                without: None,
                with: None,
                has_new_address: facts.node != facts.target || request.adds,
                has_events_etcd: false,
            }),
            next: Vec::new(),
        }
    }
}
