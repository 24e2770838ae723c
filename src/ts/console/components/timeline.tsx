/** What has happened to a message in one group, from its send to its present status. */
import type { ComponentChildren, JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { formatElapsed } from '../../common/duration.js';
import { describeStep } from '../../common/step_text.js';
import type { MessageStatus } from '../api_types.js';
import { formatJson } from '../body_format.js';
import { parseError, plural } from '../format.js';
import type { Tone } from './feedback.js';
import { Time, TimeFromNow } from './message_cells.js';
import { wordingOf } from './status.js';

/** A journal may have thousands of steps. The timeline begins with the latest ones. */
const SHOWN_EVENTS_MAX = 50;
/** A longer value of a step is folded away. */
const INLINE_CHARACTERS_MAX = 160;

const OMISSIONS = {
  too_large: 'it was too large',
  not_encodable: 'it could not be encoded',
  no_space: 'the store had no space for it',
} as const;

/** The send, the recorded steps, the failed attempts that the queue has kept, and the present status. */
export function Timeline({ sent_at, status }: { sent_at: string; status: MessageStatus }): JSX.Element {
  const { errors = [], errors_omitted, steps = [], steps_omitted, reason } = status;
  const [shows_all, setShowsAll] = useState(false);
  const events = [...steps, ...errors].sort((a, b) => Date.parse(a.at) - Date.parse(b.at));
  const hidden = shows_all ? 0 : Math.max(0, events.length - SHOWN_EVENTS_MAX);
  const show_all = (
    <button type="button" class="small" onClick={() => setShowsAll(true)}>
      Show all
    </button>
  );
  const earlier = (errors[0]?.attempt ?? 1) - 1;
  return (
    <ol class="timeline">
      <Step tone="neutral" title="Sent" detail={<Time instant={sent_at} />} />
      {earlier > 0 && <Step tone="neutral" title={plural(earlier, 'earlier attempt')} detail="not recorded" />}
      {errors_omitted && <Step tone="neutral" title="Some errors are missing" detail="the store had no space" />}
      {steps_omitted && (
        <Step tone="neutral" title="The steps are missing" detail="those of other groups have filled the reply" />
      )}
      {hidden > 0 && <Step tone="neutral" title={plural(hidden, 'earlier event')} detail={show_all} />}
      {events.slice(hidden).map((event) =>
        'kind' in event ? (
          <RecordedStep key={event.name} step={event} />
        ) : (
          <Step
            key={`${event.attempt} ${event.at}`}
            tone="bad"
            title={`Attempt ${event.attempt} failed`}
            detail={<Time instant={event.at} />}
          >
            <ErrorText text={event.reason} />
          </Step>
        ),
      )}
      {errors.length === 0 && reason !== undefined && !isAborted(status) && (
        <Step tone="bad" title="The last attempt failed">
          <ErrorText text={reason} />
        </Step>
      )}
      <Present sent_at={sent_at} status={status} />
    </ol>
  );
}

function RecordedStep({ step }: { step: NonNullable<MessageStatus['steps']>[number] }): JSX.Element {
  const { text, value = '' } = describeStep(step);
  return (
    <Step
      tone="info"
      title={step.name}
      detail={
        <>
          <Time instant={step.at} /> · {text}
        </>
      }
    >
      {value.length > INLINE_CHARACTERS_MAX ? (
        <Value label="Value" text={value} is_folded />
      ) : (
        value && <div class="reason neutral">{value}</div>
      )}
    </Step>
  );
}

function isAborted({ state, outcome, abort_requested }: MessageStatus): boolean {
  return state !== 'dead' && (outcome === 'aborted' || abort_requested === true);
}

function Present({ sent_at, status }: { sent_at: string; status: MessageStatus }): JSX.Element {
  const { started_at, finished_at, reason, waiting_step, signals = [] } = status;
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
        {waiting_step !== undefined && (
          <>
            {' '}
            Its step is <code>{waiting_step}</code>.
          </>
        )}
      </p>
      {signals.map(({ name, at }) => (
        <p key={name}>
          The signal <code>{name}</code> arrived at <Time instant={at} />, and no step has read it.
        </p>
      ))}
      {isAborted(status) && reason && <div class="reason neutral">{reason}</div>}
      {finished_at !== undefined && (
        <p>
          It finished at <Time instant={finished_at} />, {formatElapsed(sent_at, finished_at)} after its send.
          {started_at !== undefined &&
            !(isAborted(status) && attempts === 0) &&
            ` The last attempt ran for ${formatElapsed(started_at, finished_at)}.`}
        </p>
      )}
      {due_at !== undefined && (
        <p>
          {is_running ? 'The lease ends' : waiting_step === undefined ? 'It is due' : 'The wait ends'} at{' '}
          <TimeFromNow instant={due_at} />.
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

function Value({ label, text, is_folded }: { label: string; text: string; is_folded?: boolean }): JSX.Element {
  const indented = useMemo(
    () =>
      formatJson(text)
        ?.map((piece) => piece.text)
        .join(''),
    [text],
  );
  return (
    <details open={!is_folded}>
      <summary>{label}</summary>
      <pre>{indented ?? text}</pre>
    </details>
  );
}
