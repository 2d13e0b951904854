//! Compresses a set's files with zstd, optionally encrypts them with age, and reverses both. All of it is streamed.

use super::encryption::{decrypting_reader, encryptor};
use crate::PublicKey;
use age::{Recipient, x25519};
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// zstd's default level. It compresses almost as well as higher levels, at the speed of a disk.
const ZSTD_LEVEL: i32 = 3;

/// The hash and length of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StreamDigest {
    pub(super) sha256: String,
    pub(super) size: u64,
}

/// A writer that hashes the bytes which it passes on.
struct HashingWriter<W> {
    inner: W,
    sum: Sha256,
    size: u64,
}

impl<W> HashingWriter<W> {
    fn new(inner: W) -> Self {
        Self {
            inner,
            sum: Sha256::new(),
            size: 0,
        }
    }

    fn finish(self) -> (W, StreamDigest) {
        let digest = StreamDigest {
            sha256: hex::encode(self.sum.finalize()),
            size: self.size,
        };
        (self.inner, digest)
    }
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.sum.update(&bytes[..count]);
        self.size += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Compresses `plain` into `into`, and encrypts it if there are `recipients`. Returns the digest of the synced file.
pub(super) fn pack(
    plain: impl Read,
    into: File,
    recipients: &[PublicKey],
) -> io::Result<StreamDigest> {
    let into = HashingWriter::new(into);
    let into = match recipients {
        [] => compress(plain, into)?,
        _ => {
            let lock: Vec<&dyn Recipient> = recipients.iter().map(|r| r as _).collect();
            compress(plain, encryptor(&lock)?.wrap_output(into)?)?.finish()?
        }
    };
    let (file, digest) = into.finish();
    file.sync_all()?;
    Ok(digest)
}

fn compress<W: Write>(plain: impl Read, into: W) -> io::Result<W> {
    let mut encoder = zstd::Encoder::new(into, ZSTD_LEVEL)?;
    encoder.include_checksum(true)?;
    copy_in_blocks(plain, &mut encoder)?;
    encoder.finish()
}

/// Hashes the file as it is on disk, bypassing the page cache where the system allows it.
pub(super) fn on_disk(path: &Path) -> io::Result<StreamDigest> {
    let file = File::open(path)?;
    host::platform::bypass_cache(&file);
    let mut sum = HashingWriter::new(io::sink());
    copy_in_blocks(file, &mut sum)?;
    Ok(sum.finish().1)
}

/// Writes the content of a packed file to `into`. `keys` is `None` for an unencrypted file.
pub(super) fn unpack(
    file: impl Read,
    keys: Option<&[x25519::Identity]>,
    into: impl Write,
) -> io::Result<StreamDigest> {
    let mut into = HashingWriter::new(into);
    match keys {
        None => decompress(file, &mut into)?,
        Some(keys) => decompress(decrypting_reader(file, keys)?, &mut into)?,
    }
    into.flush()?;
    Ok(into.finish().1)
}

fn decompress(from: impl Read, into: &mut impl Write) -> io::Result<()> {
    copy_in_blocks(zstd::Decoder::new(from)?, into)
}

/// Copies in blocks of zstd's size. `io::copy` alone makes a system call for each 8 KiB.
fn copy_in_blocks(from: impl Read, into: &mut impl Write) -> io::Result<()> {
    io::copy(&mut io::BufReader::with_capacity(128 << 10, from), into).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_file_unpacks_only_with_its_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let plain = dir.path().join("plain");
        let content: Vec<u8> = (0..300_000u32)
            .flat_map(|n| (n / 7).to_le_bytes())
            .collect();
        std::fs::write(&plain, &content).expect("written");
        let key = crate::encryption::generate_identity();
        let other = crate::encryption::generate_identity();

        for recipients in [vec![], vec![key.to_public(), other.to_public()]] {
            let path = dir.path().join("packed");
            let mut from = File::open(&plain).expect("there");
            let into = File::create(&path).expect("made");
            let passed = pack(&mut from, into, &recipients).expect("packed");
            assert_eq!(on_disk(&path).expect("read"), passed);
            assert!(passed.size < content.len() as u64);

            let keys = [key.clone()];
            let keys = (!recipients.is_empty()).then_some(&keys[..]);
            let mut back = Vec::new();
            let open = || File::open(&path).expect("there");
            let seen = unpack(open(), keys, &mut back).expect("unpacked");
            assert!(back == content);
            assert_eq!(seen.sha256, hex::encode(Sha256::digest(&content)));

            if keys.is_some() {
                let stranger = [crate::encryption::generate_identity()];
                let error = unpack(open(), Some(&stranger), io::sink()).expect_err("locked");
                assert_eq!(error.to_string(), "wrong decryption key");
            }
        }
    }
}
