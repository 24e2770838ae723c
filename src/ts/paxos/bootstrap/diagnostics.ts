import type { JoinProgress, Origin } from './types.js';

const REASONS: Readonly<Record<Origin, string>> = {
  empty: 'its folder was empty, but the cluster exists',
  old: 'its folder is older than what it had told the others',
  damage: 'its log was damaged, and what is lost may have been a vote',
  votes: 'its folder is of another cluster',
  replaced: 'another folder has taken its place meanwhile, or it was removed',
};

/** What people are told of a replica that joins; empty of one that follows all groups and is meant to do no more. */
export function joiningSentence(
  place: number,
  origin: Origin,
  { ids, learner_groups, has_predecessor }: JoinProgress,
): string {
  const groups = ids.length;
  if (groups === 0 || has_predecessor) {
    const named = ids.filter((id) => id !== null).length;
    return (
      `it has no vote: ${REASONS[origin]}. It catches up and becomes a new member in its own place by itself: ` +
      `it is one in ${named} of ${groups} groups, and votes once it is one in all`
    );
  }
  if (learner_groups === groups) return '';
  return (
    `it has no vote: no group has a voter at its place, ${place}, so an operator has to add it ` +
    `(bin/store_tool_main members --help); it follows ${learner_groups} of ${groups} groups`
  );
}
