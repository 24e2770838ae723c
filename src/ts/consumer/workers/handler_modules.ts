import { errorStack, PhxError } from '../../errors.js';
import type { BatchHandler, BatchHandlers, Handler, Handlers } from '../handler.js';

/** The handlers that a consumer's modules export. */
export interface LoadedHandlers {
  readonly handlers: Handlers;
  readonly batch_handlers: BatchHandlers;
}

/**
 * Imports handler modules by `handle_id`. Each exports a handler as its default export, or a batch handler as `batch`.
 * Throws PhxError CONFIG.
 */
export async function loadHandlers(modules: Readonly<Record<string, string>>): Promise<LoadedHandlers> {
  const handlers: Record<number, Handler> = {};
  const batch_handlers: Record<number, BatchHandler> = {};
  for (const [handle_id, url] of Object.entries(modules)) {
    const module = await importModule(url);
    const single = exportOf(module, 'default');
    const batch = exportOf(module, 'batch');
    if (isBatchHandler(batch)) batch_handlers[Number(handle_id)] = batch;
    else if (isHandler(single)) handlers[Number(handle_id)] = single;
    else throw new PhxError('CONFIG', `${url} must export a function as its default export or as "batch"`);
  }
  return { handlers, batch_handlers };
}

async function importModule(url: string): Promise<unknown> {
  try {
    return await import(url);
  } catch (cause) {
    const reason = errorStack(cause);
    throw new PhxError('CONFIG', `${url} cannot be loaded: ${reason}`, { cause });
  }
}

function exportOf(module: unknown, name: 'default' | 'batch'): unknown {
  if (typeof module !== 'object' || module === null) return undefined;
  return new Map<string, unknown>(Object.entries(module)).get(name);
}

function isHandler(value: unknown): value is Handler {
  return typeof value === 'function';
}

function isBatchHandler(value: unknown): value is BatchHandler {
  return typeof value === 'function';
}
