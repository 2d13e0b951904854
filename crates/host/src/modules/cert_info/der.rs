//! Distinguished encoding rules (X.690): enough of them to read certificates.

use crate::ModuleFailure;

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BYTES: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const UTC_TIME: u8 = 0x17;
pub(super) const SEQUENCE: u8 = 0x30;

/// The tag of a context-specific element; `constructed` when it holds others.
pub(super) const fn context(number: u8, constructed: bool) -> u8 {
    0x80 | number | if constructed { 0x20 } else { 0 }
}

/// The dots of an object identifier's content.
pub(super) fn format_oid(content: &[u8]) -> String {
    let (mut numbers, mut number) = (Vec::new(), 0_u64);
    for byte in content {
        number = number << 7 | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            numbers.push(number);
            number = 0;
        }
    }
    let first = numbers.first().copied().unwrap_or_default();
    let start = (first / 40).min(2);
    let head = [start, first - start * 40];
    let all = head.iter().chain(numbers.iter().skip(1));
    all.map(ToString::to_string).collect::<Vec<_>>().join(".")
}

/// One element that was read.
#[derive(Debug, Clone, Copy)]
pub(super) struct DerItem<'a> {
    pub(super) tag: u8,
    pub(super) content: &'a [u8],
}

/// Elements one after the other.
#[derive(Debug, Clone, Copy)]
pub(super) struct DerReader<'a>(pub(super) &'a [u8]);

impl<'a> DerReader<'a> {
    pub(super) fn next(&mut self) -> Option<DerItem<'a>> {
        let (tag, rest) = self.0.split_first()?;
        let (first, rest) = rest.split_first()?;
        let (length, rest) = if *first < 0x80 {
            (usize::from(*first), rest)
        } else {
            let count = usize::from(first & 0x7f);
            let (digits, rest) = rest
                .split_at_checked(count)
                .filter(|_| (1..=4).contains(&count))?;
            (
                digits
                    .iter()
                    .fold(0, |sum, digit| sum << 8 | usize::from(*digit)),
                rest,
            )
        };
        let (content, after) = rest.split_at_checked(length)?;
        self.0 = after;
        Some(DerItem { tag: *tag, content })
    }

    /// The next one when it has this tag.
    pub(super) fn if_tag(&mut self, tag: u8) -> Option<DerItem<'a>> {
        (self.0.first() == Some(&tag))
            .then(|| self.next())
            .flatten()
    }

    pub(super) fn need(&mut self, tag: u8) -> Result<DerItem<'a>, ModuleFailure> {
        self.if_tag(tag)
            .ok_or_else(|| ModuleFailure::new("its ASN.1 structure is invalid"))
    }
}

impl<'a> DerItem<'a> {
    pub(super) fn content_reader(&self) -> DerReader<'a> {
        DerReader(self.content)
    }
}

impl<'a> Iterator for DerReader<'a> {
    type Item = DerItem<'a>;

    fn next(&mut self) -> Option<DerItem<'a>> {
        DerReader::next(self)
    }
}

/// The first block of a PEM text with one of these labels, and its label.
pub(super) fn pem(text: &str, labels: &[&str]) -> Option<(String, Vec<u8>)> {
    let mut rest = text;
    while let Some(at) = rest.find("-----BEGIN ") {
        let (label, after) = rest[at + 11..].split_once("-----")?;
        let end = after.find(&format!("-----END {label}-----"))?;
        if labels.contains(&label) {
            let body: String = after[..end]
                .lines()
                .filter(|line| !line.contains(':'))
                .collect();
            let plain: String = body
                .chars()
                .filter(|letter| !letter.is_whitespace())
                .collect();
            let bytes =
                base64::Engine::decode(&base64::engine::general_purpose::STANDARD, plain).ok()?;
            return Some((label.to_owned(), bytes));
        }
        rest = &after[end..];
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(0u8..=255, 0..40)) {
            let mut reader = DerReader(&bytes);
            while let Some(item) = DerReader::next(&mut reader) {
                let inner = item.content_reader();
                proptest::prop_assert!(inner.take(9).count() < 10);
            }
        }
    }
}
