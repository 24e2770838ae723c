/**
 * Runs before `phxqueue` in the processes of the fixtures, through `node --import`. A data folder records times and the
 * nodes' addresses, so this module shifts the wall clock and leads the recorded ports to free ones.
 */
import { Socket } from 'node:net';

/** The JSON in the variable `FIXTURE_SURROUNDINGS`. */
export interface Surroundings {
  readonly clock_shift_ms: number;
  /** The port that a node listens on, by the port in its recorded address. */
  readonly ports: Readonly<Record<string, number>>;
}

const { clock_shift_ms, ports }: Surroundings = JSON.parse(process.env['FIXTURE_SURROUNDINGS'] ?? '');

const { now } = Date;
Date.now = (): number => now() + clock_shift_ms;

const { connect } = Socket.prototype;
Socket.prototype.connect = function (this: Socket, ...args: unknown[]): Socket {
  // `net.connect` passes its arguments on as one array.
  const given = Array.isArray(args[0]) ? args[0] : args;
  const port = ports[given[0]?.port];
  if (port !== undefined) given[0] = { ...given[0], port };
  return Reflect.apply(connect, this, args);
};
