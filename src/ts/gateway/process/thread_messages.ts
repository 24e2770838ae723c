/** The messages between a gateway thread and its host. */
import type { LogLevel } from '../../common/logger.js';
import type { ErrorCode } from '../../errors.js';
import type { Condition } from '../../ops/admin.js';
import type { Topology } from '../../store_client/queues/connection.js';
import type { FileSettings } from './file_topology.js';
import type { GatewaySettings } from './hosted_gateway.js';

/** The pages that only the host can supply. */
export interface Probes {
  readonly health: Condition;
  readonly ready: Condition;
  readonly metrics: string;
}

/** The `workerData` of the thread. */
export interface ThreadData {
  readonly settings: GatewaySettings;
  readonly topology: Topology | FileSettings;
  /** One shared counter of the log lines that the host has not written yet. */
  readonly lines_waiting: Int32Array;
}

/** A message from the host. */
export type ToThread =
  | { readonly type: 'topology'; readonly topology: Topology }
  | { readonly type: 'answer'; readonly probe: keyof Probes; readonly value: Probes[keyof Probes] | Error }
  | { readonly type: 'close' };

/** A message from the thread. */
export type ToHost =
  | { readonly type: 'listening'; readonly url: string }
  | { readonly type: 'keys_established' }
  | { readonly type: 'failed'; readonly code: ErrorCode; readonly message: string }
  | { readonly type: 'probe'; readonly probe: keyof Probes }
  | { readonly type: 'log'; readonly level: LogLevel; readonly fields: Record<string, unknown>; readonly text: string };
