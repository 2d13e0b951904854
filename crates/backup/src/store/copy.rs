//! Copies a set into a store. Every file is read back and compared, and the manifest is written last.

use super::pending_transfer::{self, TransferNote};
use super::remote_sets::{self, read_small_file};
use super::{BackupStore, StoredObject, is_plain, repair};
use crate::backup_set::{BackupSet, MANIFEST, open_regular, parse_manifest, prepare_private};
use crate::compress::StreamDigest;
use crate::error::BackupError;
use crate::manifest::SetManifest;
use crate::progress::ProgressMeter;
use crate::sign::{self, SetSigner, SignedKind};
use crate::{encryption, verification};
use futures::{StreamExt, TryStreamExt, stream};
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use serde::de::IgnoredAny;
use sha2::{Digest, Sha256};
use std::fs;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// The number of concurrent uploads. Node archives are many and small.
const AT_ONCE: usize = 4;

/// The result of copying a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyOutcome {
    /// The store had no complete copy, and the set was uploaded.
    New,
    /// The store already had an intact copy.
    There,
    /// The store had damaged files, which were replaced.
    Mended,
}

/// Copies a set into a store. An interrupted copy has no manifest, so it is never listed as a set.
///
/// # Errors
/// The store fails, a file changed during the copy, or the store has a different set with this name.
pub async fn copy(
    set: &BackupSet,
    store: &dyn BackupStore,
    sink: &dyn EventSink,
) -> Result<CopyOutcome, BackupError> {
    let root = prepare_private(&set.directory)?;
    let signer = &set.directory.signer;
    let name = &set.manifest.set;
    let failed = BackupError::store(store);
    pending_transfer::clean_up_killed(root, store).await?;

    let path = set.dir.join(MANIFEST);
    let text = fs::read(&path).map_err(BackupError::io(&path))?;
    // The manifest is about to be signed, so it must still be the one that was checked.
    if parse_manifest(&text, name, &set.directory.path)? != set.manifest {
        let reason = "it was changed after it was checked".to_owned();
        return Err(BackupError::Damaged { path, reason });
    }

    let stored_files = store.list(Some(name)).await.map_err(&failed)?;
    let mut copied = CopyOutcome::New;
    let mut files = set.manifest.files();
    if has_manifest(store, name, &stored_files, &text).await? {
        let damaged = remote_sets::find_damaged(store, set).await;
        files = damaged
            .map_err(&failed)?
            .into_iter()
            .map(|(file, _)| file)
            .collect();
        copied = if files.is_empty() {
            CopyOutcome::There
        } else {
            CopyOutcome::Mended
        };
    } else if !stored_files.is_empty()
        && let Some((file, reason)) = repair::find_damaged_here(set).await?.pop()
    {
        // The store's files will be overwritten, or removed if the upload fails.
        let path = set.dir.entry(&file.name);
        return Err(BackupError::Damaged { path, reason });
    }

    // Only damaged files are replaced: the store may have the last intact copy of any other.
    if copied != CopyOutcome::There {
        let transfer_note = TransferNote::begin(root, store, name)?;
        let sent = async {
            send_files(set, &files, store, &transfer_note, sink).await?;
            if copied == CopyOutcome::New {
                upload_signature(store, name, MANIFEST, &text, signer).await?;
                put(store, name, MANIFEST, &text).await.map_err(&failed)?;
            }
            Ok(())
        };
        if let Err(error) = sent.await {
            transfer_note.undo(store).await;
            return Err(error);
        }
        transfer_note.remove_note()?;
    }

    let signature = sign::signature_file(MANIFEST);
    if copied != CopyOutcome::New && !stored_files.iter().any(|object| object.file == signature) {
        upload_signature(store, name, MANIFEST, &text, signer).await?;
        copied = CopyOutcome::Mended;
    }
    // The store may have the only verification. Just a failed drill takes that away.
    if set.read_verification().is_some() {
        remote_sets::sync_verification(set, store).await?;
    }
    Ok(copied)
}

/// Returns true if the store has the manifest `text`, and false if its own is missing or damaged.
/// Refuses that of another set.
async fn has_manifest(
    store: &dyn BackupStore,
    name: &str,
    files: &[StoredObject],
    text: &[u8],
) -> Result<bool, BackupError> {
    if files.iter().all(|object| object.file != MANIFEST) {
        return Ok(false);
    }
    let stored = read_small_file(store, name, MANIFEST).await;
    let stored = stored.map_err(BackupError::store(store))?;
    if stored == text || serde_json::from_slice::<IgnoredAny>(&stored).is_err() {
        return Ok(stored == text);
    }

    // The store's signature is that of the manifest which it once had.
    let signature = read_small_file(store, name, &sign::signature_file(MANIFEST)).await;
    if let Ok(signature) = signature
        && sign::find_signer(SignedKind::SetFile, text, &signature).is_some()
    {
        return Ok(false);
    }
    Err(BackupError::Refused {
        message: format!(
            "{}: a different set named {name} already exists",
            store.name()
        ),
        hints: vec![
            "use a separate folder in the store for each cluster".to_owned(),
            format!("if the store's {name}/{MANIFEST} is only damaged, delete it"),
        ],
    })
}

/// Uploads these files of the set, and reads them back.
async fn send_files(
    set: &BackupSet,
    files: &[OnDisk],
    store: &dyn BackupStore,
    transfer_note: &TransferNote,
    sink: &dyn EventSink,
) -> Result<(), BackupError> {
    let sizes = files
        .iter()
        .map(|file| fs::metadata(set.dir.entry(&file.name)));
    let total_size: u64 = sizes.map(|meta| meta.map_or(0, |meta| meta.len())).sum();
    let meter = ProgressMeter::new(sink, &format!("{}, upload and read back: ", store.name()));
    let watch = CopyProgress {
        meter: &meter,
        // Each file is transferred twice: it is uploaded and read back.
        total: total_size * 2,
    };

    stream::iter(files)
        .map(|file| copy_file(set, file, store, transfer_note, watch))
        .buffer_unordered(AT_ONCE)
        .try_collect::<()>()
        .await
}

/// Signs `text`, the content of `file`, and uploads the signature beside that file.
pub(super) async fn upload_signature(
    store: &dyn BackupStore,
    set: &str,
    file: &str,
    text: &[u8],
    signer: &SetSigner,
) -> Result<(), BackupError> {
    let signature = signer.sign(SignedKind::SetFile, text)?;
    put(
        store,
        set,
        &sign::signature_file(file),
        signature.as_bytes(),
    )
    .await
    .map_err(BackupError::store(store))
}

/// Writes a small file, and reads it back to compare.
pub(super) async fn put(
    store: &dyn BackupStore,
    set: &str,
    file: &str,
    text: &[u8],
) -> io::Result<()> {
    let mut from = text;
    store
        .write(set, file, &mut from, text.len() as u64, &|_| Ok(()))
        .await?;
    if read_small_file(store, set, file).await? == text {
        Ok(())
    } else {
        Err(read_back_error(file))
    }
}

fn read_back_error(file: &str) -> io::Error {
    io::Error::other(format!(
        "{file} differs when read back: the store or the connection to it corrupts data"
    ))
}

/// Uploads one file, compares the uploaded bytes with the manifest, and reads the file back.
async fn copy_file(
    set: &BackupSet,
    file: &OnDisk,
    store: &dyn BackupStore,
    transfer_note: &TransferNote,
    watch: CopyProgress<'_>,
) -> Result<(), BackupError> {
    let failed = BackupError::store(store);
    let path = set.dir.entry(&file.name);
    let from = open_regular(&path).map_err(BackupError::io(&path))?;
    let size = from.metadata().map_err(BackupError::io(&path))?.len();

    let mut from = UploadReader::new(tokio::fs::File::from_std(from), Some(watch));
    let name = &set.manifest.set;
    let begun = |transfer: &str| transfer_note.note_upload(&file.name, transfer);
    let sent = store.write(name, &file.name, &mut from, size, &begun).await;
    sent.map_err(&failed)?;
    let sent = from.finish();
    if let Some(why) = file.describe_mismatch(&sent, &set.manifest) {
        return Err(BackupError::Damaged { path, reason: why });
    }

    let back = store.read(name, &file.name).await.map_err(&failed)?;
    if drain(back, Some(watch)).await.map_err(&failed)? == sent {
        Ok(())
    } else {
        Err(failed(read_back_error(&file.name)))
    }
}

/// Reads a stream to its end without keeping the data, and returns its hash and size.
pub(super) async fn drain(
    from: impl AsyncRead + Unpin,
    watch: Option<CopyProgress<'_>>,
) -> io::Result<StreamDigest> {
    let mut from = UploadReader::new(from, watch);
    tokio::io::copy_buf(
        &mut tokio::io::BufReader::with_capacity(1 << 18, &mut from),
        &mut tokio::io::sink(),
    )
    .await?;
    Ok(from.finish())
}

/// The meter of a copy, and the total number of bytes.
#[derive(Clone, Copy)]
pub(super) struct CopyProgress<'a> {
    pub(super) meter: &'a ProgressMeter<'a>,
    pub(super) total: u64,
}

/// A reader that hashes and counts the bytes that pass through it, and reports the progress.
pub(super) struct UploadReader<'a, R> {
    inner: R,
    sum: Sha256,
    size: u64,
    watch: Option<CopyProgress<'a>>,
}

impl<'a, R> UploadReader<'a, R> {
    pub(super) fn new(inner: R, watch: Option<CopyProgress<'a>>) -> Self {
        Self {
            inner,
            sum: Sha256::new(),
            size: 0,
            watch,
        }
    }

    pub(super) fn finish(self) -> StreamDigest {
        StreamDigest {
            sha256: hex::encode(self.sum.finalize()),
            size: self.size,
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for UploadReader<'_, R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
        let new = &buf.filled()[before..];
        self.sum.update(new);
        self.size += new.len() as u64;
        if let Some(watch) = self.watch {
            watch.meter.add(new.len() as u64, watch.total);
        }
        Poll::Ready(Ok(()))
    }
}

/// A file of a set, with the digest that the manifest has for it.
pub(super) struct OnDisk {
    pub(super) name: String,
    /// The hash and size, or `None` for the key file, which the manifest doesn't list.
    expected: Option<StreamDigest>,
}

impl OnDisk {
    /// Returns the size in bytes, if the manifest has it.
    pub(super) fn size(&self) -> Option<u64> {
        self.expected.as_ref().map(|expected| expected.size)
    }

    /// Explains how `found` differs from the manifest. Returns `None` if there is no difference.
    pub(super) fn describe_mismatch(
        &self,
        found: &StreamDigest,
        manifest: &SetManifest,
    ) -> Option<String> {
        let expected = self
            .expected
            .as_ref()
            .filter(|expected| *expected != found)?;
        Some(manifest.difference(&found.sha256, &expected.sha256, found.size, expected.size))
    }
}

impl SetManifest {
    /// Returns true if every file of the set exists and has the expected size. `size_of` returns
    /// `None` for a missing file.
    pub(crate) fn has_all_files(&self, size_of: &dyn Fn(&str) -> Option<u64>) -> bool {
        self.files().iter().all(|file| {
            size_of(&file.name)
                .is_some_and(|size| file.size().map_or(size > 0, |expected| expected == size))
        })
    }

    /// Lists the set's files without the manifest and the verification. It omits names that would
    /// lead outside the set's directory.
    pub(super) fn files(&self) -> Vec<OnDisk> {
        let snapshot = self.snapshot.iter().map(|s| (&s.file, s.size, &s.sha256));
        let nodes = self.nodes.iter().map(|n| (&n.archive, n.size, &n.sha256));
        let mut files: Vec<OnDisk> = snapshot
            .chain(nodes)
            .map(|(name, size, sha256)| {
                let (name, size, sha256) = match self.stored_file(name) {
                    Some(stored) => (&stored.file, stored.size, &stored.sha256),
                    None => (name, size, sha256),
                };
                OnDisk {
                    name: name.to_string(),
                    expected: Some(StreamDigest {
                        sha256: sha256.clone(),
                        size,
                    }),
                }
            })
            .collect();

        if self.encryption() == Some(crate::manifest::SetRecipients::Passphrase) {
            files.push(OnDisk {
                name: encryption::KEY_FILE.to_owned(),
                expected: None,
            });
        }

        files.retain(|file| {
            is_plain(&file.name) && file.name != MANIFEST && file.name != verification::FILE
        });
        files
    }
}
