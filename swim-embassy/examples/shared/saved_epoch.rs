//! Keeps the node's epoch in flash, so that the cluster can tell each run from the ones before.
//! All example boards share this file.

use embedded_storage::nor_flash::NorFlash;

/// The number of bytes that the log uses, from the start of its sector.
const LOG_LEN: u32 = 4_096;
const ENTRY_LEN: u32 = 4;
const ERASED: u32 = u32::MAX;

/// A log of epochs in one flash sector, which is erased only once in 1,024 saves.
///
/// Flash errors and power failures can lose or corrupt the epoch. That is safe, because a node
/// whose epoch is too low takes a greater one when it joins.
pub struct SavedEpoch<F> {
    flash: F,
    sector: u32,
    /// The number of bytes that have been written since the last erase.
    used: u32,
    epoch: u32,
}

impl<F: NorFlash> SavedEpoch<F> {
    /// Reads the log in the sector at the offset `sector`, which nothing else may use.
    pub fn load(mut flash: F, sector: u32) -> Self {
        const { assert!(F::WRITE_SIZE <= ENTRY_LEN as usize && F::ERASE_SIZE >= LOG_LEN as usize) };
        let (mut used, mut epoch) = (0, 0);
        let mut entry = [0; ENTRY_LEN as usize];
        while used < LOG_LEN && flash.read(sector + used, &mut entry).is_ok() {
            match u32::from_le_bytes(entry) {
                ERASED => break,
                saved => epoch = saved,
            }
            used += ENTRY_LEN;
        }
        Self { flash, sector, used, epoch }
    }

    /// Saves and returns the epoch for a new run. Call this before the node starts, because an
    /// erase can block for seconds.
    pub fn start_run(&mut self) -> u32 {
        self.save(self.epoch + 1);
        self.epoch
    }

    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    pub fn save(&mut self, epoch: u32) {
        if self.used == LOG_LEN {
            let _ = self.flash.erase(self.sector, self.sector + F::ERASE_SIZE as u32);
            self.used = 0;
        }
        let _ = self.flash.write(self.sector + self.used, &epoch.to_le_bytes());
        self.used += ENTRY_LEN;
        self.epoch = epoch;
    }
}
