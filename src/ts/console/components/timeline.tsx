/** What has happened to a message in one group, from its send to its present status. */
import type { ComponentChildren, JSX } from 'preact';
import { formatElapsed } from '../../common/duration.js';
import type { MessageStatus } from '../api_types.js';
import { formatJson } from '../body_format.js';
import { parseError, plural } from '../format.js';
import type { Tone } from './feedback.js';
import { Time, TimeFromNow } from './message_cells.js';
import { wordingOf } from './status.js';

const OMISSIONS = {
  too_large: 'it was too large',
  not_encodable: 'it could not be encoded',
  no_space: 'the store had no space for it',
} as const;

/** The send, the failed attempts that the queue has kept, and the present status. */
export function Timeline({ sent_at, status }: { sent_at: string; status: MessageStatus }): JSX.Element {
  const { errors = [], errors_omitted, reason } = status;
  const earlier = (errors[0]?.attempt ?? 1) - 1;
  return (
    <ol class="timeline">
      <Step tone="neutral" title="Sent" detail={<Time instant={sent_at} />} />
      {earlier > 0 && <Step tone="neutral" title={plural(earlier, 'earlier attempt')} detail="not recorded" />}
      {errors_omitted && <Step tone="neutral" title="Some errors are missing" detail="the store had no space" />}
      {errors.map(({ attempt, at, reason: text }) => (
        <Step key={`${attempt} ${at}`} tone="bad" title={`Attempt ${attempt} failed`} detail={<Time instant={at} />}>
          <ErrorText text={text} />
        </Step>
      ))}
      {errors.length === 0 && reason !== undefined && !isAborted(status) && (
        <Step tone="bad" title="The last attempt failed">
          <ErrorText text={reason} />
        </Step>
      )}
      <Present sent_at={sent_at} status={status} />
    </ol>
  );
}

function isAborted({ state, outcome, abort_requested }: MessageStatus): boolean {
  return state !== 'dead' && (outcome === 'aborted' || abort_requested === true);
}

function Present({ sent_at, status }: { sent_at: string; status: MessageStatus }): JSX.Element {
  const { started_at, finished_at, reason } = status;
  const { state, attempts, due_at, worker, progress, result, result_base64, result_omitted } = status;
  const [label, tone, explanation] = wordingOf(status);
  const is_running = state === 'in_flight';
  const count = is_running ? `attempt ${attempts}` : `after ${plural(attempts, 'attempt')}`;
  return (
    <Step tone={tone} title={label} detail={attempts > 0 && count}>
      <p>
        {worker === undefined ? (
          explanation
        ) : (
          <>
            The worker <code>{worker}</code> holds the message.
          </>
        )}
      </p>
      {isAborted(status) && reason && <div class="reason neutral">{reason}</div>}
      {finished_at !== undefined && (
        <p>
          It finished at <Time instant={finished_at} />, {formatElapsed(sent_at, finished_at)} after its send.
          {started_at !== undefined && ` The last attempt ran for ${formatElapsed(started_at, finished_at)}.`}
        </p>
      )}
      {due_at !== undefined && (
        <p>
          {is_running ? 'The lease ends' : 'It is due'} at <TimeFromNow instant={due_at} />.
        </p>
      )}
      {progress !== undefined && <Value label="Progress" text={progress} />}
      {result !== undefined && <Value label="Result" text={result} />}
      {result_base64 !== undefined && <Value label="Result (base64)" text={result_base64} />}
      {result_omitted !== undefined && <p>The result was not stored, because {OMISSIONS[result_omitted]}.</p>}
    </Step>
  );
}

function Step(props: {
  tone: Tone;
  title: string;
  detail?: ComponentChildren;
  children?: ComponentChildren;
}): JSX.Element {
  return (
    <li class={props.tone}>
      <div class="event">
        <strong>{props.title}</strong> <span class="faint">{props.detail}</span>
      </div>
      {props.children}
    </li>
  );
}

function ErrorText({ text }: { text: string }): JSX.Element {
  const { message, causes, stack } = parseError(text);
  return (
    <>
      {text === '' ? <p class="faint">The worker gave no reason.</p> : <div class="reason">{message}</div>}
      {causes.map((cause, at) => (
        <div key={at} class="reason cause">
          <span class="faint">caused by</span> {cause}
        </div>
      ))}
      {stack !== '' && (
        <details>
          <summary>Stack trace</summary>
          <pre>{stack}</pre>
        </details>
      )}
    </>
  );
}

function Value({ label, text }: { label: string; text: string }): JSX.Element {
  const indented = formatJson(text)?.map((piece) => piece.text);
  return (
    <details open>
      <summary>{label}</summary>
      <pre>{indented?.join('') ?? text}</pre>
    </details>
  );
}
