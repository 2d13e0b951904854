//! Queries many hosts when some answers are enough, so that a host that is powered off or frozen
//! causes no long wait.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::time::Duration;
use tokio::time::timeout;

/// Runs all `questions` and returns their answers. After the first answer, it waits at most
/// `patience` for each further one.
///
/// Late questions continue in the background: dropping them would abort a connection that other
/// callers are waiting for.
pub async fn collect_answers<T: Send + 'static>(
    questions: impl IntoIterator<Item = impl Future<Output = Option<T>> + Send + 'static>,
    patience: Duration,
) -> Vec<T> {
    let mut open: FuturesUnordered<_> = questions.into_iter().map(tokio::spawn).collect();
    let mut answers = Vec::new();
    let mut limit = Duration::MAX;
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
