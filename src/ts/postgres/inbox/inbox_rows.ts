/** The keys of a message's rows in the inbox, which `once` and `claim` share. */
import { withoutContinuations } from '../../common/queue_api/identity.js';
import { inboxIdOf, Message } from '../../sdk/api/message.js';

/** The primary keys of a message's rows in the inbox. The first one is that of its own id. */
export type Rows = readonly [string[], ...string[][]];

/** The arguments of `phxqueue.claim` that identify a message, and the version of the step that is running. */
export function claimKeyOf<Body>(message: Message<Body>): { inbox_id: string; step: string | null } {
  const { json } = Message.leaseOf(message);
  const { execution } = Message.leaseOf(message).handler;
  // A program may keep a value of its own in `message.inboxId`.
  const inbox_id = inboxIdOf(message, json);
  const name = execution?.actions.current?.call.name;
  if (name === undefined) return { inbox_id, step: null };
  const version = execution?.journal.versionOf(name);
  // JSON escapes any line feed in the name, and the character NUL, which PostgreSQL's text cannot contain.
  const step = JSON.stringify(name).slice(1, -1) + (version ? `\n${version}` : '');
  return { inbox_id: withoutContinuations(inbox_id), step };
}

/** A replay of its parent sends a child again under a new id. Workers of release 0.4.0 know only the row of the id. */
export function rowsOf<Body>(message: Message<Body>): Rows {
  const { inbox_id, step } = claimKeyOf(message);
  const [own = '', ...others] = inbox_id.split(' ');
  const rowOf = (id: string): string[] => [step === null ? id : `${id}/${step}`, message.queue, message.group];
  return [rowOf(own), ...others.map(rowOf)];
}
