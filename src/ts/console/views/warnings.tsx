/** The warnings of the overview: whatever stops work, each with its remedy. */
import type { JSX } from 'preact';
import type { ClusterJson, StatsJson } from '../api_types.js';
import { Notice } from '../components/feedback.js';
import { plural } from '../format.js';
import { linkTo, place } from '../router.js';

/** What can stop a queue, by the name of its filter in `GET /v1/stats`. `title` heads the filtered list. */
export const STOPS = [
  {
    name: 'unattended',
    title: 'Queues without a worker',
    problem: 'a group with a backlog and no worker',
    remedy: 'Start a worker, or delete the group if nothing needs it.',
  },
  {
    name: 'groupless',
    title: 'Queues without a group',
    problem: 'messages and no group to deliver them to',
    remedy: 'Open the queue, and add a group.',
  },
  {
    name: 'paused',
    title: 'Queues with a paused group',
    problem: 'a paused group',
    remedy: 'Open the queue, and resume the group.',
  },
  {
    name: 'held',
    title: 'Queues with a hold',
    problem: 'a group or a tenant that a worker has put on hold',
    remedy: 'Wait until the hold ends, or resume the group.',
  },
  {
    name: 'stuck',
    title: 'Queues with waiting sends',
    problem: 'sends that their target queues have not taken',
    remedy: 'Create the target or make space in it, or drop the sends on the tab Waiting sends.',
  },
] as const;

/** The warnings of the cluster's status, and a raise of the feature level that is still to do. */
export function ClusterWarnings({ cluster: { warnings = [], stores } }: { cluster: ClusterJson }): JSX.Element {
  // Without its masters, a store may have yet to apply a higher level, and cannot be raised either.
  const behind = stores.find(
    ({ masters, feature_level, feature_level_max }) =>
      !masters.includes(null) && feature_level !== null && feature_level < (feature_level_max ?? 0),
  );
  return (
    <>
      {warnings.map((text) => (
        <Notice key={text} tone="warning">
          {text}
        </Notice>
      ))}
      {behind !== undefined && (
        <Notice tone="warning">
          <span>
            The feature level is {behind.feature_level}, and the clients of this release need {behind.feature_level_max}
            . Once you no longer need a rollback, run <code>phxqueue cluster upgrade</code>.
          </span>
        </Notice>
      )}
    </>
  );
}

/** The warnings about all queues that the user may monitor. With `can_filter`, each links to its queues. */
export function QueueWarnings({ stats, can_filter }: { stats: StatsJson; can_filter: boolean }): JSX.Element {
  const { blocked_keys } = stats.totals;
  return (
    <>
      {!stats.complete && (
        <Notice tone="warning">A master does not answer, so some counts are outdated or missing.</Notice>
      )}
      {blocked_keys > 0 && (
        <Notice tone="warning">
          <span>
            {plural(blocked_keys, 'key')} {blocked_keys === 1 ? 'is' : 'are'} blocked. A key's messages wait until its
            dead letter is redriven or dropped.
          </span>
          {can_filter && <a href={linkTo('', { sort: 'blocked_keys', order: 'desc' })}>List those queues first</a>}
        </Notice>
      )}
      {STOPS.map(({ name, problem, remedy }) => {
        const count = stats.totals[`${name}_queues`];
        return (
          count > 0 && (
            <Notice key={name} tone="warning">
              <span>
                {plural(count, 'queue')} {count === 1 ? 'has' : 'have'} {problem}. {remedy}
              </span>
              {can_filter && place.value.query[name] === undefined && (
                <a href={linkTo('', { [name]: true })}>Show {count === 1 ? 'it' : 'them'}</a>
              )}
            </Notice>
          )
        );
      })}
    </>
  );
}
