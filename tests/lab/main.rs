//! Clusters and hosts on real machines of the lab, one scenario a test. Needs root.
//!
//! A test without `#[ignore]` runs in `make test`. Any other names its size in the reason: `make test-full`, `make test-long`, or both.

#[macro_use]
mod case_report;
mod machines;
#[path = "../oracle/mod.rs"]
mod oracle;

mod actions;
mod apply;
mod backup_api_server;
mod backup_sets;
mod bundle;
mod certificates;
mod certs_list;
mod certs_renew;
mod chaos;
mod check_mode;
mod cluster_check;
mod conformance;
mod create;
mod disasters;
mod doctor;
mod drill;
mod etcd_members;
mod etcd_recover;
mod etcd_upgrade;
mod etcd_versions;
mod every_operation;
mod faults;
mod fencing;
mod healing;
mod hints;
mod hostile_agent;
mod hostile_cluster;
mod hostile_host;
mod identity;
mod ipv6;
mod journeys;
mod kubeadm;
mod kubelet_certificate;
mod kubernetes;
mod likeness;
mod linearizability;
mod loss_forecast;
mod matrix;
mod modules;
mod newest_data;
mod node_troubles;
mod nodes;
mod ordinary;
mod outside_client;
mod packages;
mod patch;
mod play;
mod quirks;
mod real_kubespray;
mod rebuild;
mod recorded_states;
mod recover;
mod replace_node;
mod restore_etcd;
mod restore_objects;
mod rotation;
mod schedule;
mod secrets;
mod serve;
mod settings;
mod shards;
mod snapshot;
mod stable_output;
mod static_pods;
mod successors;
mod systems;
mod team;
mod transcripts;
mod tutorial;
mod upgrade;
mod upgrade_far;
mod upgrade_kubespray;
mod verbs;
mod workloads;

#[path = "../cli/stores/bucket.rs"]
#[allow(dead_code, reason = "others use more of it")]
mod bucket;
#[path = "../cli/clouds/digitalocean.rs"]
#[allow(dead_code, reason = "others use more of it")]
mod digitalocean;
#[path = "../cli/clouds/openstack.rs"]
#[allow(dead_code, reason = "others use more of it")]
mod openstack;
#[path = "../cli/clouds/stand_in.rs"]
#[allow(dead_code, reason = "others use more of it")]
mod stand_in;
