/** What a replica's log and its proposals do, as it happens: channels of node:diagnostics_channel, one set a process. */

import { EventChannel } from '../common/event_channel.js';
import type { ErrorCode } from '../errors.js';
import type { Mastership } from './replicated_log.js';

/** What each event carries, by its name. */
export interface PaxosEvents {
  /** A proposal was applied here, or its proposer was told why not. */
  readonly propose_end: { readonly group: number; readonly result: 'OK' | ErrorCode; readonly elapsed_ms: number };
  /** Records that were given to the log at once are durable; `elapsed_ms` since then. */
  readonly append_end: { readonly records: number; readonly bytes: number; readonly elapsed_ms: number };
  /** Who leads a group is not who did a second ago. */
  readonly leader: { readonly group: number; readonly leader: Mastership };
  /** This replica tried to give a group to another one; `done`: that one leads it now. */
  readonly hand_over: { readonly group: number; readonly done: boolean };
  /** A checkpoint of a group is on disk: it has everything up to `instance`. */
  readonly checkpoint: { readonly group: number; readonly instance: number };
}

function event<Name extends keyof PaxosEvents>(name: Name): EventChannel<PaxosEvents[Name]> {
  return new EventChannel(`phxqueue:paxos:${name}`);
}

/** The channels, by the names of their events. */
export const paxos_events: { readonly [Name in keyof PaxosEvents]: EventChannel<PaxosEvents[Name]> } = {
  propose_end: event('propose_end'),
  append_end: event('append_end'),
  leader: event('leader'),
  hand_over: event('hand_over'),
  checkpoint: event('checkpoint'),
};
