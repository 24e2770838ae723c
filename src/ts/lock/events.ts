import { EventChannel } from '../common/diagnostics/event_channel.js';

/** The node:diagnostics_channel events of a lock server. */
export const lock_events = {
  /**
   * Published before a write is answered. `version` is the key's new version, or 0 if the key was deleted or the write
   * was refused or failed.
   */
  write: new EventChannel<{
    readonly write: 'set' | 'acquire' | 'delete';
    readonly key: string;
    readonly ret: number;
    readonly version: number;
  }>('phxqueue:lock:write'),
  /** Published after expired keys were purged from memory. */
  purge: new EventChannel<{ readonly keys: number }>('phxqueue:lock:purge'),
};
