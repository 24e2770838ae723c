//! Checks batches whose syncs overlap. A confirmed append survives every crash, and none is confirmed before all earlier
//! ones are durable. Four held batches are written and synced in every order, and each sync fails in turn. The ordinary
//! run takes a sample of the crash images. PHXQUEUE_TEST_FULL=1 takes a larger one, and all images of the first order.
#![allow(missing_docs, clippy::unwrap_used, clippy::expect_used)]

mod common;

use common::crash_explorer::{Plan, explore, is_full};
use common::crash_ledger::Violation;
use common::crash_workloads::Workload;
use common::crash_world::{World, want_entry, want_state};
use common::sim_files::{CallKind, Fault};
use common::sync_gates::Step;
use common::{Faults, Waiter, body, entry, folder, open, options};
use phxqueue_wal::engine::{Log, Options};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const BATCHES: usize = 4;
const ORDERS: u64 = 24;
const BLOCK_BYTES: u64 = 4096;
const SEGMENT_BYTES: u32 = 32 * 1024;
/// The group of the entries of held batches. Their instances are the batches' numbers.
const HELD: u32 = 7;

const SAMPLE: Plan = Plan { images_max: Some(3), second_crashes: 0, second_images_max: 0, second_crashes_every: 1 };
const ALL: Plan = Plan { images_max: None, second_crashes: 1, second_images_max: 3, second_crashes_every: 7 };
const LARGE_SAMPLE: Plan = Plan { images_max: Some(12), ..ALL };

type Run = fn(&mut World) -> Result<(), Violation>;

fn explore_seeds(name: &'static str, run: Run, seeds: Range<u64>, plan_of: fn(u64) -> Plan) {
    let workload = Workload { name, segment_bytes: SEGMENT_BYTES, run, calls: &[] };
    let mut images = 0;
    for seed in seeds {
        let plan = plan_of(seed);
        let explored = explore(&workload, plan, seed, None).unwrap_or_else(|violation| panic!("{violation}"));
        assert!(explored.images > 0);
        images += explored.images + explored.second_images;
    }
    println!("{name}: {images} images");
}

fn sample() -> Plan {
    if is_full() { LARGE_SAMPLE } else { SAMPLE }
}

/// Four pending writes have hundreds of images, and most of them recur in every order.
fn plan_of_order(seed: u64) -> Plan {
    if is_full() && seed.is_multiple_of(ORDERS) { ALL } else { sample() }
}

/// Returns another order of the batches for each number below `ORDERS`.
fn order_of(number: u64) -> Vec<usize> {
    let (mut left, mut number) = (Vec::from_iter(0..BATCHES), number as usize);
    let take = |count| {
        let batch = left.remove(number % count);
        number /= count;
        batch
    };
    (1..=BATCHES).rev().map(take).collect()
}

/// Opens a log, and holds four batches before their writes. Returns the number of the first one's append.
fn hold_batches(world: &mut World) -> Result<usize, Violation> {
    world.always_overlaps = true;
    world.open()?;
    // The first batch prepares the segment, and the second is the first with padding.
    world.append(&[want_entry(1, 1, 100)])?;
    world.append(&[want_entry(1, 2, 100), want_state(1, 0, 24)])?;
    world.settle()?;
    let first = world.begin_held(&[want_entry(HELD, 0, 900), want_state(1, 0, 24)])?;
    world.begin_held(&[want_entry(HELD, 1, 3000), want_entry(1, 2, 2000)])?;
    // This one fills its block, and needs no padding.
    world.begin_held(&[want_entry(HELD, 2, 4056)])?;
    world.begin_held(&[want_state(1, 0, 24), want_entry(HELD, 3, 30)])?;
    forget_crash_points(world);
    Ok(first)
}

fn forget_crash_points(world: &World) {
    world.scene().points.iter_mut().for_each(Vec::clear);
}

fn crash_only_at_end(world: &World) {
    forget_crash_points(world);
    world.scene().disk.version += 1;
}

/// Ends the sync of the last batch in `ended`. Exactly the batches before the oldest unsynced one must then be confirmed.
fn end_sync(world: &World, first: usize, ended: &[usize]) -> Result<(), Violation> {
    let syncs = world.log().stats().syncs;
    world.allow(ended[ended.len() - 1], Step::Return)?;
    // No event tells of a sync that confirms nothing.
    let is_counted = |_| {
        std::thread::sleep(Duration::from_micros(100));
        world.log().stats().syncs > syncs
    };
    assert!((0..600_000).any(is_counted));
    let durable = (0..BATCHES).take_while(|batch| ended.contains(batch)).count();
    let visible: Vec<usize> = (0..BATCHES).filter(|batch| world.log().has(HELD, *batch as u64)).collect();
    if visible != Vec::from_iter(0..durable) {
        return Err(format!("the batches {visible:?} are visible after the syncs {ended:?}"));
    }
    world.wait_for(first + durable - 1)?;
    expect_confirmed(world, first + durable)
}

fn expect_confirmed(world: &World, appends: usize) -> Result<(), Violation> {
    let confirmed = world.scene().ledger.durable;
    if confirmed == appends { Ok(()) } else { Err(format!("{confirmed} appends are confirmed instead of {appends}")) }
}

/// A batch is durable before the next one is written, which leaves holes in the log.
fn one_by_one(world: &mut World) -> Result<(), Violation> {
    let (first, order) = (hold_batches(world)?, order_of(world.seed()));
    (1..=BATCHES).try_for_each(|count| end_sync(world, first, &order[..count]))
}

/// All batches are written before any sync ends, so a crash keeps any subset of them.
fn all_at_once(world: &mut World) -> Result<(), Violation> {
    let (first, order) = (hold_batches(world)?, order_of(world.seed()));
    order.iter().try_for_each(|batch| world.allow(*batch, Step::Write))?;
    (1..=BATCHES).try_for_each(|count| end_sync(world, first, &order[..count]))
}

/// One sync fails, and with it the writes of the earlier batches. Its writer is the last to learn of the failure.
fn one_sync_fails(world: &mut World) -> Result<(), Violation> {
    let (first, order) = (hold_batches(world)?, order_of(world.seed() % ORDERS));
    let failing = (world.seed() / ORDERS) as usize;
    (0..BATCHES).try_for_each(|batch| world.allow(batch, Step::Write))?;
    (1..=failing).try_for_each(|count| end_sync(world, first, &order[..count]))?;
    let confirmed = world.scene().ledger.durable;
    world.scene().gates[order[failing]].fails = true;
    world.allow(order[failing], Step::Sync)?;
    order[failing..].iter().rev().try_for_each(|batch| world.allow(*batch, Step::Return))?;
    drop(world.wait_until(|scene| scene.failure.is_some())?);
    crash_only_at_end(world);
    expect_confirmed(world, confirmed)
}

/// Overlapping batches meet the ends of segments, and replace records that the keeper is copying.
fn churn(world: &mut World) -> Result<(), Violation> {
    world.always_overlaps = true;
    world.open()?;
    for instance in 1..=36 {
        let calls = world.scene().calls;
        let wanted = [want_entry(1, instance, 200), want_entry(2, instance % 17, 90), want_state(1, instance % 19, 24)];
        // Each version of this entry replaces the previous one, which leaves the segments sparse.
        world.begin_append(&[&wanted[..], &[want_entry(3, 1, 3000)]].concat()).map_err(|error| error.to_string())?;
        // Otherwise all appends would join one batch.
        drop(world.wait_until(|scene| scene.calls > calls + instance % 2 || scene.failure.is_some())?);
        if instance % 10 == 0 {
            world.wait_for(instance as usize - 5)?;
            world.truncate(1, instance - 5);
            world.pass_time();
        }
    }
    world.settle()?;
    assert!(world.log().stats().rewritten_bytes > 0, "records were moved");
    world.close()
}

fn churn_until_a_sync_fails(world: &mut World) -> Result<(), Violation> {
    let fault = Fault { kind: CallKind::Sync, error: ErrorKind::Other, after: world.seed(), bytes_written: 0 };
    world.scene().fault = Some(fault);
    let is_told = |error: &Violation| error.starts_with("LOG_POISONED") || error.starts_with("LOG_IO");
    churn(world).or_else(|error| if is_told(&error) { Ok(()) } else { Err(error) })?;
    if world.is_open() {
        // It may report the failure once more.
        let _ = world.close();
    }
    crash_only_at_end(world);
    Ok(())
}

#[test]
fn batches_become_durable_in_every_order() {
    explore_seeds("one by one", one_by_one, 0..ORDERS, plan_of_order);
}

#[test]
fn batches_are_cut_and_torn_in_every_order() {
    explore_seeds("all at once", all_at_once, 0..ORDERS, plan_of_order);
}

#[test]
fn nothing_is_confirmed_after_any_sync_fails() {
    explore_seeds("one sync fails", one_sync_fails, 0..ORDERS * BATCHES as u64, plan_of_order);
}

#[test]
fn overlap_survives_crashes_during_rotation_and_compaction() {
    explore_seeds("churn", churn, 0..if is_full() { 2 } else { 1 }, |_| sample());
}

#[test]
fn overlap_survives_failed_syncs_during_rotation_and_compaction() {
    explore_seeds("churn until a sync fails", churn_until_a_sync_fails, 0..50, |_| SAMPLE);
}

/// The keeper must not copy a record whose successor is in flight behind another batch.
#[test]
fn a_copy_never_overtakes_a_batch_in_flight() {
    let run = |world: &mut World| {
        world.always_overlaps = true;
        world.open()?;
        world.append(&[want_entry(1, 1, 100), want_entry(1, 2, 100)])?;
        // Two full segments, and a third with room and padding.
        world.append(&[want_entry(2, 1, 24_000)])?;
        world.append(&[want_entry(2, 2, 24_000), want_entry(3, 1, 1_000)])?;
        world.append(&[want_entry(3, 2, 5_000)])?;
        world.append(&[want_entry(3, 3, 100)])?;
        world.settle()?;
        world.begin_held(&[want_entry(HELD, 0, 100)])?;
        world.begin_held(&[want_entry(1, 1, 100)])?;
        world.begin_held(&[want_entry(HELD, 2, 100)])?;
        forget_crash_points(world);
        world.truncate(2, 3);
        let has_copied = |_| {
            std::thread::sleep(Duration::from_millis(1));
            world.log().stats().rewritten_bytes > 0
        };
        assert!((0..60_000).any(has_copied));
        (0..3).try_for_each(|batch| world.allow(batch, Step::Return))?;
        world.settle()
    };
    explore_seeds("copies", run, 0..1, |_| SAMPLE);
}

fn open_on(files: &Faults, folder: &Path, always_overlaps: bool) -> (Log, Waiter) {
    let options = Options { segment_bytes: 1024 * 1024, always_overlaps, ..options(folder) };
    let (log, waiter) = open(options, Arc::new(files.clone()));
    let log = log.unwrap();
    waiter.settle(&log);
    (log, waiter)
}

/// Returns the room that a small append takes once its segment has had time to be prepared.
fn room_of_small_append(log: &Log, waiter: &Waiter) -> u64 {
    let mut room = 0;
    for _ in 0..3 {
        let before = log.tail_bytes();
        waiter.append(log, &[entry(1, 1, &[b"8 bytes."])]).unwrap();
        room = before - log.tail_bytes();
    }
    room
}

#[test]
#[cfg(target_os = "linux")]
fn a_slow_disk_gets_padding_only_when_appends_wait_for_each_other() {
    let (temporary, files) = (folder(), Faults::none());
    let (log, waiter) = open_on(&files, temporary.path(), false);
    files.set_sync(Duration::from_millis(2));
    assert!((0..10).all(|_| room_of_small_append(&log, &waiter) == 48));
    let is_padded = |_| {
        for instance in 0..4 {
            log.append(&[entry(2, instance, &[b"8 bytes."])]).unwrap();
            std::thread::sleep(Duration::from_micros(500));
        }
        waiter.settle(&log);
        room_of_small_append(&log, &waiter) == BLOCK_BYTES
    };
    assert!((0..100).any(is_padded));
    let before = log.stats();
    room_of_small_append(&log, &waiter);
    let after = log.stats();
    assert_eq!((after.syncs - before.syncs, after.written_bytes - before.written_bytes), (3, 3 * BLOCK_BYTES));
    assert_eq!(after.live_bytes, before.live_bytes);
}

#[test]
fn padding_pauses_while_the_disk_is_full_and_for_one_more_segment() {
    let (temporary, files) = (folder(), Faults::none());
    let (log, waiter) = open_on(&files, temporary.path(), true);
    let large = body(1, 600_000);
    let append_large = |instance| {
        waiter.append(&log, &[entry(2, instance, &[&large])]).unwrap();
        waiter.settle(&log);
        room_of_small_append(&log, &waiter)
    };
    assert_eq!(append_large(1), BLOCK_BYTES);
    files.set_full(true);
    assert_eq!((append_large(2), waiter.low_on_space()), (48, true));
    files.set_full(false);
    waiter.wait_for_space();
    assert_eq!([room_of_small_append(&log, &waiter), append_large(3), append_large(4)], [48, 48, BLOCK_BYTES]);
}

#[test]
fn overlap_waits_for_descriptors_and_closes_them() {
    let (temporary, files) = (folder(), Faults::none());
    let (log, waiter) = open_on(&files, temporary.path(), true);
    let open_files = files.open_files();
    files.set_open_max(Some(open_files + BATCHES - 1));
    assert_eq!((room_of_small_append(&log, &waiter), files.open_files()), (48, open_files));
    files.set_open_max(None);
    assert_eq!((room_of_small_append(&log, &waiter), files.open_files()), (BLOCK_BYTES, open_files + BATCHES));
    log.close().unwrap();
    assert_eq!(files.open_files(), 0);
}
