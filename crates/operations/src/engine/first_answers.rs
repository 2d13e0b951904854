//! Asks many hosts where some are enough, so that one that is off or frozen keeps nobody waiting.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::time::Duration;
use tokio::time::timeout;

/// Once one answer is there, each further one is waited for at most `patience`.
///
/// Late questions go on in the background: dropped, they would break off a connection that others wait for.
pub async fn collect_answers<T: Send + 'static>(
    questions: impl IntoIterator<Item = impl Future<Output = Option<T>> + Send + 'static>,
    patience: Duration,
) -> Vec<T> {
    let mut open: FuturesUnordered<_> = questions.into_iter().map(tokio::spawn).collect();
    let (mut answers, mut limit) = (Vec::new(), Duration::MAX);
    while let Ok(Some(ended)) = timeout(limit, open.next()).await {
        if let Ok(Some(answer)) = ended {
            answers.push(answer);
            limit = patience;
        }
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_host_that_hangs_is_left_out() {
        let ask = |host: &'static str| async move {
            match host {
                "frozen" => std::future::pending().await,
                "refusing" => None,
                _ => Some(host),
            }
        };
        let questions = ["frozen", "refusing", "well"].map(ask);
        assert_eq!(collect_answers(questions, Duration::ZERO).await, ["well"]);
    }
}
