//! Writes that succeed only if the object is unchanged since it was read. So two writers never undo each other's changes.

use super::KubeError;

/// The result of a write that requires the object to be unchanged.
#[derive(Debug, Clone, PartialEq)]
pub enum WriteResult<T> {
    /// The write succeeded. The value is the object as it is now.
    Done(T),
    /// Another writer was faster, or the object is missing or already exists. After a lost response, the write may still have succeeded, so
    /// read the object again.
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
