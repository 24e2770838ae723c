/** What a campaign of undos records. All times come from one counter, so they give an order and nothing else. */
import type { GroupStatus } from '../../../../../src/ts/client.js';
import type { Sender } from '../program.js';
import type { Outline } from './tree.js';

/** What an action or an undo sends to the providers. */
export interface ProviderRequest {
  readonly label: string;
  readonly id: string;
  /** The worker's process id and its count of handler calls, joined by a hyphen. */
  readonly run: string;
  readonly round: number;
  readonly step: string;
  readonly key: string;
  /** Set for an undo. */
  readonly action_key?: string;
  readonly value?: number | null | undefined;
}

/** A request, and what has become of it. */
export interface Call extends ProviderRequest {
  readonly arrived_at: number;
  answered_at: number;
  /** A request is `late` if a later run of its message has already called. */
  fate: 'pending' | 'accepted' | 'down' | 'refused' | 'late';
}

/** What the first accepted request with a key has done. Its `number` is the action's value. */
export interface Effect {
  readonly call: Call;
  readonly number: number;
  readonly made_at: number;
  undone_at: number;
}

/** A call of a handler. */
export interface Start {
  readonly id: string;
  readonly label: string;
  readonly work: string;
  readonly sender: Sender | undefined;
  readonly at: number;
}

/** A request of the operator. `look` only reads a status, and a replay has no `id`. */
export interface Operation {
  readonly kind: 'abort' | 'look' | 'redrive' | 'redrive_from_step' | 'redrive_with_new_keys' | 'replay';
  readonly id?: string;
  readonly step?: string;
  readonly began_at: number;
  ended_at: number;
  status?: GroupStatus | undefined;
  is_applied?: boolean | undefined;
}

/** An error that a worker's `onError` has got. */
export interface Problem {
  readonly id: string;
  readonly code: string | null | undefined;
}

/** The record of one wave of trees. */
export class History {
  readonly outlines = new Map<string, Outline>();
  readonly starts: Start[] = [];
  readonly calls: Call[] = [];
  readonly effects: Effect[] = [];
  readonly operations: Operation[] = [];
  readonly problems: Problem[] = [];
  /** The process ids of the workers that were killed. */
  readonly killed = new Set<string>();
  /** The ids of the messages whose leases were taken from their runs. */
  readonly lost_leases = new Set<string>();
  /** The last status of each message, by its id. */
  readonly ends = new Map<string, GroupStatus>();
  #time = 0;

  now(): number {
    return ++this.#time;
  }
}
