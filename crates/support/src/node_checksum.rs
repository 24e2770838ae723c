//! The checksum of frames, values and checkpoints, for the addon, as `src/ts/wal/native_binding.ts` declares it.

use napi_derive::napi;

/// The CRC-32 of zlib, continued from `before`, that of the bytes before these.
#[napi]
pub fn crc32(bytes: &[u8], before: u32) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize()
}

/// The multipliers of the four accumulators of an item's checksum.
const PRIMES: [u32; 4] = [0x9e37_79b1, 0x85eb_ca6b, 0xc2b2_ae35, 0x27d4_eb2f];

/// The checksum of an item or a record, as `src/ts/store/shared/item_checksum.ts` defines it.
#[napi]
pub fn item_checksum(bytes: &[u8]) -> i32 {
    let [mut a, mut b, mut c, mut d] = [bytes.len() as u32, PRIMES[1], PRIMES[2], PRIMES[3]];
    let (words, last_bytes) = bytes.as_chunks::<4>();
    let (rounds, last_words) = words.as_chunks::<4>();
    for round in rounds {
        let [first, second, third, fourth] = round.map(u32::from_le_bytes);
        a = step(a ^ first, PRIMES[0]);
        b = step(b ^ second, PRIMES[1]);
        c = step(c ^ third, PRIMES[2]);
        d = step(d ^ fourth, PRIMES[3]);
    }
    for word in last_words {
        a = step(a ^ u32::from_le_bytes(*word), PRIMES[0]);
    }
    for byte in last_bytes {
        b = step(b ^ u32::from(*byte), PRIMES[1]);
    }
    step(step(step(a ^ b.rotate_left(7), PRIMES[0]) ^ c, PRIMES[1]) ^ d, PRIMES[2]) as i32
}

fn step(accumulator: u32, prime: u32) -> u32 {
    let mixed = accumulator.wrapping_mul(prime);
    mixed ^ (mixed >> 15)
}
