/**
 * This folder holds undos. A step with `undo` or `final` is *declared*, and has a *start record* before its action
 * (`start_records.ts`). After an abort or a refusal (`refusals.ts`), the server lists the steps to undo, and
 * `undo_run.ts` runs the functions that `collector.ts` has got from the handler. This file reads the two options.
 */

import { AsyncResource } from 'node:async_hooks';
import { asBoolean, asRecord } from '../../../common/options/option_values.js';
import { describeValue } from '../../../common/text/describe.js';
import { UNDO_PREFIX } from '../../../common/text/undo_text.js';
import { KEY_BYTES_MAX } from '../../base/limits.js';
import type { Call } from '../call.js';
import { mistake } from '../errors.js';
import type { RunOptions, UndoContext } from '../run_options.js';

const NAME_BYTES_MAX = KEY_BYTES_MAX - UNDO_PREFIX.length;

/** What the options of a declared step say about its undo. */
export interface Declaration extends Pick<RunOptions, 'retry' | 'timeoutMs'> {
  readonly undo: ((context: UndoContext) => unknown) | undefined;
  readonly is_final: boolean;
  /** The asynchronous context of the step's call, in which its undo runs too. */
  readonly scope: AsyncResource;
}

/** Returns the declaration in the options of a call, if they have one. It never throws, because the step may be recorded. */
export function findDeclaration(options: unknown): Declaration | undefined {
  if (options === undefined) return undefined;
  const { undo, final, retry, timeoutMs }: RunOptions = Object(options instanceof Map ? asRecord(options) : options);
  const is_final = asBoolean(final) === true;
  const has_undo = typeof undo === 'function';
  if (!has_undo && !is_final) return undefined;
  return { undo: has_undo ? undo : undefined, is_final, retry, timeoutMs, scope: new AsyncResource('PhxQueueUndo') };
}

/** Throws for a declared step that is invalid. `place` names what keeps the worker from undoing it, if anything does. */
export function checkDeclaration({ name, parent }: Call, { undo, is_final }: Declaration, place?: string): void {
  if (undo !== undefined && is_final) throw mistake(`step "${name}" cannot have both undo and final`);
  const option = is_final ? 'final' : 'undo';
  const around = parent === undefined ? place : 'inside another step';
  if (around !== undefined) throw mistake(`step "${name}" cannot have the option ${option} ${around}`);
  if (Buffer.byteLength(name) <= NAME_BYTES_MAX) return;
  throw mistake(`the name of a step with ${option} may have ${NAME_BYTES_MAX} bytes, unlike ${describeValue(name)}`);
}

/** The name under which the undo of a step is recorded. */
export function undoNameOf(step: string): string {
  return UNDO_PREFIX + step;
}

/** Whether a name is that of an undo. */
export function isUndoName(name: string): boolean {
  return name.startsWith(UNDO_PREFIX);
}
