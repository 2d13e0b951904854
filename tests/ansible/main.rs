//! kopsrun beside the real Ansible: the same playbooks, modules, templates, settings and vaults through both.

#[path = "../oracle/mod.rs"]
mod oracle;

mod differential;
mod kubespray;
mod modules;
mod plugins;
mod schemas;
mod semantics;
mod settings;
mod shadow;
mod templates;
mod templates_oracle;
mod vault;
