//! Writes that are only carried out if the object still is as it was read: two who change it at once never undo each other.

use super::KubeError;

/// What became of such a write.
#[derive(Debug, Clone, PartialEq)]
pub enum WriteResult<T> {
    /// The object as it is now.
    Done(T),
    /// Somebody else was faster, or the object is gone or there already. Also when the answer to a first try was lost, so what
    /// was meant may be there: read it again.
    Conflict,
}

pub(super) fn detect_conflict<T>(
    answer: Result<T, KubeError>,
) -> Result<WriteResult<T>, KubeError> {
    match answer {
        Ok(now) => Ok(WriteResult::Done(now)),
        Err(error) if [404, 409].contains(&error.code()) => Ok(WriteResult::Conflict),
        Err(error) => Err(error),
    }
}
