//! Notifications, alerts, metrics and the audit log of the healing daemon.

mod alertmanager;
mod audit_log;
mod firing_alerts;
mod json_client;
mod metrics;
mod notifier;
mod status_server;
#[cfg(test)]
mod test_receiver;
mod webhook;

pub use alertmanager::{AlertmanagerClient, NodeAlert};
pub use audit_log::{AuditError, AuditLog, IntactAuditFile, verify};
pub use firing_alerts::{FiringAlert, FiringAlerts};
pub use json_client::{HttpLogin, HttpTarget, TargetError};
pub use metrics::{CheckHealth, FleetMetrics, HealingMetrics, KIND, NodeMetrics};
pub use notifier::{Notifier, ReportChannel, Subscription};
pub use status_server::{ReadinessCheck, StatusServer, tokens_match};
pub use webhook::{WebhookFormat, WebhookNotice, WebhookReceiver};
