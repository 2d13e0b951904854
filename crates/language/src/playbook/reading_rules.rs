//! Settings of ansible.cfg that change how playbooks and roles are read.

use crate::semantics::AnsibleSemantics;
use crate::yaml::DuplicateKeyPolicy;

/// The default is Ansible's.
#[derive(Clone, Debug, Default)]
pub struct ReadingRules {
    /// `private_role_vars`: the play sees the variables of a role only with `public: true`.
    pub private_role_vars: bool,
    pub duplicate_keys: DuplicateKeyPolicy,
    /// `yaml_valid_extensions`, with their dots. Of a role's files, Ansible applies it to `meta/argument_specs` only.
    pub yaml_extensions: Option<Vec<String>>,
    pub semantics: AnsibleSemantics,
    /// No Python module or action plugin replaces a built-in module of the same name.
    pub prefers_built_in: bool,
    pub version_mismatch: VersionMismatchPolicy,
}

/// `collections_on_ansible_version_mismatch`: what it means that a collection requires another release of Ansible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VersionMismatchPolicy {
    #[default]
    Warns,
    Fails,
    Ignores,
}
