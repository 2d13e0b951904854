//! The program and its parts on this machine alone, beside a real sshd, a real etcd and clouds that are played. Needs no root.

mod harness;
mod local_etcd;
#[path = "../oracle/mod.rs"]
mod oracle;

mod backup_keys;
mod clouds;
mod cluster_etcd;
mod command_line;
mod completion;
mod connection;
mod dynamic_groups;
mod elections;
mod hints;
mod hostile_answers;
mod hostile_repository;
mod idioms;
mod init_import;
mod inventory_vault;
mod layers;
mod lint_scripts;
mod losses;
mod misspelt_variables;
mod names;
mod operation_playbooks;
mod ordinary_inventories;
mod packaging;
mod play;
mod play_flow;
mod recorded_plans;
mod settings;
mod shellcheck;
mod silent_hosts;
mod step_files;
mod stored;
mod stores;
mod terminal;
mod test_sizes;
mod tidy;
mod viewers;
mod words;
mod wrong_inputs;
