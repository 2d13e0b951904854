//! A grace period after a network failure. A kubelet needs some time to notice that the API server
//! is reachable again, and until then its node only seems to be broken.

use super::observation::{ApiStatus, NodeObservation, SshStatus};
use jiff::{SignedDuration, Timestamp};

/// Longer than the 45 s after which Kubernetes clients give up a dead HTTP/2 connection.
const GRACE: SignedDuration = SignedDuration::from_secs(60);

/// The last time at which the node's kubelet was running but could not reach the API server.
#[derive(Debug, Default)]
pub struct ReconnectGrace(Option<Timestamp>);

impl ReconnectGrace {
    /// Keeps the node counted as cut off until its kubelet has had time to report again.
    pub fn apply(&mut self, observation: &mut NodeObservation, now: Timestamp) {
        match &mut observation.ssh {
            _ if observation.api == ApiStatus::Ready => self.0 = None,
            SshStatus::Open {
                kubelet: true,
                reaches_api,
                ..
            } => {
                if !*reaches_api {
                    self.0 = Some(now);
                }
                let is_over = |at| now.duration_since(at).abs() > GRACE;
                *reaches_api = self.0.is_none_or(is_over);
            }
            _ => {}
        }
    }
}
