/** What a lock server does with its keys, as it happens: channels of node:diagnostics_channel. */
import { EventChannel } from '../common/event_channel.js';

export const lock_events = {
  /** A write of a key is about to be answered; `version`: that it has now, 0 if it is gone or was not written. */
  write: new EventChannel<{
    readonly write: 'set' | 'acquire' | 'delete';
    readonly key: string;
    readonly ret: number;
    readonly version: number;
  }>('phxqueue:lock:write'),
  /** So many keys whose leases are over were forgotten. */
  purge: new EventChannel<{ readonly keys: number }>('phxqueue:lock:purge'),
};
