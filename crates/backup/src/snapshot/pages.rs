//! Parses single pages of a bbolt file. Every offset is checked before it is used, because the file
//! may come from a faulty disk.

use super::bbolt::BoltError;

/// Bytes before the elements of a page: id u64, flags u16, count u16, overflow u32.
pub const HEADER: usize = 16;
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREELIST: u16 = 0x10;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// The number of bytes of a meta page's body that its checksum covers.
const META_SUMMED: usize = 56;
/// The page id that means "no list of free pages was written".
const NO_FREELIST: u64 = u64::MAX;
/// The flag of a leaf element that is a bucket.
const BUCKET: u32 = 0x01;
/// With this count in its header, a list of free pages has its real count in its first element.
const COUNTED_INSIDE: u16 = 0xFFFF;

/// The fields of a meta page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetaPage {
    pub page_size: u32,
    /// The id of the page of the root bucket, which holds all other buckets.
    pub root: u64,
    pub freelist: Option<u64>,
    /// The number of pages in the database.
    pub pages: u64,
    pub transaction: u64,
}

/// The bytes of a page, including its overflow pages.
#[derive(Debug, Clone, Copy)]
pub struct BoltPage<'a> {
    bytes: &'a [u8],
    id: u64,
    flags: u16,
    count: u16,
}

#[derive(Debug, Clone, Copy)]
pub struct LeafElement<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub bucket: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct BranchElement<'a> {
    pub key: &'a [u8],
    pub child: u64,
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

/// Returns a page's id and its number of overflow pages, from its header.
pub fn span(header: &[u8; HEADER]) -> (u64, u32) {
    (
        u64_at(header, 0).unwrap_or_default(),
        u32_at(header, 12).unwrap_or_default(),
    )
}

/// Returns the valid meta page with the highest transaction id. `head` is the beginning of the file.
///
/// # Errors
/// Neither meta page is valid.
pub fn newest_meta(head: &[u8]) -> Result<MetaPage, BoltError> {
    let first = meta(head);
    // Only the first meta page has the page size that locates the second. If the first is damaged, the usual sizes are tried.
    let sizes = match &first {
        Some(meta) => vec![meta.page_size],
        None => (9..=16).map(|power| 1 << power).collect(),
    };
    let second = sizes.into_iter().find_map(|size: u32| {
        let found = meta(head.get(usize::try_from(size).ok()?..)?)?;
        (found.page_size == size).then_some(found)
    });
    [first, second]
        .into_iter()
        .flatten()
        .max_by_key(|meta| meta.transaction)
        .ok_or_else(|| BoltError::new("it is not an etcd database: neither meta page is valid"))
}

/// Parses a meta page. Returns `None` if it is invalid.
fn meta(page: &[u8]) -> Option<MetaPage> {
    let flags = u16_at(page, 8)?;
    let body = page.get(HEADER..HEADER + META_SUMMED + 8)?;
    let is_valid = flags & META != 0
        && u32_at(body, 0)? == MAGIC
        && u32_at(body, 4)? == VERSION
        && u64_at(body, META_SUMMED)? == fnv1a(&body[..META_SUMMED]);
    let meta = MetaPage {
        page_size: u32_at(body, 8)?,
        root: u64_at(body, 16)?,
        freelist: Some(u64_at(body, 32)?).filter(|&id| id != NO_FREELIST),
        pages: u64_at(body, 40)?,
        transaction: u64_at(body, 48)?,
    };
    let sizes = 512..=1 << 16;
    (is_valid && meta.page_size.is_power_of_two() && sizes.contains(&meta.page_size))
        .then_some(meta)
}

/// Returns the 64-bit FNV-1a hash, as Go's `hash/fnv.New64a` computes it.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// Returns a bucket's root page and the rest of its value. A small bucket has root 0, and the rest is its only page.
///
/// # Errors
/// The value is truncated.
pub fn bucket(value: &[u8]) -> Result<(u64, &[u8]), BoltError> {
    match u64_at(value, 0) {
        Some(root) if value.len() >= 16 => Ok((root, &value[16..])),
        _ => Err(BoltError::new("a bucket's header is truncated")),
    }
}

impl<'a> BoltPage<'a> {
    /// Parses the header of a page. `id` is used only in error messages.
    ///
    /// # Errors
    /// The page is shorter than its header.
    pub fn parse(bytes: &'a [u8], id: u64) -> Result<Self, BoltError> {
        let parts = || Some((u16_at(bytes, 8)?, u16_at(bytes, 10)?, bytes.get(HEADER..)?));
        let (flags, count, _) =
            parts().ok_or_else(|| BoltError::new(format!("page {id} is truncated")))?;
        Ok(Self {
            bytes,
            id,
            flags,
            count,
        })
    }

    pub fn is_leaf(&self) -> bool {
        self.flags == LEAF
    }

    fn expect(&self, flags: u16, what: &str) -> Result<(), BoltError> {
        if self.flags == flags {
            Ok(())
        } else {
            Err(BoltError::new(format!(
                "page {} should be {what}, but has the flags {:#x}",
                self.id, self.flags
            )))
        }
    }

    fn report_out_of_bounds(&self) -> BoltError {
        BoltError::new(format!("an element of page {} is out of bounds", self.id))
    }

    /// Returns `length` bytes that start `position` bytes after the offset `element`.
    fn slice(&self, element: usize, position: u32, length: u32) -> Option<&'a [u8]> {
        let begin = element.checked_add(usize::try_from(position).ok()?)?;
        let end = begin.checked_add(usize::try_from(length).ok()?)?;
        self.bytes.get(begin..end)
    }

    /// Returns the keys and values of a leaf page.
    ///
    /// # Errors
    /// The page is not a leaf, or an element is out of bounds.
    pub fn leaf_elements(self) -> Result<impl Iterator<Item = LeafElement<'a>>, BoltError> {
        self.expect(LEAF, "a leaf")?;
        let parse_element = move |index: u16| {
            let at = HEADER + usize::from(index) * 16;
            let flags = u32_at(self.bytes, at)?;
            let position = u32_at(self.bytes, at + 4)?;
            let key_length = u32_at(self.bytes, at + 8)?;
            let value_length = u32_at(self.bytes, at + 12)?;
            Some(LeafElement {
                key: self.slice(at, position, key_length)?,
                value: self.slice(at, position.checked_add(key_length)?, value_length)?,
                bucket: flags & BUCKET != 0,
            })
        };
        let all: Option<Vec<LeafElement<'a>>> = (0..self.count).map(parse_element).collect();
        all.map(Vec::into_iter)
            .ok_or_else(|| self.report_out_of_bounds())
    }

    /// Returns the keys and child pages of a branch page.
    ///
    /// # Errors
    /// The page is not a branch, is empty, or has an element out of bounds.
    pub fn branches(self) -> Result<impl Iterator<Item = BranchElement<'a>>, BoltError> {
        self.expect(BRANCH, "a branch or a leaf")?;
        let parse_element = move |index: u16| {
            let at = HEADER + usize::from(index) * 16;
            Some(BranchElement {
                key: self.slice(at, u32_at(self.bytes, at)?, u32_at(self.bytes, at + 4)?)?,
                child: u64_at(self.bytes, at + 8)?,
            })
        };
        let all: Option<Vec<BranchElement<'a>>> = (0..self.count).map(parse_element).collect();
        match all {
            Some(all) if all.is_empty() => Err(BoltError::new(format!(
                "the branch page {} is empty",
                self.id
            ))),
            Some(all) => Ok(all.into_iter()),
            None => Err(self.report_out_of_bounds()),
        }
    }

    /// Returns the page ids in a list of free pages.
    ///
    /// # Errors
    /// The page is not a list of free pages, or is truncated.
    pub fn free(self) -> Result<impl Iterator<Item = u64>, BoltError> {
        self.expect(FREELIST, "the list of free pages")?;
        let (count, begin) = match self.count {
            COUNTED_INSIDE => (u64_at(self.bytes, HEADER), HEADER + 8),
            count => (Some(u64::from(count)), HEADER),
        };
        let count = count.and_then(|c| usize::try_from(c).ok());
        let bytes = count
            .and_then(|c| begin.checked_add(c.checked_mul(8)?))
            .and_then(|end| self.bytes.get(begin..end))
            .ok_or_else(|| self.report_out_of_bounds())?;
        Ok(bytes
            .as_chunks::<8>()
            .0
            .iter()
            .filter_map(|id| u64_at(id, 0)))
    }
}
