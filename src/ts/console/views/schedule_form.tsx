/** The dialog that creates or changes a schedule, with a preview of its next runs. */
import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { formatDuration } from '../../common/time/duration.js';
import { exists, queuePath, request, withQuery } from '../api.js';
import type { Schedule } from '../api_types.js';
import { ContentFields, readContent } from '../components/content_fields.js';
import { FormDialog } from '../components/dialog.js';
import { Choice, Field, type FieldReader, nameIn } from '../components/fields.js';
import { Time } from '../components/message_cells.js';
import { FieldError } from '../field_error.js';
import { parseDurationField, TIME_ZONE } from '../format.js';
import { TYPING_PAUSE_MS, useResource } from '../resource.js';

const MISSED = { all: 'Send all runs', latest: 'Send the latest run', none: 'Send none' };
const MISSED_OF_NEW = { '': 'Send all runs, or the latest if runs are skipped', ...MISSED };
const OVERLAP = { queue: 'Queue the next run', skip: 'Skip the next run' };

type Times = Pick<Schedule, 'cron' | 'timezone' | 'every_ms'>;

/** Creates a schedule or, given `schedule`, changes it. */
export function ScheduleForm({ queue, schedule }: { queue: string; schedule?: Schedule }): JSX.Element {
  const [when, setWhen] = useState(schedule?.every_ms ? formatDuration(schedule.every_ms) : (schedule?.cron ?? ''));
  const [zone, setZone] = useState(schedule?.timezone ?? TIME_ZONE);
  const submit = async (field: FieldReader): Promise<string> => {
    const name = schedule?.name ?? nameIn(field);
    const times = parseTimes(when, zone);
    // A PUT would silently replace a schedule of the same name, or bring back a deleted one.
    const is_there = await exists(queuePath(queue, 'schedules', name));
    if (is_there && !schedule) throw new FieldError('name', `The queue already has a schedule ${name}.`);
    if (!is_there && schedule) throw new Error(`The schedule ${name} has been deleted meanwhile.`);
    const message = readContent(field, schedule?.message);
    await request('PUT', queuePath(queue, 'schedules', name), {
      ...times,
      message,
      missed: field('missed') || undefined,
      overlap: field('overlap'),
    });
    return `Saved the schedule ${name}.`;
  };
  return (
    <FormDialog title={schedule ? `Edit the schedule ${schedule.name}` : 'New schedule'} verb="Save" submit={submit}>
      {schedule === undefined && <Field label="Name" name="name" api_fields="schedule" required />}
      <div class="field-grid">
        <Field
          label="When"
          name="when"
          api_fields="cron every_ms"
          required
          placeholder="0 3 * * *"
          hint="A cron expression, or an interval such as 15m."
          value={when}
          onInput={(event) => setWhen(event.currentTarget.value)}
        />
        <Field
          label="Time zone"
          name="timezone"
          placeholder="UTC"
          disabled={isInterval(when)}
          value={zone}
          onInput={(event) => setZone(event.currentTarget.value)}
        />
      </div>
      <Preview queue={queue} when={when} zone={zone} schedule={schedule} />
      <ContentFields initial={schedule?.message} key_hint="The name" />
      <div class="field-grid">
        <Choice
          label="After an outage"
          name="missed"
          choices={schedule ? MISSED : MISSED_OF_NEW}
          initial={schedule?.missed}
        />
        <Choice label="If the last run is not done" name="overlap" choices={OVERLAP} initial={schedule?.overlap} />
      </div>
    </FormDialog>
  );
}

function Preview(props: { queue: string; when: string; zone: string; schedule: Schedule | undefined }): JSX.Element {
  const { queue, schedule } = props;
  const [[when, zone], setTyped] = useState([props.when, props.zone] as const);
  useEffect(() => {
    const timer = setTimeout(setTyped, TYPING_PAUSE_MS, [props.when, props.zone]);
    return () => clearTimeout(timer);
  }, [props.when, props.zone]);
  const load = async (): Promise<readonly string[]> => {
    const times = parseTimes(when, zone);
    // An unchanged interval keeps its next run.
    if (times.every_ms !== undefined && times.every_ms === schedule?.every_ms && !schedule.paused)
      return schedule.next_runs;
    return (await request<Pick<Schedule, 'next_runs'>>('GET', withQuery(queuePath(queue, 'schedule-preview'), times)))
      .next_runs;
  };
  const { data = [], error } = useResource(when.trim() === '' ? null : `${when} ${zone}`, load, {
    poll_ms: null,
    keeps_data: true,
  });
  return (
    <div class="preview" role="status">
      <small>Next runs, in your time zone ({TIME_ZONE})</small>
      {error !== undefined && <span class="reason">{error.message}</span>}
      {data.map((instant) => (
        <Time key={instant} instant={instant} />
      ))}
    </div>
  );
}

function isInterval(when: string): boolean {
  return /^(?:[\d.]+ ?[a-z]+ ?)+$/.test(when.trim());
}

function parseTimes(when: string, zone: string): Times {
  if (isInterval(when)) return { every_ms: parseDurationField(when, 'The interval', 'when') };
  return { cron: when.trim(), timezone: zone.trim() || 'UTC' };
}
