//! The agent on its way to a host: blocks of LZ4, each with a header, and a sum of all at the end. They unpack ten times
//! faster than what gzip makes.
//!
//! ```
//! // One LZ4 block: the two bytes "ab", then six bytes copied from two bytes back, then "c".
//! let block = [0x22, b'a', b'b', 2, 0, 0x10, b'c'];
//! let mut unpacked = [0; 64];
//! let length = agent_loader::unpack(&block, &mut unpacked).expect("an intact block");
//! assert_eq!(&unpacked[..length], b"ababababc");
//! ```
#![no_std]

/// The last bytes of a file that holds a packed agent.
pub const MARK: &[u8] = b"kopspack";

/// The most bytes of the agent in one block.
pub const BLOCK: usize = 256 * 1024;

/// The most bytes of a packed block: what can't be made shorter becomes a little longer.
pub const PACKED: usize = BLOCK + BLOCK / 255 + 16;

/// What comes before a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockHeader {
    /// Length of the block as it is sent; zero: no block follows but the sum, in eight bytes.
    pub packed: usize,
    /// Its length when it is unpacked.
    pub plain: usize,
}

impl BlockHeader {
    pub const SIZE: usize = 8;
    /// Behind the last block.
    pub const END: Self = Self {
        packed: 0,
        plain: 0,
    };

    pub fn read(bytes: [u8; Self::SIZE]) -> Option<Self> {
        let [a, b, c, d, e, f, g, h] = bytes;
        let packed = u32::from_le_bytes([a, b, c, d]) as usize;
        let plain = u32::from_le_bytes([e, f, g, h]) as usize;
        (packed <= PACKED && plain <= BLOCK).then_some(Self { packed, plain })
    }

    pub fn write(self) -> [u8; Self::SIZE] {
        let [a, b, c, d] = (self.packed as u32).to_le_bytes();
        let [e, f, g, h] = (self.plain as u32).to_le_bytes();
        [a, b, c, d, e, f, g, h]
    }
}

/// A sum against damage; against malice SSH has guarded what came.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DamageSum(u64);

impl DamageSum {
    /// Adds a block. All but the last one must be a multiple of eight bytes long.
    pub fn add(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.word(u64::from(*byte));
        }
    }

    fn word(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    pub fn bytes(self) -> [u8; 8] {
        self.0.to_le_bytes()
    }
}

/// Unpacks one block of LZ4 to the beginning of `to`; its length, or `None` when it is damaged. Where `to` has room behind the
/// block, that is written to as well.
pub fn unpack(from: &[u8], to: &mut [u8]) -> Option<usize> {
    let (mut at, mut end) = (0, 0);
    loop {
        let token = *from.get(at)?;
        at += 1;
        let literals = length(token >> 4, from, &mut at)?;
        let source = from.get(at..)?;
        let target = to.get_mut(end..)?;
        // Nearly all copies are short. One of a fixed length is a single instruction; what is too much is written over.
        match (source.first_chunk::<16>(), target.first_chunk_mut::<16>()) {
            (Some(source), Some(target)) if literals <= 16 => *target = *source,
            _ => target
                .get_mut(..literals)?
                .copy_from_slice(source.get(..literals)?),
        }
        at += literals;
        end += literals;
        if at >= from.len() {
            return (at == from.len()).then_some(end);
        }
        let back = usize::from(u16::from_le_bytes(*from.get(at..)?.first_chunk()?));
        at += 2;
        let count = length(token & 15, from, &mut at)? + 4;
        let known = end.checked_sub(back).filter(|_| back > 0)?;
        let bytes = to.get_mut(known..)?;
        match bytes.len().checked_sub(back)? {
            room if count > room => return None,
            room if back >= 16 && count <= 32 && room >= 32 => {
                chunk::<16>(bytes, 0, back)?;
                chunk::<16>(bytes, 16, back)?;
            }
            room if back >= 8 && count <= 16 && room >= 16 => {
                chunk::<8>(bytes, 0, back)?;
                chunk::<8>(bytes, 8, back)?;
            }
            _ => repeat_back(bytes.get_mut(..back + count)?, back),
        }
        end += count;
    }
}

/// Copies `N` bytes from `at` to `further` behind.
fn chunk<const N: usize>(bytes: &mut [u8], at: usize, further: usize) -> Option<()> {
    let part = *bytes.get(at..)?.first_chunk::<N>()?;
    *bytes.get_mut(at + further..)?.first_chunk_mut::<N>()? = part;
    Some(())
}

/// The length whose first four bits are in a token.
fn length(bits: u8, from: &[u8], at: &mut usize) -> Option<usize> {
    let mut length = usize::from(bits);
    if bits == 15 {
        loop {
            let more = *from.get(*at)?;
            *at += 1;
            length = length.checked_add(usize::from(more))?;
            if more != 255 {
                break;
            }
        }
    }
    Some(length)
}

/// Fills all behind the first `back` bytes with a repetition of them.
fn repeat_back(bytes: &mut [u8], back: usize) {
    let mut known = back;
    while known < bytes.len() {
        let (before, rest) = bytes.split_at_mut(known);
        let count = known.min(rest.len());
        if let (Some(rest), Some(before)) = (rest.get_mut(..count), before.get(..count)) {
            rest.copy_from_slice(before);
        }
        known += count;
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use super::*;
    use proptest::prelude::*;
    use std::vec;
    use std::vec::Vec;

    fn round(plain: &[u8]) -> Vec<u8> {
        let packed = lz4_flex::block::compress(plain);
        assert!(packed.len() <= PACKED);
        let mut out = vec![0; plain.len()];
        assert_eq!(unpack(&packed, &mut out), Some(plain.len()));
        out
    }

    #[test]
    fn repetitions_of_every_length_come_back() {
        for period in [1, 2, 3, 7, 8, 9, 100, 70_000] {
            let plain: Vec<u8> = (0..BLOCK).map(|n| (n % period * 31 % 251) as u8).collect();
            assert_eq!(round(&plain), plain);
        }
    }

    #[test]
    fn a_sum_tells_order_and_every_byte() {
        let sum = |bytes: &[u8]| {
            let mut sum = DamageSum::default();
            sum.add(bytes);
            sum.bytes()
        };
        let all: Vec<_> = [
            &b"12345678abcdefgh"[..],
            b"abcdefgh12345678",
            b"12345678abcdefgi",
            b"12345678abcdefg",
        ]
        .map(sum)
        .into();
        let mut different = all.clone();
        different.sort_unstable();
        different.dedup();
        assert_eq!(different.len(), all.len());
    }

    #[test]
    fn headers_that_promise_too_much_are_refused() {
        let header = BlockHeader {
            packed: 9,
            plain: BLOCK,
        };
        assert_eq!(BlockHeader::read(header.write()), Some(header));
        let plain = BLOCK + 1;
        assert_eq!(
            BlockHeader::read(BlockHeader { packed: 9, plain }.write()),
            None
        );
    }

    proptest! {
        #[test]
        fn what_is_packed_comes_back(part in proptest::collection::vec(any::<u8>(), 0..300), times in 1_usize..50) {
            let plain = part.repeat(times);
            prop_assert_eq!(round(&plain), plain);
        }

        #[test]
        fn damage_never_panics(packed in proptest::collection::vec(any::<u8>(), 0..200)) {
            let length = unpack(&packed, &mut [0; 500]);
            prop_assert!(length.is_none_or(|length| length <= 500));
        }
    }
}
