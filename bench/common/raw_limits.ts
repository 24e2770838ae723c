/** Measures the hardware baselines that each report includes: a synced disk write and a loopback round trip. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { DiskLimit } from '../storage/disk_limit.js';
import { median } from '../storage/medians.js';
import { withFolder } from './cleanup.js';

const SEGMENT_BYTES = 1024 * 1024;
const BATCH_BYTES = 4096;
const MEASURED_S = 0.5;
const MESSAGE_BYTES = 128;
const ROUND_TRIPS = 2_000;
const WARM_UP_ROUND_TRIPS = 200;

/** The hardware baselines of a run. */
export interface RawLimits {
  /** Sequential writes of 4 KiB, each followed by fdatasync. */
  readonly syncs_per_s: number;
  readonly sync_p50_ms: number;
  /** Round trips of 128 bytes between two sockets of this process. */
  readonly round_trips_per_s: number;
  readonly round_trip_p50_ms: number;
}

/** Measures the baselines, in about a second. */
export function rawLimits(): Promise<RawLimits> {
  return withFolder(async (folder) => {
    const disk = new DiskLimit(folder, SEGMENT_BYTES);
    const { batches_per_s, p50_us } = disk.measure(BATCH_BYTES, MEASURED_S);
    disk.close();
    return { syncs_per_s: batches_per_s, sync_p50_ms: p50_us / 1_000, ...(await loopback()) };
  });
}

async function loopback(): Promise<Pick<RawLimits, 'round_trips_per_s' | 'round_trip_p50_ms'>> {
  const server = createServer({ noDelay: true }, (socket) => socket.pipe(socket)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const address = server.address();
  if (address === null || typeof address === 'string') throw new Error('the echo server has no TCP port');
  const socket = connect({ host: '127.0.0.1', port: address.port, noDelay: true });
  await once(socket, 'connect');
  const message = Buffer.alloc(MESSAGE_BYTES, 'r');
  const times_ms: number[] = [];
  let sent = 0;
  try {
    for (let trip = -WARM_UP_ROUND_TRIPS; trip < ROUND_TRIPS; trip += 1) {
      const began_ms = performance.now();
      socket.write(message);
      sent += MESSAGE_BYTES;
      while (socket.bytesRead < sent) await once(socket, 'data');
      if (trip >= 0) times_ms.push(performance.now() - began_ms);
    }
  } finally {
    socket.destroy();
    server.close();
  }
  const total_ms = times_ms.reduce((sum, time_ms) => sum + time_ms, 0);
  const round_trip_p50_ms = median(times_ms);
  return { round_trips_per_s: (ROUND_TRIPS * 1_000) / total_ms, round_trip_p50_ms };
}
