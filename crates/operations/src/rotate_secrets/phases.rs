//! Computes the next encryption configuration of an API server from its current one. Does no I/O.
//!
//! The mark in etcd says only that a rotation has begun, not how far it has come, because a
//! separate record of progress can disagree with the files
//! (<https://github.com/k3s-io/k3s/issues/13763>).

use kopsrun_facts::encryption::{EncryptionFile, EncryptionKey};
use kopsrun_facts::encryption_faults::find_newest;

/// A phase of a key rotation. Each is complete on all API servers before the next begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RotationPhase {
    /// All API servers can read with the new key.
    Add,
    /// All API servers write with the new key.
    Promote,
    /// The old keys are removed from all API servers. Before this, every value is written again.
    Remove,
}

impl RotationPhase {
    pub(super) const ALL: [Self; 3] = [Self::Add, Self::Promote, Self::Remove];

    /// Returns the file as it is after this phase. A file that is already further is unchanged.
    pub(super) fn advance(self, file: &EncryptionFile, new: &EncryptionKey) -> EncryptionFile {
        file.map_keys(|keys| match self {
            Self::Add if keys.contains(new) => {}
            Self::Add => keys.insert(keys.len().min(1), new.clone()),
            Self::Promote => keys.sort_by_key(|key| key != new),
            // Keep an `identity` provider, so that plain text stays readable, for example after a
            // restore of a backup set from before the encryption.
            Self::Remove => keys.retain(|key| key == new || key.is_identity()),
        })
    }
}

pub(super) fn finish(file: &EncryptionFile, new: &EncryptionKey) -> EncryptionFile {
    RotationPhase::ALL
        .iter()
        .fold(file.clone(), |file, phase| phase.advance(&file, new))
}

/// Returns the key of an unfinished rotation, or `None` if there is none. `is_marked` is true if
/// etcd has the mark of a rotation.
pub(super) fn find_unfinished(files: &[&EncryptionFile], is_marked: bool) -> Option<EncryptionKey> {
    let newest = find_newest(files)?;
    (is_marked || files.iter().any(|file| finish(file, newest) != **file)).then(|| newest.clone())
}

pub(super) fn generate_key(files: &[&EncryptionFile]) -> EncryptionKey {
    let last = find_newest(files).and_then(EncryptionKey::number);
    EncryptionKey::generate(last.unwrap_or(0).saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::encryption_faults::check_agreement;
    use kopsrun_step_engine::OperationError;

    fn check(files: &[EncryptionFile]) -> Result<(), OperationError> {
        let named: Vec<_> = files.iter().map(|file| ("node", file)).collect();
        check_agreement(&named)
    }

    /// Returns the files after each step of a rotation that starts from `begin`.
    fn list_states(begin: &[EncryptionFile], key: &EncryptionKey) -> Vec<Vec<EncryptionFile>> {
        let mut files = begin.to_vec();
        let mut states = Vec::new();
        for phase in RotationPhase::ALL {
            for node in 0..files.len() {
                files[node] = phase.advance(&files[node], key);
                states.push(files.clone());
            }
        }
        states
    }

    #[test]
    fn rotation_that_is_killed_after_any_step_goes_on_with_the_same_key() {
        let old = EncryptionFile::parse(b"resources: [{resources: [secrets], providers: [aescbc: {keys: [{name: a, secret: b}]}]}]");
        let own = EncryptionFile::for_secrets(vec![
            EncryptionKey::generate(1),
            EncryptionKey::identity(),
        ]);

        for file in [EncryptionFile::without_key(), old.expect("a file"), own] {
            assert!(find_unfinished(&[&file], false).is_none());
            let key = generate_key(&[&file]);
            let states = list_states(&[file.clone(), file.clone(), file], &key);
            let end = states.last().expect("a state");
            assert!(
                end[0].0[0].keys[0] == key
                    && end[0].keys().filter(|key| !key.is_identity()).count() == 1
            );

            for killed in &states {
                let files: Vec<_> = killed.iter().collect();
                assert!(find_unfinished(&files, true) == Some(key.clone()));
                assert_eq!(find_unfinished(&files, false).is_none(), killed == end);
                let resumed = list_states(killed, &key);
                assert!(
                    resumed.iter().all(|files| check(files).is_ok()) && resumed.last() == Some(end)
                );
            }
        }
    }

    #[test]
    fn api_servers_with_different_keys_are_refused() {
        let [one, other] =
            [1, 2].map(|number| EncryptionFile::for_secrets(vec![EncryptionKey::generate(number)]));
        assert!(check(&[one, other]).is_err());
    }
}
