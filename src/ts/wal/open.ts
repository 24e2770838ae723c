/** Chooses the implementation of the write-ahead log: `native` (a Rust addon) or `portable` (TypeScript). */

import { loadNative } from '../common/addon/loader.js';
import type { LogEngine, LogOptions } from './engine.js';
import { needsLinkToLock } from './folder_lock.js';
import { openNative } from './native.js';
import { openPortable } from './portable.js';

/** `auto` selects the native engine if the addon loads and can lock the folder, and the portable engine otherwise. */
export type EngineChoice = 'auto' | 'native' | 'portable';

/** Options of `openLog`. */
export interface OpenLogOptions extends LogOptions {
  readonly engine: EngineChoice;
}

/**
 * Opens the log in a folder with the chosen engine.
 *
 * @throws PhxError LOG_LOCKED, LOG_IDENTITY, LOG_FORMAT (written by a newer release), LOG_IO; CONFIG if `native` is
 *   chosen and the addon is unavailable
 */
export async function openLog(options: OpenLogOptions): Promise<LogEngine> {
  const { engine, ...rest } = options;
  const native =
    engine === 'native' || (engine === 'auto' && nativeAvailable().available && !needsLinkToLock(rest.folder));
  return native ? openNative(rest) : openPortable(rest);
}

/** Whether the native engine can be used. `reason` explains why not, and is empty if it can. */
export function nativeAvailable(): { available: boolean; reason: string } {
  const native = loadNative();
  return 'reason' in native ? { available: false, reason: native.reason } : { available: true, reason: '' };
}
