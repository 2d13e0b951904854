//! `--skip-check`: the one option that waives a safety check, by its name.
//!
//! Consent to a loss of data is not a check. It has options of its own, such as `--discard-data`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Arg, Args, ValueEnum};

/// A safety check that the operator may waive. Its refusal prints the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SafetyCheck {
    /// A recent, verified backup exists
    Backup,
    /// Evicted pods can start on another node (otherwise they stay Pending)
    Downtime,
    /// No other tool or person has cordoned nodes or works on them
    OtherOperators,
    /// The new control plane starts on a copy of the data
    TrialStart,
    /// The backup set has passed a restore drill
    Verification,
    /// The keys that encrypt the Secrets of the backup set still exist
    EncryptionKeys,
    /// The cluster is the one that the backups were taken from
    ClusterIdentity,
    /// The CA of the backup set is the cluster's current CA
    Ca,
    /// The node is unhealthy
    Health,
}

/// The checks of a drain.
pub(crate) const DRAIN_CHECKS: &[SafetyCheck] =
    &[SafetyCheck::Downtime, SafetyCheck::OtherOperators];
/// The checks of an operation that takes nodes out of service.
pub(crate) const NODE_CHECKS: &[SafetyCheck] = &[
    SafetyCheck::Backup,
    SafetyCheck::Downtime,
    SafetyCheck::OtherOperators,
];
/// The checks of an operation that also changes the control plane.
pub(crate) const CONTROL_PLANE_CHECKS: &[SafetyCheck] = &[
    SafetyCheck::Backup,
    SafetyCheck::Downtime,
    SafetyCheck::OtherOperators,
    SafetyCheck::TrialStart,
];

/// The checks that the operator has waived. Each command names its own with [`offer_checks`].
#[derive(Debug, Clone, Args)]
pub(crate) struct SkippedChecks {
    /// Skip a safety check, by the name that its refusal prints
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    skip_check: Vec<SafetyCheck>,
}

impl SkippedChecks {
    pub(crate) fn contains(&self, check: SafetyCheck) -> bool {
        self.skip_check.contains(&check)
    }
}

/// Returns the change of `--skip-check` that makes it accept only `checks`.
pub(crate) fn offer_checks(checks: &[SafetyCheck]) -> impl FnOnce(Arg) -> Arg {
    let names = PossibleValuesParser::new(checks.iter().filter_map(ValueEnum::to_possible_value));
    |option| option.value_parser(names.try_map(|name| SafetyCheck::from_str(&name, false)))
}
