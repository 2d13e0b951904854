//! Checks that a snapshot file is complete and valid, without an etcd.

use super::bbolt::{BoltError, BoltFile};
use super::keyspace::{KeyspaceReader, SnapshotSummary};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::thread::JoinHandle;

/// The size in bytes of the SHA-256 checksum that etcd appends to the database in a snapshot (etcd
/// server/etcdserver/api/v3rpc, `Snapshot`).
pub(super) const CHECKSUM_BYTES: u64 = 32;
/// Page sizes are multiples of this, so the file's size shows whether a checksum follows the pages.
const SECTOR_BYTES: u64 = 512;

/// The contents of a valid snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckedSnapshot {
    /// The size of the file in bytes, with its checksum.
    pub size: u64,
    /// The hash of the whole file, in hexadecimal.
    pub sha256: String,
    pub summary: SnapshotSummary,
    /// The ids of the members that the database lists, in hexadecimal without leading zeros.
    pub members: Vec<String>,
    pub cluster: super::StoredCluster,
}

/// Verifies the checksum and reads the database, in two concurrent passes over the file.
///
/// # Errors
/// The file has no checksum (it is a copied database, not a snapshot), the checksum is wrong, or the database is damaged.
pub fn check(path: &Path) -> Result<CheckedSnapshot, BoltError> {
    let reading = |e: std::io::Error| BoltError::Reading(e.to_string());
    let file = File::open(path).map_err(reading)?;
    ChecksumPass::start(file).check_file(path)
}

/// The pass that verifies the checksum, on its own thread. It can begin while the snapshot is still
/// being received.
pub(super) struct ChecksumPass(JoinHandle<Result<String, BoltError>>);

impl ChecksumPass {
    pub(super) fn start(content: impl Read + Send + 'static) -> Self {
        Self(std::thread::spawn(|| verify_trailing_hash(content)))
    }

    /// Reads the database and waits for the checksum, as [`check`] does. Call it once the file at
    /// `path`, whose content was given to [`Self::start`], is complete.
    pub(super) fn check_file(self, path: &Path) -> Result<CheckedSnapshot, BoltError> {
        let reading = |e: std::io::Error| BoltError::Reading(e.to_string());
        let file = File::open(path).map_err(reading)?;
        let size = file.metadata().map_err(reading)?.len();
        if size % SECTOR_BYTES != CHECKSUM_BYTES {
            return Err(BoltError::new(format!(
                "its size of {size} bytes is not valid for a snapshot with a checksum: it is truncated, \
             or a copy of a member's database file"
            )));
        }

        let mut reader = KeyspaceReader::default();
        let walked = BoltFile::open(file, size - CHECKSUM_BYTES)
            .and_then(|mut store| store.walk(&mut reader));
        let ended = |_| Err(BoltError::new("it couldn't be read to its end"));
        // A wrong checksum is reported first, because structural damage is only its consequence.
        let sha256 = self.0.join().unwrap_or_else(ended)?;
        walked?;

        Ok(CheckedSnapshot {
            size,
            sha256,
            members: reader.members().to_vec(),
            cluster: std::mem::take(&mut reader.cluster),
            summary: reader.finish()?,
        })
    }
}

/// The state that is stored in a member's database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDatabase {
    pub revision: i64,
    /// The raft index up to which entries were applied. Membership changes raise this index, but
    /// not the revision.
    pub applied: Option<u64>,
    /// The member ids of the voters.
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// The ids of removed members. If a member's own id is listed, it has no write that the others
    /// lack, and etcd can't start from its data.
    pub removed: Vec<u64>,
    /// The name and the first peer URL of each member.
    #[serde(skip)]
    pub peers: Vec<(String, String)>,
}

impl StoredDatabase {
    /// Returns true if the database is as etcd has created it: no entry was ever applied to it.
    pub fn is_new(&self) -> bool {
        self.revision <= 1 && self.applied.unwrap_or(0) == 0
    }
}

/// Reads a copy of `member/snap/db`, which has no checksum.
///
/// # Errors
/// The file can't be read, or the database is damaged.
pub fn read_database(path: &Path) -> Result<StoredDatabase, BoltError> {
    let reading = |e: std::io::Error| BoltError::Reading(e.to_string());
    let file = File::open(path).map_err(reading)?;
    let size = file.metadata().map_err(reading)?.len();
    let mut reader = KeyspaceReader::default();
    BoltFile::open_in_use(file, size)?.walk(&mut reader)?;

    let ids = reader.cluster.members.iter().map(|member| member.id);
    let (learners, voters) = ids.partition(|id| reader.learners.contains(id));
    // A restore by etcd 3.4 keeps the old list of removed members, and may reuse an id from it.
    let mut removed = std::mem::take(&mut reader.removed);
    removed.retain(|id| reader.cluster.members.iter().all(|member| member.id != *id));

    let members = reader.cluster.members.iter();
    let peers = members.filter_map(|one| Some((one.name.clone(), one.peer_urls.first()?.clone())));
    let peers = peers.collect();

    let summary = reader.finish()?;
    Ok(StoredDatabase {
        peers,
        voters,
        learners,
        removed,
        revision: summary.revision,
        applied: summary.consistent_index,
    })
}

/// Verifies the checksum at the file's end, and returns the hash of the whole file.
fn verify_trailing_hash(mut content: impl Read) -> Result<String, BoltError> {
    let reading = |e: std::io::Error| BoltError::Reading(e.to_string());
    let mut sum = Sha256::new();
    let mut buffer = vec![0; 256 << 10];
    let mut held = 0;
    while let count @ 1.. = content.read(&mut buffer[held..]).map_err(reading)? {
        // Hold back the last bytes that were read, because they may be the checksum.
        let end = held + count;
        held = end.min(Sha256::output_size());
        sum.update(&buffer[..end - held]);
        buffer.copy_within(end - held..end, 0);
    }

    let seal = &buffer[..held];
    if sum.clone().finalize().as_slice() != seal {
        return Err(BoltError::new(
            "its content doesn't match the checksum at its end: bytes were changed",
        ));
    }
    sum.update(seal);
    Ok(hex::encode(sum.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    /// Returns a database that a real etcd has written (tests/vectors).
    fn sample() -> Vec<u8> {
        let packed = &include_bytes!("../../../../tests/vectors/snapshot.db.gz")[..];
        let mut bytes = Vec::new();
        let mut unpacked = flate2::read::GzDecoder::new(packed);
        unpacked.read_to_end(&mut bytes).expect("gzip");
        bytes
    }

    fn walk(bytes: &[u8]) -> Result<SnapshotSummary, BoltError> {
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(bytes).expect("written");
        let mut reader = KeyspaceReader::default();
        BoltFile::open(file, bytes.len() as u64 - CHECKSUM_BYTES)?.walk(&mut reader)?;
        reader.finish()
    }

    #[test]
    fn the_checksum_may_arrive_in_pieces() {
        let mut whole = sample();
        let wanted = hex::encode(Sha256::digest(&whole));
        for at in [1, 33, whole.len() - 32, whole.len() - 1] {
            let (first, rest) = whole.split_at(at);
            assert_eq!(
                verify_trailing_hash(first.chain(rest)).as_ref(),
                Ok(&wanted)
            );
            assert!(verify_trailing_hash(first).is_err());
        }
        whole[5000] ^= 1;
        assert!(verify_trailing_hash(&whole[..]).is_err());
    }

    /// Bypasses the checksum, which would hide most damage from the page reader.
    #[test]
    fn hostile_databases_are_read_or_refused() {
        let whole = sample();
        let summary = walk(&whole).expect("it is sound");
        assert_eq!((summary.keys, summary.revision), (8, 11));
        let metas = ..2 * 4096;
        fuzz_support::feed("databases", &[&whole], |input| {
            let mut input = input.to_vec();
            input.resize(whole.len(), 0);
            // Most inputs keep valid meta pages, because nothing else is read without them.
            if input[whole.len() - 1] % 8 != 0 {
                input[metas].copy_from_slice(&whole[metas]);
            }
            drop(walk(&input));
        });
    }
}
