//! Reads etcd's write-ahead log, to learn which member wrote a data directory and how far its log goes.
//!
//! A log begins with a checksum record and a metadata record that names the member and the cluster
//! (etcd server/storage/wal: `Create`, `encoder.encode`; walpb.Record, etcdserverpb.Metadata).

use crate::etcd::protobuf::{Message, RaftEntry, RaftHardState, WalMetadata, WalRecord};
use serde::{Deserialize, Serialize};

/// The member that wrote a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalIdentity {
    pub member: u64,
    pub cluster: u64,
}

/// The number of bytes at the start of a log file that is enough to read its identity.
pub const IDENTITY_BYTES: usize = 512;

const METADATA: u64 = 1;
const ENTRY: u64 = 2;
const STATE: u64 = 3;
const CHECKSUM: u64 = 4;
static CASTAGNOLI: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI);
/// The size limit in bytes for the first records of a log, which name its member.
const MAX_HEADER_RECORD_BYTES: usize = 1 << 16;
/// The size limit in bytes for any record. It is far above etcd's requests of a few MiB.
const MAX_RECORD_BYTES: usize = 1 << 30;

/// The end of a log. Positions are ordered as in a raft election: by term, then by index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WalPosition {
    /// The term of the last entry.
    pub term: u64,
    pub index: u64,
    /// The highest index that the member knew to be committed.
    pub commit: u64,
}

/// Returns the last position in the log files, which are given oldest first. A record that a crash
/// left incomplete ends the log.
pub fn position(files: &[&[u8]]) -> WalPosition {
    let mut last = WalPosition::default();
    for file in files {
        let mut rest = *file;
        while let Some((body, after)) = record(rest, MAX_RECORD_BYTES) {
            rest = after;
            let Ok(record) = WalRecord::decode(body) else {
                break;
            };
            let data = record.data.as_slice();
            match record.kind {
                // An entry of a later term overwrites what follows its index.
                ENTRY => {
                    let Ok(entry) = RaftEntry::decode(data) else {
                        break;
                    };
                    last.term = entry.term;
                    last.index = entry.index;
                }
                STATE => {
                    let Ok(state) = RaftHardState::decode(data) else {
                        break;
                    };
                    last.commit = state.commit;
                }
                _ => {}
            }
        }
    }
    last
}

/// A new end for the newest file of a log.
#[derive(Debug, PartialEq, Eq)]
pub struct WalEnding {
    /// The position in bytes at which the file is cut.
    pub offset: u64,
    pub record: Vec<u8>,
}

/// Returns an ending that marks all entries as committed. Returns `None` if they already are, or if the log is damaged before its end,
/// which etcd will report.
///
/// etcd acknowledges a write before the commit index is on its disk, and `--force-new-cluster` discards the entries above that
/// index. So a member that was killed would lose its last acknowledged writes.
pub fn commit_all(files: &[&[u8]]) -> Option<WalEnding> {
    let (newest, older) = files.split_last()?;
    let mut rest = *newest;
    let mut crc = 0;
    let mut state = RaftHardState::default();

    while let Some((body, after)) = record(rest, MAX_RECORD_BYTES) {
        let is_intact = |record: &WalRecord| {
            record.kind == CHECKSUM || record.crc == extend_crc(crc, &record.data)
        };
        match WalRecord::decode(body).ok().filter(is_intact) {
            Some(intact) => {
                if intact.kind == STATE {
                    state = RaftHardState::decode(intact.data.as_slice()).ok()?;
                }
                rest = after;
                crc = intact.crc;
            }
            // A crash may leave the last record incomplete.
            None if record(after, MAX_RECORD_BYTES).is_none() => break,
            None => return None,
        }
    }

    let intact = &newest[..newest.len() - rest.len()];
    let last = position(&[older, &[intact]].concat());
    state.term = state.term.max(last.term);
    state.commit = last.index;
    (last.index > last.commit).then(|| WalEnding {
        offset: intact.len() as u64,
        record: encode_record(STATE, crc, state.encode_to_vec()),
    })
}

/// Continues the checksum `before` over `data`, as Go's `crc32.Update` does.
fn extend_crc(before: u32, data: &[u8]) -> u32 {
    let mut digest = CASTAGNOLI.digest_with_initial((!before).reverse_bits());
    digest.update(data);
    digest.finalize()
}

fn encode_record(kind: u64, crc_before: u32, data: Vec<u8>) -> Vec<u8> {
    let crc = extend_crc(crc_before, &data);
    let body = WalRecord { kind, crc, data }.encode_to_vec();
    let padding = body.len().next_multiple_of(8) - body.len();
    let mark = if padding == 0 {
        0
    } else {
        0x80 | padding as u64
    };
    [
        &(body.len() as u64 | mark << 56).to_le_bytes()[..],
        &body,
        &vec![0; padding],
    ]
    .concat()
}

/// Returns the next record and the bytes after it. Returns `None` at the end of the log, which is
/// filled with zeros, or if the record is incomplete or too long.
fn record(bytes: &[u8], longest: usize) -> Option<(&[u8], &[u8])> {
    let (head, tail) = bytes.split_at_checked(8)?;
    let (length, padding) = frame(i64::from_le_bytes(head.try_into().ok()?), longest)?;
    Some((tail.get(..length)?, tail.get(length + padding..)?))
}

/// Reads the identity from the first bytes of a log file. Returns `None` for any other data.
pub fn identity(bytes: &[u8]) -> Option<WalIdentity> {
    let mut rest = bytes;
    // The metadata is the second record. Reading a few more does no harm.
    for _ in 0..4 {
        let (body, after) = record(rest, MAX_HEADER_RECORD_BYTES)?;
        rest = after;
        let record = WalRecord::decode(body).ok()?;
        if record.kind == METADATA {
            let metadata = WalMetadata::decode(record.data.as_slice()).ok()?;
            return Some(WalIdentity {
                member: metadata.member?,
                cluster: metadata.cluster?,
            });
        }
    }
    None
}

/// Returns the lengths of a record and of the padding after it, or `None` if the record's length is
/// out of range. The sign bit of `field` says that there is padding, whose length is in the lower
/// three bits of the top byte.
fn frame(field: i64, longest: usize) -> Option<(usize, usize)> {
    let length = usize::try_from(field.cast_unsigned() & 0x00ff_ffff_ffff_ffff).ok()?;
    let padding = if field < 0 {
        (field.cast_unsigned() >> 56) & 0x7
    } else {
        0
    };
    (length > 0 && length < longest).then_some((length, usize::try_from(padding).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn varint_of(mut value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        loop {
            let byte = u8::try_from(value & 0x7f).expect("seven bits");
            value >>= 7;
            if value == 0 {
                out.push(byte);
                return out;
            }
            out.push(byte | 0x80);
        }
    }

    /// Returns the start of a log as etcd writes it: a checksum record, then the metadata.
    fn log(member: u64, cluster: u64) -> Vec<u8> {
        let metadata = [
            &[0x08][..],
            &varint_of(member),
            &[0x10],
            &varint_of(cluster),
        ]
        .concat();
        let second = [
            &[0x08, 0x01, 0x10][..],
            &varint_of(0x1234_5678),
            &[0x1a],
            &varint_of(metadata.len() as u64),
            &metadata,
        ]
        .concat();

        let mut out = Vec::new();
        for body in [&[0x08, 0x04, 0x10, 0x00][..], &second] {
            let padding = (8 - body.len() % 8) % 8;
            let mut field = body.len() as u64;
            if padding != 0 {
                field |= (0x80 | padding as u64) << 56;
            }
            out.extend(field.to_le_bytes());
            out.extend(body);
            out.extend(vec![0; padding]);
        }
        out.extend([0; 64]);
        out
    }

    /// Returns a record whose data are these protobuf fields, each a tag and a number.
    fn numbers(kind: u8, numbers: &[(u8, u64)]) -> Vec<u8> {
        let data: Vec<u8> = numbers
            .iter()
            .flat_map(|(tag, number)| [vec![tag << 3], varint_of(*number)].concat())
            .collect();
        let length = u8::try_from(data.len()).expect("short");
        let body = [&[0x08, kind, 0x10, 0x00, 0x1a, length][..], &data].concat();
        let padding = (8 - body.len() % 8) % 8;
        let mut field = body.len() as u64;
        if padding != 0 {
            field |= (0x80 | padding as u64) << 56;
        }
        [&field.to_le_bytes()[..], &body, &vec![0; padding]].concat()
    }

    #[test]
    fn position_is_that_of_the_last_entry() {
        // Record 2 is an entry, with its term in field 2 and its index in field 3. Record 3 is
        // the state, with its term in field 1 and its commit index in field 3.
        let first = [
            numbers(2, &[(2, 3), (3, 100)]),
            numbers(3, &[(1, 3), (3, 99)]),
        ]
        .concat();
        // A leader of a later term has overwritten the entries that were not committed.
        let second = [numbers(2, &[(2, 4), (3, 98)]), vec![0; 64]].concat();
        let found = position(&[&first, &second]);
        assert_eq!((found.term, found.index, found.commit), (4, 98, 99));
        assert!(found > position(&[&first]));
        let torn = &first[..first.len() - 5];
        assert_eq!(position(&[torn]).commit, 0);
        assert_eq!(position(&[&[1; 300]]), WalPosition::default());
    }

    #[test]
    fn intact_entries_become_committed() {
        assert_eq!(extend_crc(extend_crc(0, b"1234"), b"56789"), 0xe306_9283);
        let [first, second] = [7, 8].map(|index| RaftEntry { term: 2, index }.encode_to_vec());
        let second = encode_record(ENTRY, extend_crc(0, &first), second);
        let whole = [encode_record(ENTRY, 0, first), second.clone()].concat();
        // A repeated record has a wrong checksum.
        for torn in [&[0; 64][..], &second, &second[..10]] {
            let ending = commit_all(&[&[&whole, torn].concat()]).expect("an ending");
            assert_eq!(ending.offset, whole.len() as u64);
            let committed = [whole.clone(), ending.record].concat();
            assert_eq!(
                (position(&[&committed]).commit, commit_all(&[&committed])),
                (8, None)
            );
        }
        assert_eq!(
            commit_all(&[&[whole, second.clone(), second].concat()]),
            None
        );
    }

    #[test]
    fn other_data_has_no_identity() {
        assert_eq!(identity(&[0; IDENTITY_BYTES]), None);
        assert_eq!(identity(b"not a log at all, but text"), None);
    }

    proptest! {
        #[test]
        fn identities_are_read_back(member: u64, cluster: u64) {
            prop_assert_eq!(identity(&log(member, cluster)), Some(WalIdentity { member, cluster }));
        }

        #[test]
        fn random_bytes_cause_no_panic(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
            let _: Option<WalIdentity> = identity(&bytes);
            let _: WalPosition = position(&[&bytes]);
            drop(commit_all(&[&bytes]));
        }

        #[test]
        fn truncated_log_causes_no_panic(cut in 0usize..60) {
            let whole = log(0x8e9e_05c5_2164_694d, 1);
            let _: Option<WalIdentity> = identity(&whole[..cut]);
        }
    }
}
