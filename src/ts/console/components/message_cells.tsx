/** The parts of a message that the lists of messages and of dead letters both show. */
import type { JSX } from 'preact';
import { queuePath } from '../api.js';
import type { Message, MessageStatus } from '../api_types.js';
import { formatTime } from '../format.js';
import { linkTo } from '../router.js';
import { Badge, type Tone } from './feedback.js';

const PREVIEW_CHARACTERS_MAX = 300;

/** The label and the colour of each state. */
export const STATES: Readonly<Record<MessageStatus['state'], readonly [string, Tone]>> = {
  ready: ['Ready', 'neutral'],
  in_flight: ['In flight', 'info'],
  delayed: ['Delayed', 'warning'],
  dead: ['Dead', 'bad'],
  settled: ['Settled', 'good'],
};

/** The state of a message. */
export function StateBadge({ state }: Pick<MessageStatus, 'state'>): JSX.Element {
  const [label, tone] = STATES[state];
  return <Badge tone={tone}>{label}</Badge>;
}

/** A link to a message, named by its key or else by its id, above the beginning of its body. */
export function MessageSummary({ queue, message }: { queue: string; message: Message }): JSX.Element {
  const { id, key, body } = message;
  return (
    <div class="summary">
      <a href={linkTo(queuePath(queue, 'messages', id))}>{key?.trim() || id}</a>
      <code>{body === undefined ? '(binary)' : body.slice(0, PREVIEW_CHARACTERS_MAX) || '(empty)'}</code>
    </div>
  );
}

/** A time in the browser's time zone, with UTC as its tooltip. */
export function Time({ instant }: { instant: string }): JSX.Element {
  return (
    <time dateTime={instant} title={instant}>
      {formatTime(instant)}
    </time>
  );
}
