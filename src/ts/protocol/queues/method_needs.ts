/**
 * Finds the feature that a request needs, from the `needs` of its method in `QUEUE_METHODS`. A master asks before it calls
 * a handler (store/host/service.ts), and a client before it sends a request
 * (store_client/queues/connection/connection.ts).
 */
import { type FeatureUse, levelOf, useOf } from '../../common/queue_api/feature_levels.js';
import { type Need, type Needs, QUEUE_METHODS, type QueueMethod } from './methods.js';

/** One declaration in the `needs` of a method, with its defaults filled in. */
export interface MethodNeed extends FeatureUse {
  readonly level: number;
  /** The field that needs the feature, or undefined if every request does. */
  readonly field: string | undefined;
  readonly when: ((value: never) => boolean) | undefined;
  readonly served_by: NonNullable<AnyNeeds['served_by']>;
}

type AnyNeeds = Omit<Needs<unknown>, 'fields'> & { readonly fields?: Readonly<Record<string, Need | readonly Need[]>> };

/** The declarations of each method that has any, highest level first. */
export const METHOD_NEEDS: Map<string, readonly MethodNeed[]> = new Map(
  Object.entries<{ readonly kind: string; readonly needs?: AnyNeeds }>(QUEUE_METHODS).flatMap(([method, { needs }]) =>
    needs === undefined ? [] : [[method, listNeeds(needs)]],
  ),
);

/**
 * Returns the need with the highest level that a request has above `level`, or undefined if it has none. A store with
 * that feature has all earlier ones too. Every request passes here, so the function allocates nothing.
 */
export function highestNeed(method: QueueMethod, request: object, level = 0): MethodNeed | undefined {
  const needs = METHOD_NEEDS.get(method);
  if (needs === undefined) return undefined;
  for (let at = 0; at < needs.length; at += 1) {
    const need = needs[at];
    if (need === undefined || need.level <= level) break;
    if (appliesTo(need, request)) return need;
  }
  return undefined;
}

function appliesTo({ field, when }: MethodNeed, request: object): boolean {
  if (field === undefined) return true;
  const value = (request as Record<string, unknown>)[field];
  const is_set = Array.isArray(value) ? value.length > 0 : Boolean(value);
  // The type of `QUEUE_METHODS` makes sure that `when` takes the values of this field.
  return is_set && (when === undefined || when(value as never));
}

/** Converts the `needs` of a method to its entry of `METHOD_NEEDS`. */
export function listNeeds({ method, fields = {}, served_by = 'partition' }: AnyNeeds): MethodNeed[] {
  const complete = (need: Need, field?: string): MethodNeed => {
    const declared: Exclude<Need, string> = typeof need === 'string' ? { feature: need } : need;
    const { feature, subject = useOf(feature).subject, when } = declared;
    return { feature, subject, level: levelOf(feature), field, when, served_by };
  };
  const needs = method === undefined ? [] : [complete(method)];
  for (const [field, declared] of Object.entries(fields))
    for (const need of [declared].flat()) needs.push(complete(need, field));
  return needs.sort((one, other) => other.level - one.level);
}
