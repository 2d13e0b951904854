//! A kubelet needs a while to notice that its way to the API server is open again. Until then its node only looks broken.

use super::observation::{ApiStatus, NodeObservation, SshStatus};
use jiff::{SignedDuration, Timestamp};

/// Kubernetes' clients give up a dead HTTP/2 connection after 45 s.
const GRACE: SignedDuration = SignedDuration::from_secs(60);

/// When a node's running kubelet was last seen without a way to the API server.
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
