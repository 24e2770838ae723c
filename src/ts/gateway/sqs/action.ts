/** Defines an entry of the table of SQS actions. */
import type { IncomingHttpHeaders } from 'node:http';
import type { OperationCall, Right } from '../api/operation.js';
import type { GatewayContext } from '../api/route.js';
import { type Static, type TObject, type TSchema, Type } from '../api/schema.js';
import type { KeyCaller } from '../auth/caller.js';
import { required } from './errors.js';
import type { MoveRunner } from './move_runner.js';
import { nameOfUrl, type Site } from './names.js';
import type { Queues } from './queues.js';

/** A request whose caller has the right that its action needs. */
export interface SqsCall extends OperationCall {
  readonly context: GatewayContext;
  readonly queues: Queues;
  readonly moves: MoveRunner;
  /** The queue that the request concerns; empty for ListQueues. */
  readonly name: string;
  readonly site: Site;
  readonly caller: KeyCaller;
  readonly headers: IncomingHttpHeaders;
}

/** An operation of SQS. */
export interface Action<Input = unknown> {
  /** The right that the caller needs on the queue. */
  readonly right: Right;
  readonly input: TObject;
  /** Returns the name of the queue that the request concerns, if any. */
  queueOf(input: Input): string | undefined;
  /** Resolves to the reply's JSON value. */
  run(call: SqsCall, input: Input): Promise<object>;
}

/** The schemas of some parameters, by name. */
type Fields = Record<string, TSchema>;

/**
 * The schema of an object in a request. The actions check for missing members, because that has an error of its own.
 * Unknown members are ignored, as AWS does, so that newer SDKs keep working.
 */
export function structure<Members extends Fields>(members: Members) {
  return Type.Object(Type.AllOptional(members), { additionalProperties: true });
}

/** The type of an object with these members. */
export type Structure<Members extends Fields> = Static<ReturnType<typeof structure<Members>>>;

/** Defines an action whose functions get the types of its parameters. */
export function action<Members extends Fields>(
  right: Right,
  members: Members,
  queueOf: Action<Structure<Members>>['queueOf'],
  run: Action<Structure<Members>>['run'],
): Action {
  return { right, input: structure(members), queueOf, run } as Action;
}

/** Defines an action on the queue in the parameter `QueueUrl`. */
export function queueAction<Members extends Fields>(
  right: Right,
  members: Members,
  run: Action<Structure<Members>>['run'],
): Action {
  const queueOf = ({ QueueUrl }: { QueueUrl?: string }): string => nameOfUrl(required('QueueUrl', QueueUrl));
  return { right, input: structure({ QueueUrl: Type.String(), ...members }), queueOf, run } as Action;
}
