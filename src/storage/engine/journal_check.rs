//! Validates the engine's journals before replay, and truncates a torn tail.
//!
//! fjall checksums the items of each batch, but not its sequence number or framing lengths, and
//! treats anything unparsable as a torn tail. One flipped bit could therefore reorder two writes of
//! an object, or silently drop all later batches. A last batch with intact framing but torn values
//! would prevent the store from opening. This check truncates a torn tail, and refuses corruption
//! that is followed by intact batches. Layout: fjall 3, `journal/entry.rs`; the checksum covers the
//! items as written. A batch is valid if its framing and checksum are: no limit of this crate applies.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read},
    iter,
    path::{Path, PathBuf},
};

use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use crate::StoreOpenError;

/// The trailer of every batch.
const MAGIC: &[u8] = b"FJL\x03";
const TAG_START: u8 = 1;
const TAG_ITEM: u8 = 2;
const TAG_END: u8 = 3;
const TAG_CLEAR: u8 = 4;
const CHUNK_BYTES: usize = 64 << 10;
/// In a batch that has failed its check, a longer key's length is not trusted to locate the next batch.
/// Whether a batch is valid never depends on it.
const TRUSTED_KEY_BYTES: u16 = 1_024;
/// Maximum sequence number gap across corruption. An apparent batch with a larger gap is part of a
/// value.
const SEQNO_STEP_MAX: u64 = 65_536;
/// Name and length of the file with which the engine marks an initialized directory.
const VERSION_MARKER: &str = "version";
const VERSION_BYTES: usize = 4;

/// A corrupt spot in a journal.
struct JournalFault {
    at: usize,
    reason: String,
    /// Whether no intact batch follows it.
    torn: bool,
}

/// Removes the remains of a first start that was killed before the engine wrote its version marker.
/// The engine refuses to create its files twice, and no object can exist yet.
pub fn clear_incomplete_init(dir: &Path) -> io::Result<()> {
    let marker = dir.join(VERSION_MARKER);
    let marked = match fs::read(&marker) {
        Ok(bytes) => bytes.len() >= VERSION_BYTES && bytes.iter().any(|&byte| byte != 0),
        Err(error) if error.kind() == io::ErrorKind::NotFound => false,
        Err(error) => return Err(error),
    };
    if marked {
        return Ok(());
    }
    let journals = journals(dir)?;
    for (number, path) in &journals {
        if *number != 0 || !read_without_tail(path)?.is_empty() {
            return Ok(());
        }
    }
    let journals = journals.into_iter().map(|(_, path)| path);
    for path in journals.chain(iter::once(marker)) {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Checks the journals of a directory that the caller has locked, and truncates a torn tail. Unless
/// each batch is `durable`, a power loss may tear any batch since the last fsync, so everything
/// from the first corruption on is truncated.
pub fn check(dir: &Path, durable: bool) -> Result<(), StoreOpenError> {
    let unreadable = |source| StoreOpenError::Dir { dir: dir.to_owned(), source };
    let mut last_seqno = None;
    let mut tail: Option<(PathBuf, JournalFault)> = None;
    for (_, path) in journals(dir).map_err(unreadable)? {
        let bytes = read_without_tail(&path).map_err(unreadable)?;
        let checked = match &tail {
            Some(_) if bytes.is_empty() => continue,
            Some((journal, fault)) if durable => {
                let reason = format!("{}, and another journal follows it", fault.reason);
                let (journal, at) = (journal.clone(), fault.at as u64);
                return Err(StoreOpenError::Damaged { journal, at, reason });
            }
            Some(_) => {
                truncate(&path, 0).map_err(unreadable)?;
                continue;
            }
            None => check_journal(&bytes, &mut last_seqno),
        };
        match checked {
            Ok(()) => {}
            Err(fault) if durable && !fault.torn => {
                let JournalFault { at, reason, .. } = fault;
                return Err(StoreOpenError::Damaged { journal: path, at: at as u64, reason });
            }
            Err(fault) => tail = Some((path, fault)),
        }
    }
    let Some((path, JournalFault { at, reason, torn })) = tail else { return Ok(()) };
    warn!(journal = %path.display(), at, %reason, torn, "the end of the journal is cut off");
    truncate(&path, at).map_err(unreadable)
}

fn truncate(journal: &Path, at: usize) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(journal)?;
    file.set_len(at as u64)?;
    file.sync_all()
}

/// Returns the journals with their numbers, oldest first.
pub fn journals(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let number = path
            .file_name()
            .and_then(|name| name.to_str()?.strip_suffix(".jnl")?.parse::<u64>().ok());
        if let Some(number) = number {
            found.push((number, path));
        }
    }
    found.sort();
    Ok(found)
}

/// Walks the batches of one journal. `last` is the last sequence number seen so far.
fn check_journal(bytes: &[u8], last: &mut Option<u64>) -> Result<(), JournalFault> {
    let mut at = 0;
    while let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
        match parse_batch(rest) {
            Ok((seqno, _)) if last.is_some_and(|last| seqno <= last) => {
                let reason = format!("batch number {seqno} follows {}", last.unwrap_or_default());
                return Err(JournalFault { at, reason, torn: false });
            }
            Ok((seqno, len)) => {
                *last = Some(seqno);
                at += len;
            }
            Err(stopped) if has_valid_batch_after(rest, stopped, *last) => {
                let reason = "a batch is corrupt, and intact ones follow it".into();
                return Err(JournalFault { at, reason, torn: false });
            }
            // An incomplete last batch, which was never acknowledged.
            Err(_) => {
                let reason = "the last batch was not written to its end".into();
                return Err(JournalFault { at, reason, torn: true });
            }
        }
    }
    Ok(())
}

/// Parses one batch into its sequence number and length in bytes. For an invalid batch, returns the
/// offset up to which the bytes certainly belong to it.
fn parse_batch(bytes: &[u8]) -> Result<(u64, usize), usize> {
    let mut reader = Cursor { bytes, at: 0, doubtful_from: None };
    let parsed = parse_framing(&mut reader);
    let stopped = reader.doubtful_from.unwrap_or(reader.at);
    let (seqno, items, checksum) = parsed.ok_or(stopped)?;
    if items.is_some_and(|items| xxh3_64(items) == checksum) {
        Ok((seqno, reader.at))
    } else {
        Err(stopped)
    }
}

/// Reads the framing of a batch: its sequence number, its items and their checksum.
fn parse_framing<'a>(reader: &mut Cursor<'a>) -> Option<(u64, Option<&'a [u8]>, u64)> {
    if reader.u8()? != TAG_START {
        return None;
    }
    let count = reader.u32()?;
    let seqno = reader.u64()?;
    let start = reader.at;
    for _ in 0..count {
        match reader.u8()? {
            TAG_ITEM => {
                reader.skip(2)?;
                reader.u64()?;
                let (key_len, value_len, disk_len) = (reader.u16()?, reader.u32()?, reader.u32()?);
                // The journal is uncompressed, so the two lengths are equal unless one is corrupt.
                if value_len != disk_len || key_len > TRUSTED_KEY_BYTES {
                    reader.doubtful_from.get_or_insert(reader.at);
                }
                reader.skip(usize::from(key_len))?;
                if reader.skip(disk_len as usize).is_none() {
                    // Torn inside the value: its bytes must not be taken for a batch.
                    reader.at = reader.bytes.len();
                    return None;
                }
            }
            TAG_CLEAR => reader.skip(8)?,
            _ => return None,
        }
    }
    let items = reader.bytes.get(start..reader.at);
    if reader.u8()? != TAG_END {
        return None;
    }
    let checksum = reader.u64()?;
    (reader.take(MAGIC.len())? == MAGIC).then_some((seqno, items, checksum))
}

/// Whether an intact batch starts at `from` or after any later trailer.
fn has_valid_batch_after(rest: &[u8], from: usize, last: Option<u64>) -> bool {
    let is_next = |start: usize| {
        let found = rest.get(start..).and_then(|bytes| parse_batch(bytes).ok());
        found.is_some_and(|(seqno, _)| {
            last.is_none_or(|last| seqno > last && seqno - last <= SEQNO_STEP_MAX)
        })
    };
    let windows = rest.get(from..).unwrap_or_default().windows(MAGIC.len()).enumerate();
    let trailers = windows.filter(|(_, window)| *window == MAGIC);
    iter::once(from).chain(trailers.map(|(at, _)| from + at + MAGIC.len())).any(is_next)
}

/// Reads a journal without the trailing zeros that the engine preallocates.
fn read_without_tail(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let (mut chunk, zeros) = (vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    let (mut bytes, mut zero_bytes) = (Vec::new(), 0);
    loop {
        let len = file.read(&mut chunk)?;
        let read = chunk.get(..len).unwrap_or_default();
        if read.is_empty() {
            // No batch ends in a zero.
            let end = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
            bytes.truncate(end);
            return Ok(bytes);
        }
        if zeros.get(..len) == Some(read) {
            zero_bytes += len;
        } else {
            bytes.resize(bytes.len() + zero_bytes, 0);
            zero_bytes = 0;
            bytes.extend_from_slice(read);
        }
    }
}

struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
    /// The offset after the first lengths that may be corrupt.
    doubtful_from: Option<usize>,
}

impl<'a> Cursor<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let end = self.at.checked_add(len)?;
        let taken = self.bytes.get(self.at..end)?;
        self.at = end;
        Some(taken)
    }

    fn skip(&mut self, len: usize) -> Option<()> {
        self.take(len).map(|_| ())
    }

    fn u8(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    fn u16(&mut self) -> Option<u16> {
        self.take(2)?.try_into().ok().map(u16::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take(8)?.try_into().ok().map(u64::from_le_bytes)
    }
}
