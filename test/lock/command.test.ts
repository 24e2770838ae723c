import test from 'ava';
import {
  CommandKind,
  decodeCommand,
  encodeCommand,
  fromWire,
  type LockCommand,
  toWire,
} from '../../src/ts/lock/command.js';

/** Every command carries the random id of the process that proposed it (`stamped_by`) and the time of the proposal. */
const stamp = { stamped_by: 0xfedc_ba98, time_ms: 2 ** 40 + 1 };

const COMMANDS: readonly LockCommand[] = [
  {
    kind: CommandKind.set,
    ...stamp,
    expected: null,
    // With `exact`, a missing key counts as version 0. Without it, a missing key matches any expected version.
    exact: false,
    key: 'ключ',
    lease_ms: 5_000,
    value: Buffer.from([0, 255, 1]),
  },
  {
    kind: CommandKind.acquire,
    ...stamp,
    expected: 7,
    exact: true,
    key: 'k',
    lease_ms: Number.POSITIVE_INFINITY,
    value: Buffer.from('me'),
  },
  { kind: CommandKind.delete, ...stamp, expected: 0, exact: true, key: 'k' },
  { kind: CommandKind.time, ...stamp },
];

test('commands survive an encode and decode round trip', (t) => {
  for (const command of COMMANDS) t.deepEqual(decodeCommand(Buffer.concat(encodeCommand(command))), command);
});

test('the encoding of commands is stable', (t) => {
  t.deepEqual(
    COMMANDS.map((command) => Buffer.concat(encodeCommand(command)).toString('hex')),
    [
      '210198badcfe010000000001000000ffffffffffffffff88130000000000000800d0bad0bbd18ed18700ff01',
      '220198badcfe0100000000010000010700000000000000ffffffffffffffff01006b6d65',
      '230198badcfe010000000001000001000000000000000001006b',
      '240198badcfe0100000000010000',
    ],
  );
});

test('decoding throws for an unknown or truncated command', (t) => {
  const [bytes] = encodeCommand({ kind: CommandKind.time, ...stamp });
  for (const [at, value] of [
    [0, 37],
    [1, 2],
  ] as const) {
    const other = Buffer.from(bytes ?? []);
    other[at] = value;
    t.throws(() => decodeCommand(other), { message: /unknown lock command .*: a newer release wrote it/ });
  }
  const [cut] = encodeCommand({ kind: CommandKind.delete, ...stamp, expected: 0, exact: false, key: 'key' });
  t.throws(() => decodeCommand((cut ?? Buffer.alloc(0)).subarray(0, -1)), { message: /assertion failed/ });
});

test('Infinity is encoded as 2^64 - 1', (t) => {
  t.is(fromWire(2n ** 64n - 1n), Number.POSITIVE_INFINITY);
  t.is(fromWire(2n ** 60n), Number.POSITIVE_INFINITY);
  t.is(fromWire(60_000n), 60_000);
  t.is(toWire(Number.POSITIVE_INFINITY), 2n ** 64n - 1n);
  t.is(toWire(0), 0n);
});
