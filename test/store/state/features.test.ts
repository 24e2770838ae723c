/**
 * A feature is a part of the replicated state, such as dead letters, with its own commands and snapshot sections. Its
 * level is the version of the replicated commands that introduced it.
 */

import test from 'ava';
import { FEATURE_LEVEL_MAX } from '../../../src/ts/common/queue_api/feature_levels.js';
import { CommandKind } from '../../../src/ts/store/host/state/command.js';
import { FEATURES } from '../../../src/ts/store/host/state/features.js';
import { GroupState } from '../../../src/ts/store/host/state/group_state.js';

const features = Object.values(FEATURES);

test('no two features share a command kind or a section name', (t) => {
  const feature_kinds = features.flatMap(({ commands }) => commands.map(({ kind }) => kind));
  const kinds = [CommandKind.add, CommandKind.cursors, ...feature_kinds];
  t.deepEqual([...new Set(kinds)], kinds);
  const names = ['queues', ...features.flatMap(({ sections }) => Object.keys(sections))];
  t.deepEqual([...new Set(names)], names);
});

test('an unused feature writes no section, so an older release can read the checkpoint', (t) => {
  for (const { sections } of features) {
    for (const [name, encode] of Object.entries(sections)) t.is(encode(new GroupState(0)).length, 0, name);
  }
});

test('every feature needs a feature level that this release supports', (t) => {
  for (const [name, { level }] of Object.entries(FEATURES)) t.true(level <= FEATURE_LEVEL_MAX, name);
});
