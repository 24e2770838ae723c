//! Segment files beside the log: the spare, which the log goes on in when the newest segment is full, and retired ones,
//! which were removed from the log and become spares. A spare has its full size and consists of blocks that were
//! written before: to write over such blocks is faster than to grow a file, and cannot fail for lack of space. Nor can it
//! where blocks are only reserved, for a log whose batches are of a block or more.
//!
//! What there is stands in `SpareSegments`, under the log's mutex; the work on files is done without it.

use crate::error::{LogError, Result};
use crate::files::{Folder, LogFile, LogFiles};
use crate::format::{
    FORMAT_VERSION, Identity, SEGMENT_HEADER_BYTES, check_segment_header, encode_segment_header, retired_segment_name,
    segment_name, segment_of_retired_name, segment_of_spare_name, spare_segment_name,
};
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Retired files that are kept in any case.
pub const RETIRED_MIN: usize = 2;
/// How slowly the log forgets that it needed more of them.
const MEMORY: usize = 10;
/// New blocks that are written and synced at once.
const FILL_BYTES: u64 = 1024 * 1024;

static ZEROS: [u8; FILL_BYTES as usize] = [0; FILL_BYTES as usize];

/// A prepared segment.
#[derive(Clone)]
pub(crate) struct Spare {
    pub id: u32,
    pub file: Arc<dyn LogFile>,
}

/// A spare that lacks its header, and before that blocks.
pub(crate) struct UnfinishedSpare {
    id: u32,
    file: Arc<dyn LogFile>,
    pub filled_bytes: u64,
}

/// The files that there are.
#[derive(Default)]
pub(crate) struct SpareSegments {
    pub spare: Option<Spare>,
    /// Ids in the names of the retired files.
    pub retired: VecDeque<u32>,
    /// Segments that were begun since others were removed.
    begun: usize,
    /// How many are expected to be begun between two removals: what was truncated at once is removed at once.
    expected: usize,
}

impl SpareSegments {
    pub fn has(&self, id: u32) -> bool {
        self.spare.as_ref().is_some_and(|spare| spare.id == id)
    }

    /// How many files.
    pub fn len(&self) -> usize {
        self.retired.len() + usize::from(self.spare.is_some())
    }

    /// The spare is part of the log now.
    pub fn taken(&mut self) {
        self.spare = None;
        self.begun += 1;
    }

    /// Segments are about to be removed. What is expected rises at once and falls slowly.
    pub fn expect(&mut self) {
        if self.begun > 0 {
            self.expected = self.begun.max((self.expected * (MEMORY - 1) + self.begun) / MEMORY);
            self.begun = 0;
        }
    }

    /// Whether the file of a segment that is no longer part of the log can be kept, where `retired_max` are kept at most.
    pub fn takes(&self, retired_max: usize) -> bool {
        self.retired.len() < self.expected.clamp(RETIRED_MIN, retired_max.max(RETIRED_MIN))
    }
}

/// What is done with them.
pub(crate) struct SpareWork<'a> {
    pub files: &'a dyn LogFiles,
    pub folder: &'a Folder,
    pub identity: &'a Identity,
    pub segment_bytes: u32,
}

impl SpareWork<'_> {
    /// Takes over what a former process left: a sound spare for `next`, retired files. Removes what is of no use.
    pub fn adopt(&self, names: &[String], next: u32) -> Result<SpareSegments> {
        let mut spares = SpareSegments::default();
        for name in names {
            let failed = |error: io::Error| LogError::io(&format!("cannot take over {name}"), &error);
            if let Some(id) = segment_of_spare_name(name) {
                spares.spare = if id == next { self.adopt_spare(name, id)? } else { None }.or(spares.spare);
                if !spares.has(id) {
                    self.files.unlink(&self.path(name.clone())).map_err(failed)?;
                }
            }
            if let Some(id) = segment_of_retired_name(name) {
                if spares.takes(RETIRED_MIN) && self.is_usable(name).map_err(failed)? {
                    spares.retired.push_back(id);
                } else {
                    self.files.unlink(&self.path(name.clone())).map_err(failed)?;
                }
            }
        }
        Ok(spares)
    }

    /// Begins the spare for the segment `id` with a retired file, whose blocks stay where they are, or with an empty one.
    pub fn begin(&self, id: u32, retired: Option<u32>) -> io::Result<UnfinishedSpare> {
        let path = self.path(spare_segment_name(id));
        let Some(retired) = retired else {
            return Ok(UnfinishedSpare {
                id,
                file: self.files.create(&path, self.segment_bytes.into())?,
                filled_bytes: 0,
            });
        };
        let retired = self.path(retired_segment_name(retired));
        let file = self.files.open(&retired)?;
        self.files.rename(&retired, &path)?;
        Ok(UnfinishedSpare { id, file, filled_bytes: u64::from(self.segment_bytes) })
    }

    /// Writes the next of the blocks that are missing, or the header once there are all: then the spare is there. `at_once`: blocks
    /// that are missing are reserved, if the file system can do that. After an error nothing is left behind.
    pub fn go_on(&self, spare: &mut UnfinishedSpare, at_once: bool) -> io::Result<Option<Spare>> {
        let prepared = self.prepare(spare, at_once);
        if prepared.is_err() {
            self.files.unlink(&self.path(spare_segment_name(spare.id)))?;
        }
        Ok(prepared?.then(|| Spare { id: spare.id, file: Arc::clone(&spare.file) }))
    }

    /// Whether the spare is there now.
    fn prepare(&self, spare: &mut UnfinishedSpare, at_once: bool) -> io::Result<bool> {
        let segment_bytes = u64::from(self.segment_bytes);
        if at_once && spare.filled_bytes < segment_bytes && spare.file.reserve(segment_bytes)? {
            spare.filled_bytes = segment_bytes;
        }
        let blocks = &ZEROS[..FILL_BYTES.min(segment_bytes - spare.filled_bytes) as usize];
        if blocks.is_empty() {
            spare.file.write(&encode_segment_header(self.identity, spare.id, self.segment_bytes), 0)?;
        } else {
            spare.file.write(blocks, spare.filled_bytes)?;
        }
        spare.file.sync()?;
        spare.filled_bytes += blocks.len() as u64;
        Ok(blocks.is_empty())
    }

    /// Makes the spare for the segment `id`, of a retired file if there is one.
    pub fn make(&self, id: u32, spares: &mut SpareSegments) -> io::Result<()> {
        let mut unfinished = self.begin(id, spares.retired.front().copied())?;
        spares.retired.pop_front();
        while spares.spare.is_none() {
            spares.spare = self.go_on(&mut unfinished, false)?;
        }
        Ok(())
    }

    /// Makes the spare a segment of the log under its name; durable when this returns.
    pub fn take(&self, id: u32) -> io::Result<()> {
        self.files.rename(&self.path(spare_segment_name(id)), &self.path(segment_name(id)))?;
        self.files.sync_folder(self.folder)
    }

    /// Takes the file of a segment that is no longer part of the log if it is to be `kept`, or removes it. Not durable.
    pub fn retire(&self, id: u32, kept: bool) -> io::Result<()> {
        let path = self.path(segment_name(id));
        if kept { self.files.rename(&path, &self.path(retired_segment_name(id))) } else { self.files.unlink(&path) }
    }

    fn path(&self, name: String) -> PathBuf {
        self.folder.path().join(name)
    }

    fn adopt_spare(&self, name: &str, id: u32) -> Result<Option<Spare>> {
        let failed = |error: io::Error| LogError::io(&format!("cannot take over {name}"), &error);
        let file = self.files.open(&self.path(name.into())).map_err(failed)?;
        if file.size().map_err(failed)? != u64::from(self.segment_bytes) {
            return Ok(None);
        }
        let mut block = [0; SEGMENT_HEADER_BYTES as usize];
        file.read(&mut block, 0).map_err(failed)?;
        let header = check_segment_header(&block, self.identity, id)?;
        let alike = |version, segment_bytes| version == FORMAT_VERSION && segment_bytes == self.segment_bytes;
        if !header.is_some_and(|header| alike(header.version, header.segment_bytes)) {
            return Ok(None);
        }
        // It may have been read from memory whose sync never came, or failed.
        file.write(&block, 0).and_then(|()| file.sync()).map_err(failed)?;
        Ok(Some(Spare { id, file }))
    }

    fn is_usable(&self, name: &str) -> io::Result<bool> {
        let file = self.files.open(&self.path(name.into()))?;
        Ok(file.size()? == u64::from(self.segment_bytes))
    }
}
