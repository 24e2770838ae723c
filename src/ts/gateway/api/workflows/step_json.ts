/** The JSON form of the entries of a journal. */
import { decode, type JournalEntry } from '../../../protocol/messages.js';
import { EntryKind, entryValue, STEP_KINDS } from '../../../protocol/queues/workflows.js';
import { Count, formatInstant, instant } from '../fields.js';
import { resultJson } from '../messages/result_json.js';
import { type Static, Type } from '../schema.js';

/** The schema of an entry. */
export const Step = Type.Object(
  {
    name: Type.String(),
    kind: Type.Enum(STEP_KINDS),
    value: Type.Optional(Type.String({ description: 'JSON text, if the step has a value.' })),
    at: instant('When the step was recorded. For a `retry`: when its backoff ends.'),
    ...Type.AllOptional({
      index: Type.Integer({ ...Count, description: 'In the reply to a write: its place among the finished entries.' }),
      attempts: Type.Integer({ ...Count, description: 'For a `retry`: the attempts that have failed.' }),
      generation: Type.Integer({ ...Count, description: 'For the `start`: the generation of the run.' }),
      continuations: Type.Integer({
        ...Count,
        description: 'For the `start`: how often the workflow has continued as new.',
      }),
      repeats: Type.Array(Type.Object({ name_hash: Type.String(), count: Count }), {
        description:
          'For the `start`: how often redrives have made steps repeat their effects. `name_hash` is the first 13 hex ' +
          "digits of the SHA-256 of a step's name.",
      }),
      abort_requested: Type.Boolean({ description: 'For the `start`: the next unrecorded call must fail.' }),
      version: Type.Integer({ ...Count, description: 'For the `start`: the version under which the workflow began.' }),
      begun: Type.Array(Type.String(), {
        description: 'For the `start`: the steps that have a start record, and are neither undone nor refused.',
      }),
      has_undos: Type.Boolean({ description: 'For the `start`: a step with an undo, or a final one, has begun.' }),
      undoing: Type.Boolean({ description: 'For the `start`: the worker must start no action, and call `/undo`.' }),
      is_sequential: Type.Boolean({
        description: 'For the `start`: a step has finished, and none has begun beside another.',
      }),
      started: Type.Array(Type.Object({ name: Type.String(), version: Count }), {
        description:
          'For the `start`: the other steps that have started and have no outcome, each with the version of its worker.',
      }),
      waits: Type.Array(Type.String(), { description: 'For the `start`: the waits that have begun and not ended.' }),
      undos_pending: Type.Integer({ ...Count, description: 'For the `start`: how many steps an abort would undo.' }),
      concurrent: Type.Boolean({ description: 'In a delivery with a `start`: another step ran beside this one.' }),
      nested: Type.Boolean({ description: 'In a delivery with a `start`: the step was recorded with `outer`.' }),
    }),
  },
  { title: 'Step' },
);

/** The schema of the entries that come with a delivery. */
export const Steps = Type.Array(Step, {
  description:
    "The workflow's `start`, if it has anything to say, its finished steps in the order of their ends, and then " +
    'those of the kinds `retry` and `open_invoke`, which are not finished.',
});

/** Converts the entries of a journal. */
export function stepsJson(entries: readonly JournalEntry[]): Static<typeof Steps> {
  return entries.map(stepJson);
}

/** Converts an entry. */
export function stepJson(entry: JournalEntry): Static<typeof Step> {
  const { name, kind, at_ms, rank, attempts, generation, continuations, repeats, abort_requested } = entry;
  const json: Static<typeof Step> = { name, kind: STEP_KINDS[kind] ?? 'failure', at: formatInstant(at_ms) };
  const value = kind === EntryKind.invoke ? outcomeText(entry.outcome) : entryValue(entry);
  if (value !== '') json.value = value;
  if (rank > 0) json.index = rank - 1;
  if (kind === EntryKind.retry) json.attempts = attempts;
  if (kind === EntryKind.start) json.generation = generation;
  if (continuations > 0) json.continuations = continuations;
  if (repeats.length > 0) json.repeats = repeats;
  if (abort_requested) json.abort_requested = true;
  if (entry.version >= 0) json.version = entry.version;
  if (entry.begun.length > 0) json.begun = entry.begun;
  if (entry.has_undos) json.has_undos = true;
  if (entry.undoing) json.undoing = true;
  if (entry.is_sequential) json.is_sequential = true;
  if (entry.started.length > 0) json.started = entry.started;
  if (entry.waits.length > 0) json.waits = entry.waits;
  if (entry.undos_pending > 0) json.undos_pending = entry.undos_pending;
  if (entry.concurrent) json.concurrent = true;
  if (entry.nested) json.nested = true;
  return json;
}

function outcomeText(bytes: Uint8Array): string {
  const { outcome, id, reason, refused, ...result } = decode('ChildOutcome', bytes);
  return JSON.stringify({
    outcome,
    id: id || undefined,
    reason: reason || undefined,
    refused: refused || undefined,
    ...resultJson(result),
  });
}
