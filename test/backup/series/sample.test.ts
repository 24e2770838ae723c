/** Restores the stored series of version 1. If a test fails, fix the code and leave the files unchanged. */
import { readdirSync } from 'node:fs';
import { generateIdentity } from 'age-encryption';
import test from 'ava';
import { decrypterFor } from '../../../src/ts/backup/age.js';
import { newestContinuation } from '../../../src/ts/backup/follow/resume_point.js';
import type { Mark } from '../../../src/ts/backup/mark.js';
import { listSeries, listSeriesNames, type Series } from '../../../src/ts/backup/series/listing.js';
import { decodeLogObject } from '../../../src/ts/backup/series/log_object.js';
import { readObjects } from '../../../src/ts/backup/series/objects.js';
import { verifyAll } from '../../../src/ts/backup/series/verify.js';
import { restoreSeries } from '../../../src/ts/restore/from_series.js';
import { scratchFolder } from '../../support/folders.js';
import { openContinuedSample, openSample, singleNode, UNSETTLED } from './sample.js';

for (const kind of ['plain', 'encrypted'] as const) {
  test.serial(`restores each mark of the ${kind} sample`, async (t) => {
    const sample = await openSample(kind);
    const unsettled: unknown[] = [];
    for (const { times } of sample.series.marks) {
      const { counts, manifest } = await restoreSeries(sample, { at_ms: times.ended_ms }, singleNode(scratchFolder(t)));
      t.is(Date.parse(manifest.began_at), times.began_ms);
      unsettled.push(counts['unsettled_messages']);
    }
    t.deepEqual(unsettled, UNSETTLED);
  });
}

test.serial('restores each mark of the continued sample, and opens its resume point', async (t) => {
  const destination = openContinuedSample();
  const all = await Promise.all((await listSeriesNames(destination)).map((name) => listSeries(destination, name)));
  const unsettled: unknown[] = [];
  for (const { times } of all.flatMap(({ marks }) => marks)) {
    const { counts } = await restoreSeries({ destination }, { at_ms: times.ended_ms }, singleNode(scratchFolder(t)));
    unsettled.push(counts['unsettled_messages']);
  }
  t.deepEqual(unsettled, UNSETTLED);
  const [origin, last] = all as [Series, Series];
  t.deepEqual(last.lineage, [last.name, origin.name]);
  const marks: (Mark | null)[] = [];
  for await (const [, contents] of readObjects({ destination }, origin.log)) marks.push(decodeLogObject(contents).mark);
  const mark = marks.at(-1) as Mark;
  const groups = mark.groups.map(({ first_cut: _, ...end }) => end);
  t.deepEqual(newestContinuation(last, mark, [])?.point, { number: 3, level: mark.level, value_bytes: 1_000, groups });
});

test('a missing or wrong identity gets a clear error, and the folder stays empty', async (t) => {
  const { destination } = await openSample('encrypted');
  const data = scratchFolder(t);
  for (const [decrypter, message] of [
    [undefined, /is encrypted: pass the file with its secret key as --identity/],
    [decrypterFor(await generateIdentity()), /is not encrypted to any key in the identity file/],
  ] as const) {
    const archive = { destination, decrypter };
    await t.throwsAsync(verifyAll(archive, undefined).next(), { code: 'CONFIG', message });
    await t.throwsAsync(restoreSeries(archive, {}, singleNode(data)), { code: 'CONFIG', message });
  }
  t.deepEqual(readdirSync(data), []);
});

test('a restore reports progress while it lists, while it reads, and while it applies the values', async (t) => {
  const reports: { phase: string; bytes: number; fraction: number }[] = [];
  const sample = await openSample('plain');
  await restoreSeries(sample, {}, singleNode(scratchFolder(t)), (phase, at) => reports.push({ phase, ...at }));
  t.deepEqual(reports.shift(), { phase: 'listed', bytes: sample.series.bytes, fraction: 1 });
  const fractions = reports.map(({ fraction }) => fraction);
  t.deepEqual(
    fractions,
    fractions.toSorted((one, other) => one - other),
  );
  t.is(fractions.indexOf(1), fractions.length - 1);
  t.true(new Set(fractions).size > sample.series.listed.length, 'the progress also grows between objects');
});
