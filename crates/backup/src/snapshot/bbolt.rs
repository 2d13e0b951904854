//! Reads and validates bbolt files page by page.
//!
//! The format is that of go.etcd.io/bbolt (`internal/common/{page,meta,bucket,inode}.go`). All
//! pages have the same size. Pages 0 and 1 are meta pages, and the newer valid one is used. From
//! there, a tree of branch and leaf pages leads to the buckets. All numbers are little-endian.
//! Pages are read one at a time, so any file needs only a few pages of memory and one bit per page.

use super::pages::{self, BoltPage, BranchElement, LeafElement, MetaPage};
use std::fs::File;
use std::os::unix::fs::FileExt;

/// The greatest depth of a valid tree: 32 levels of 4 KiB pages hold more than any disk.
const MAX_DEPTH: usize = 32;
/// The largest page that is read, in bytes. etcd's values have at most a few megabytes.
const MAX_PAGE_BYTES: u64 = 256 << 20;

/// The reason why a bbolt file can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BoltError {
    #[error("{0}")]
    Reading(String),
    #[error("{0}")]
    Structure(String),
}

impl BoltError {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self::Structure(text.into())
    }
}

/// Receives all buckets and key-value pairs, in order.
pub trait BoltVisitor {
    /// Starts a bucket. The following pairs belong to it.
    fn bucket(&mut self, name: &[u8]);
    /// Receives one key and its value.
    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<(), BoltError>;
}

/// A callback for each element of a leaf page.
type LeafCallback<'a> = dyn FnMut(&mut BoltFile, &LeafElement<'_>) -> Result<(), BoltError> + 'a;

/// An open bbolt file with a valid meta page.
#[derive(Debug)]
pub struct BoltFile {
    file: File,
    meta: MetaPage,
    /// A bitmap of the pages that were visited.
    seen: Vec<u64>,
}

impl BoltFile {
    /// Opens a file whose first `length` bytes are the database.
    ///
    /// # Errors
    /// Neither meta page is valid, or `length` is not the size of the database.
    pub fn open(file: File, length: u64) -> Result<Self, BoltError> {
        Self::open_with(file, length, |used| used == length)
    }

    /// Opens the database file of an etcd member. It may be longer than its pages, because bbolt
    /// grows it in advance by up to 16 MiB (`DB.grow` in bbolt's db.go).
    ///
    /// # Errors
    /// Neither meta page is valid, or pages are missing.
    pub fn open_in_use(file: File, length: u64) -> Result<Self, BoltError> {
        Self::open_with(file, length, |used| used <= length)
    }

    /// Reads the meta page. `fits` checks the total size of the pages, in bytes.
    fn open_with(file: File, length: u64, fits: impl Fn(u64) -> bool) -> Result<Self, BoltError> {
        let mut head = vec![0; usize::try_from(length.min(128 << 10)).unwrap_or_default()];
        file.read_exact_at(&mut head, 0)
            .map_err(|e| BoltError::Reading(e.to_string()))?;
        let meta = pages::newest_meta(&head)?;

        let size = u64::from(meta.page_size);
        if !meta.pages.checked_mul(size).is_some_and(fits) {
            return Err(BoltError::new(format!(
                "the database has {} pages of {size} bytes, but the file has {length} bytes: data is missing or was added",
                meta.pages
            )));
        }

        let words = usize::try_from(meta.pages.div_ceil(64)).unwrap_or(usize::MAX);
        Ok(Self {
            file,
            seen: vec![0; words],
            meta,
        })
    }

    /// Passes every pair of every bucket to `visit`, then checks the list of free pages against the tree.
    ///
    /// # Errors
    /// A page can't be read, the structure is damaged, or `visit` fails.
    pub fn walk(&mut self, visit: &mut dyn BoltVisitor) -> Result<(), BoltError> {
        for page in 0..2 {
            self.mark_visited(page, 1)?;
        }
        let mut last = None;
        self.tree(self.meta.root, 0, &mut last, &mut |store, leaf| {
            if !leaf.bucket {
                return Err(BoltError::new("the database has a key outside any bucket"));
            }
            store.bucket(leaf.key, leaf.value, visit)
        })?;
        self.check_free_pages()
    }

    /// Walks one bucket. A bucket has its own tree or, if it is small, a page inside its value.
    fn bucket(
        &mut self,
        name: &[u8],
        value: &[u8],
        visit: &mut dyn BoltVisitor,
    ) -> Result<(), BoltError> {
        let (root, inline) = pages::bucket(value)?;
        visit.bucket(name);
        let show = |leaf: &LeafElement<'_>, visit: &mut dyn BoltVisitor| {
            if leaf.bucket {
                return Err(BoltError::new(format!(
                    "the bucket '{}' has a nested bucket, which etcd never creates",
                    name.escape_ascii()
                )));
            }
            visit.pair(leaf.key, leaf.value)
        };

        if root != 0 {
            let mut last = None;
            return self.tree(root, 0, &mut last, &mut |_, leaf| show(leaf, visit));
        }

        let page = BoltPage::parse(inline, 0)?;
        let mut last: Option<Vec<u8>> = None;
        for leaf in page.leaf_elements()? {
            check_ascending(&mut last, leaf.key, 0)?;
            show(&leaf, visit)?;
        }
        Ok(())
    }

    /// Walks the tree below page `id`, and calls `show` for each leaf element. `last` is the
    /// previous key, with which the order of the keys is checked.
    fn tree(
        &mut self,
        id: u64,
        depth: usize,
        last: &mut Option<Vec<u8>>,
        show: &mut LeafCallback<'_>,
    ) -> Result<(), BoltError> {
        if depth > MAX_DEPTH {
            return Err(BoltError::new(format!("the tree at page {id} is too deep")));
        }

        let bytes = self.read(id)?;
        let page = BoltPage::parse(&bytes, id)?;
        if page.is_leaf() {
            for leaf in page.leaf_elements()? {
                check_ascending(last, leaf.key, id)?;
                show(self, &leaf)?;
            }
            return Ok(());
        }

        for BranchElement { key, child } in page.branches()? {
            // The key of a branch element is the first key of its child, or a smaller one.
            if last.as_deref().is_some_and(|l| l >= key) {
                return Err(BoltError::new(format!(
                    "the keys of page {id} are out of order"
                )));
            }
            self.tree(child, depth + 1, last, show)?;
        }
        Ok(())
    }

    /// Reads a page with its overflow pages, and marks them as visited.
    fn read(&mut self, id: u64) -> Result<Vec<u8>, BoltError> {
        let size = u64::from(self.meta.page_size);
        let mut header = [0; pages::HEADER];
        self.check_page_range(id, 1)?;
        self.get(&mut header, id * size)?;
        let (named, overflow) = pages::span(&header);
        if named != id {
            return Err(BoltError::new(format!(
                "page {id} has the wrong id {named} in its header"
            )));
        }

        let count = u64::from(overflow) + 1;
        self.mark_visited(id, count)?;
        let length = count * size;
        if length > MAX_PAGE_BYTES {
            return Err(BoltError::new(format!(
                "page {id} is too large: {length} bytes"
            )));
        }

        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        self.get(&mut bytes, id * size)?;
        Ok(bytes)
    }

    fn get(&self, into: &mut [u8], at: u64) -> Result<(), BoltError> {
        self.file
            .read_exact_at(into, at)
            .map_err(|e| BoltError::Reading(e.to_string()))
    }

    fn check_page_range(&self, id: u64, count: u64) -> Result<(), BoltError> {
        match id.checked_add(count) {
            Some(end) if end <= self.meta.pages => Ok(()),
            _ => Err(BoltError::new(format!(
                "page {id} is referenced, but there are only {} pages",
                self.meta.pages
            ))),
        }
    }

    /// Marks `count` pages from `id` as visited. Fails if one of them was already visited.
    fn mark_visited(&mut self, id: u64, count: u64) -> Result<(), BoltError> {
        self.check_page_range(id, count)?;
        for page in id..id + count {
            let word = usize::try_from(page / 64).unwrap_or_default();
            let bit = page % 64;
            if self.seen[word] & (1 << bit) != 0 {
                return Err(BoltError::new(format!("page {page} is used twice")));
            }
            self.seen[word] |= 1 << bit;
        }
        Ok(())
    }

    /// Checks that every page is either in the tree or in the list of free pages, if there is one.
    fn check_free_pages(&mut self) -> Result<(), BoltError> {
        let Some(list) = self.meta.freelist else {
            return Ok(());
        };
        let bytes = self.read(list)?;
        let page = BoltPage::parse(&bytes, list)?;
        for free in page.free()? {
            self.mark_visited(free, 1)
                .map_err(|e| BoltError::new(format!("in the list of free pages: {e}")))?;
        }

        let lost = (0..self.meta.pages).find(|p| {
            self.seen[usize::try_from(p / 64).unwrap_or_default()] & (1 << (p % 64)) == 0
        });
        match lost {
            Some(page) => Err(BoltError::new(format!(
                "page {page} is neither in use nor free"
            ))),
            None => Ok(()),
        }
    }
}

/// Checks that `key` of page `id` is greater than `last`, and stores it in `last`.
fn check_ascending(last: &mut Option<Vec<u8>>, key: &[u8], id: u64) -> Result<(), BoltError> {
    if last.as_deref().is_some_and(|l| l >= key) {
        return Err(BoltError::new(format!(
            "the keys of page {id} are out of order"
        )));
    }
    let last = last.get_or_insert_default();
    last.clear();
    last.extend_from_slice(key);
    Ok(())
}
