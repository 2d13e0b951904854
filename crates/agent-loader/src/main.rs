//! The first program on a new host. It reads the packed agent from standard input, as a file in its own place, and gives that
//! its name: `TEMPORARY NAME`, where TEMPORARY is the path of this program itself.
//!
//! It has to be tiny, because it is sent before it can be packed: no standard library and no libc. All `unsafe` code of kopsrun
//! is here: the beginning of a process, its system calls and `memcpy`.
#![no_std]
#![no_main]
#![allow(unsafe_code, reason = "there is no library that does it")]

use agent_loader::{BLOCK, BlockHeader, DamageSum, PACKED, unpack};
use core::arch::{asm, global_asm};
use core::ffi::c_void;
use core::panic::PanicInfo;

/// Said after each block, so that the controller sends the next one.
const MORE: &[u8] = b"kopsrun-boot more\n";

/// How many blocks may be on their way. sshd keeps what isn't taken yet in a buffer that it copies whenever it grows: the
/// whole agent at once cost a host more than logging in.
const AHEAD: usize = 3;

const STDIN: usize = 0;
const STDOUT: usize = 1;
const STDERR: usize = 2;
/// Paths are relative to the working directory.
const HERE: usize = -100_isize as usize;
/// O_WRONLY, O_CREAT and O_EXCL.
const NEW: usize = 0o301;

#[cfg(target_arch = "x86_64")]
mod number {
    pub const READ: usize = 0;
    pub const WRITE: usize = 1;
    pub const EXIT: usize = 231;
    pub const OPEN: usize = 257;
    pub const UNLINK: usize = 263;
    pub const RENAME: usize = 264;
}

#[cfg(target_arch = "aarch64")]
mod number {
    pub const READ: usize = 63;
    pub const WRITE: usize = 64;
    pub const EXIT: usize = 94;
    pub const OPEN: usize = 56;
    pub const UNLINK: usize = 35;
    pub const RENAME: usize = 38;
}

#[cfg(target_arch = "x86_64")]
global_asm!(
    ".globl _start",
    "_start:",
    "xor ebp, ebp",
    "mov rdi, rsp",
    "and rsp, -16",
    "call {begin}",
    begin = sym begin,
);

#[cfg(target_arch = "aarch64")]
global_asm!(
    ".globl _start",
    "_start:",
    "mov x29, xzr",
    "mov x0, sp",
    "bl {begin}",
    begin = sym begin,
);

/// # Safety
///
/// The arguments must be what the system call of this number takes.
#[cfg(target_arch = "x86_64")]
unsafe fn system(number: usize, [a, b, c, d]: [usize; 4]) -> isize {
    let result;
    // SAFETY: the kernel changes these registers and no other.
    unsafe {
        asm!("syscall", inlateout("rax") number => result, in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d,
            lateout("rcx") _, lateout("r11") _, options(nostack));
    }
    result
}

/// # Safety
///
/// The arguments must be what the system call of this number takes.
#[cfg(target_arch = "aarch64")]
unsafe fn system(number: usize, [a, b, c, d]: [usize; 4]) -> isize {
    let result;
    // SAFETY: the kernel changes this register and no other.
    unsafe {
        asm!("svc 0", in("x8") number, inlateout("x0") a => result, in("x1") b, in("x2") c, in("x3") d,
            options(nostack));
    }
    result
}

/// An argument of this program: it ends with a zero and stays where it is.
#[derive(Clone, Copy)]
struct ArgumentPath(*const u8);

/// Why there is no agent, as the shell would say it.
type FailureText = &'static [u8];

/// # Safety
///
/// `stack` must be what the kernel leaves there for a new process: the number of arguments, then the arguments.
unsafe extern "C" fn begin(stack: *const usize) -> ! {
    // SAFETY: see above; the second argument is read only where there is one.
    let paths = unsafe {
        match *stack {
            2 => Some((
                ArgumentPath(*stack.add(1) as _),
                ArgumentPath(*stack.add(2) as _),
            )),
            _ => None,
        }
    };
    let result = match paths {
        Some((own, name)) => receive(own, name),
        None => Err(&b"this is kopsrun's agent loader; do not run it by hand"[..]),
    };
    if let Err(why) = result {
        write(STDERR, why).ok();
    }
    exit(result.is_err().into())
}

/// Unpacks standard input. Where a block can't be written, the rest is still read: the next folder is tried on the same
/// stream.
fn receive(own: ArgumentPath, name: ArgumentPath) -> Result<(), FailureText> {
    let mut file = create(own);
    let (mut packed, mut plain) = ([0; PACKED], [0; BLOCK]);
    let mut sum = DamageSum::default();
    for _ in 0..AHEAD {
        write(STDOUT, MORE)?;
    }
    loop {
        let mut header = [0; BlockHeader::SIZE];
        read(&mut header)?;
        let header = BlockHeader::read(header).ok_or(DAMAGED)?;
        if header == BlockHeader::END {
            break;
        }
        let packed = packed.get_mut(..header.packed).ok_or(DAMAGED)?;
        read(packed)?;
        file = file.and_then(|file| {
            let length = unpack(packed, &mut plain).filter(|length| *length == header.plain);
            let block = length.and_then(|length| plain.get(..length));
            let block = block.ok_or(DAMAGED)?;
            sum.add(block);
            write(file, block).map(|()| file)
        });
        write(STDOUT, MORE)?;
    }
    let mut received = [0; 8];
    read(&mut received)?;
    file?;
    if sum.bytes() != received {
        return Err(DAMAGED);
    }
    // SAFETY: both are paths that end with a zero.
    let renamed = unsafe {
        system(
            number::RENAME,
            [HERE, own.0 as usize, HERE, name.0 as usize],
        )
    };
    if renamed < 0 {
        Err(b"cannot rename")
    } else {
        Ok(())
    }
}

const DAMAGED: FailureText = b"corrupted upload";

/// A new file in the place of this program, which runs on without a name.
fn create(own: ArgumentPath) -> Result<usize, FailureText> {
    // SAFETY: it is a path that ends with a zero.
    let file = unsafe {
        system(number::UNLINK, [HERE, own.0 as usize, 0, 0]);
        system(number::OPEN, [HERE, own.0 as usize, NEW, 0o700])
    };
    usize::try_from(file).map_err(|_| reason(file))
}

/// Fills the buffer.
fn read(mut buffer: &mut [u8]) -> Result<(), FailureText> {
    while !buffer.is_empty() {
        // SAFETY: it is written to the buffer, and no further.
        let count = unsafe {
            system(
                number::READ,
                [STDIN, buffer.as_mut_ptr() as usize, buffer.len(), 0],
            )
        };
        let count = usize::try_from(count).unwrap_or(0);
        buffer = match buffer.get_mut(count..) {
            Some(rest) if count > 0 => rest,
            _ => return Err(b"incomplete upload"),
        };
    }
    Ok(())
}

fn write(file: usize, mut bytes: &[u8]) -> Result<(), FailureText> {
    while !bytes.is_empty() {
        // SAFETY: it is read from these bytes, and no further.
        let count = unsafe {
            system(
                number::WRITE,
                [file, bytes.as_ptr() as usize, bytes.len(), 0],
            )
        };
        bytes = usize::try_from(count)
            .ok()
            .and_then(|count| bytes.get(count..))
            .ok_or_else(|| reason(count))?;
    }
    Ok(())
}

/// Of errors, those by which the controller tells a full disk.
fn reason(error: isize) -> FailureText {
    match -error {
        28 => b"No space left on device",
        122 => b"Disk quota exceeded",
        _ => b"cannot write here",
    }
}

fn exit(status: usize) -> ! {
    loop {
        // SAFETY: it ends this process.
        unsafe { system(number::EXIT, [status, 0, 0, 0]) };
    }
}

#[panic_handler]
fn panic(_: &PanicInfo) -> ! {
    exit(2)
}

/// What the compiler calls to copy.
///
/// # Safety
///
/// As in C.
#[unsafe(no_mangle)]
unsafe extern "C" fn memcpy(
    target: *mut c_void,
    source: *const c_void,
    count: usize,
) -> *mut c_void {
    let to = target.cast::<u8>();
    let from = source.cast::<u8>();
    let mut at = 0;
    // SAFETY: both are `count` bytes long.
    unsafe {
        while at + 8 <= count {
            to.add(at)
                .cast::<u64>()
                .write_unaligned(from.add(at).cast::<u64>().read_unaligned());
            at += 8;
        }
        while at < count {
            *to.add(at) = *from.add(at);
            at += 1;
        }
    }
    target
}

/// What the compiler calls to fill.
///
/// # Safety
///
/// As in C.
#[unsafe(no_mangle)]
unsafe extern "C" fn memset(to: *mut c_void, byte: i32, count: usize) -> *mut c_void {
    let mut at = 0;
    while at < count {
        // SAFETY: it is `count` bytes long.
        unsafe { *to.cast::<u8>().add(at) = byte as u8 };
        at += 1;
    }
    to
}
