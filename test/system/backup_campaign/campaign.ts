/** Takes a follower, its bucket and its cluster through faults, destroys the cluster, and checks restores against a ledger. */
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { S3Server } from '../../../harness/s3_server.js';
import { ServeCluster } from '../../../harness/serve_cluster.js';
import { listerOf, listSeriesNames } from '../../../src/ts/backup/series/listing.js';
import { formatTime, type MarkTimes } from '../../../src/ts/backup/series/names.js';
import { PHXQUEUE, Run } from '../../support/processes.js';
import { generatorsOf } from '../../support/random.js';
import { endHold } from '../backup/fixture.js';
import { FollowerProcess, loseCluster, restoreCluster } from '../backup/follower_process.js';
import { Disk } from '../campaign/machines/disk.js';
import { checkBacklog, sendBacklog } from './backlog.js';
import { type AgeReading, checkAges, checkRestore } from './checker.js';
import { FAULTS, type Repair, type Targets, withOverlaps, writeCredentials } from './faults.js';
import { drain, Load } from './load.js';

const PREFIX = 'campaign';
const OUTAGE_MS = [3_000, 5_000] as const;
const CALM_MS_MAX = 1_500;
const READ_AGE_EVERY_MS = 250;

/** What a campaign does. */
export interface Options {
  readonly seed: number;
  /** The rounds of random faults, if `faults` is not given. */
  readonly rounds: number;
  /** One round for each of these faults, without overlaps. */
  readonly faults?: readonly string[];
  /** The restores to random times, after the one to the newest time. */
  readonly restores: number;
  /** The follower's `--keep`. */
  readonly keep: string;
  /** Whether large messages pass through a second queue. */
  readonly bulk: boolean;
  /** The MiB that wait in a third queue. */
  readonly backlog: number;
}

/** What a campaign has done and found. */
export interface Report {
  readonly seed: number;
  readonly violations: string[];
  /** Each round, with the highest age that the metric gave, and the time from the repair to the next stored mark. */
  readonly rounds: { faults: readonly string[]; age_ms_max: number; recovery_ms: number }[];
  /** The bases that the bucket has had. */
  bases: number;
  /** Each restore, with the messages that it has in the two groups. */
  readonly restores: { at: string; restored: string; worked: number; untouched: number }[];
  confirmed: number;
  spans: number;
}

/** Runs a campaign in this process's own namespaces, whose end stops the servers. It adds its findings to the report. */
export async function runCampaign(options: Options, folder: string, report: Report): Promise<void> {
  const generatorOf = generatorsOf(options.seed);
  const disk = await Disk.create(join(folder, 'bucket'), `${1_024 + 4 * options.backlog}M`);
  const [cluster, bucket] = await Promise.all([
    ServeCluster.start({ nodes: 3 }),
    S3Server.start({ parent: disk.path }),
  ]);
  const backlog = await sendBacklog(cluster.urls, options.backlog);
  const load = new Load(cluster.urls, generatorOf('load'));
  await load.start();
  if (options.bulk) await load.startBulk();
  const credentials_file = join(folder, 'credentials');
  writeCredentials(bucket, credentials_file);
  const from_file = { AWS_ACCESS_KEY_ID: '', AWS_SECRET_ACCESS_KEY: '', AWS_SHARED_CREDENTIALS_FILE: credentials_file };
  const follower = await FollowerProcess.create({
    cluster,
    destination: bucket.url(PREFIX),
    // At the default rate, a large base would take minutes.
    flags: ['--keep', options.keep, ...(options.backlog > 0 ? ['--rate', '128MiB'] : [])],
    env: { ...bucket.env(), ...from_file },
  });
  const targets = { cluster, follower, bucket, disk, credentials_file, random: generatorOf('faults') };
  const campaign = new Campaign(targets, load, backlog, report);
  const random = generatorOf('rounds');
  const rounds =
    options.faults?.map((name) => [name]) ??
    Array.from({ length: options.rounds }, () => withOverlaps(random.pick(Object.keys(FAULTS)), random));
  try {
    await campaign.startFollower();
    for (const names of rounds) await campaign.runRound(names);
    await campaign.destroyCluster();
  } finally {
    report.violations.push(...follower.exits, ...load.failures.slice(0, 1));
  }
  await campaign.checkRestores(options.restores);
}

class Campaign {
  readonly #targets: Targets;
  readonly #load: Load;
  readonly #backlog: ReadonlyMap<string, number>;
  readonly #report: Report;
  readonly #with_base = new Set<string>();
  /** The restorable marks of all listings so far, by their beginnings. The follower may have pruned some. */
  readonly #marks = new Map<number, MarkTimes>();
  /** The follower has reported a mark that began after this time. */
  #known_ms = 0;

  constructor(targets: Targets, load: Load, backlog: ReadonlyMap<string, number>, report: Report) {
    this.#backlog = backlog;
    this.#targets = targets;
    this.#load = load;
    this.#report = report;
  }

  async startFollower(): Promise<void> {
    this.#targets.follower.start();
    await this.#targets.follower.untilFirstMark();
    await this.#untilNewMark();
  }

  async runRound(names: readonly string[]): Promise<void> {
    const { random } = this.#targets;
    const faults = names.flatMap((name) => FAULTS[name] ?? []);
    await delay(random.integer(0, CALM_MS_MAX));
    const repairs: Repair[] = [];
    for (const fault of faults) repairs.push(await fault.begin(this.#targets));
    const began_ms = Date.now();
    const readings = await this.#readAges(random.integer(...OUTAGE_MS));
    const is_silent = faults.some(({ silences_bucket }) => silences_bucket);
    const listed = is_silent ? undefined : await this.#listMarks();
    for (const repair of repairs) await repair();
    const stored = listed ?? (await this.#listMarks()).filter(({ ended_ms }) => ended_ms <= began_ms);
    const answers = !faults.some(({ part }) => part === 'follower');
    this.#checkAges(names.join(', '), readings, stored, answers);
    const repaired_ms = Date.now();
    await this.#untilNewMark();
    const recovery_ms = Date.now() - repaired_ms;
    this.#checkAges(`the end of ${names.join(', ')}`, await this.#readAges(0), await this.#listMarks(), true);
    const age_ms_max = Math.round(Math.max(0, ...readings.map(({ age_ms }) => age_ms ?? 0)));
    this.#report.rounds.push({ faults: names, age_ms_max, recovery_ms });
  }

  /** The load runs until the end, and the follower outlives the cluster. */
  async destroyCluster(): Promise<void> {
    const { cluster, follower, random } = this.#targets;
    await delay(random.integer(0, CALM_MS_MAX));
    await loseCluster(cluster);
    await this.#load.stop();
    this.#report.confirmed = this.#load.ledger.filter(({ confirmed }) => confirmed).length;
    const readings = await this.#readAges(OUTAGE_MS[0]);
    await follower.kill();
    this.#checkAges('the loss of the cluster', readings, await this.#listMarks(), true);
  }

  /** The newest time goes to the three old nodes, and each other time to a single node. */
  async checkRestores(count: number): Promise<void> {
    const { cluster, follower, bucket, random } = this.#targets;
    const phxqueue = (...args: string[]): Promise<Run> =>
      new Run(PHXQUEUE, ['backup', ...args], { env: bucket.env('reader') }).succeeded();
    await phxqueue('verify', ...follower.source);
    const { stdout } = await phxqueue('list', bucket.url(PREFIX), '--json');
    const { spans, problems }: { spans: { from: string; through: string }[]; problems: string[] } = JSON.parse(stdout);
    this.#report.spans = spans.length;
    this.#report.violations.push(...problems);
    await this.#checkRestore(cluster, undefined);
    for (let made = 0; made < count; made += 1) {
      const { from, through } = random.pick(spans);
      const single = await ServeCluster.start({ nodes: 0 });
      await single.newNode();
      const from_ms = Date.parse(from);
      const at_ms = random.integer(from_ms, Date.parse(through));
      // While the first mark of a span is being taken, the last complete one lies before the gap.
      await this.#checkRestore(single, at_ms < (this.#marks.get(from_ms)?.ended_ms ?? 0) ? from_ms : at_ms);
      await single.close();
    }
  }

  async #checkRestore(cluster: ServeCluster, at_ms: number | undefined): Promise<void> {
    const { follower, bucket } = this.#targets;
    const at = at_ms === undefined ? 'the newest time' : formatTime(at_ms);
    const flags = at_ms === undefined ? [] : ['--at', at];
    const restored_ms = await restoreCluster(cluster, follower.source, flags, bucket.env('reader'));
    await endHold(cluster);
    const found = await drain(cluster.urls);
    const of_backlog = await checkBacklog(cluster.urls, this.#backlog);
    await Promise.all(cluster.nodes.map((node) => node.kill()));
    const restored = formatTime(restored_ms);
    this.#report.restores.push({ at, restored, worked: found.worked.length, untouched: found.untouched.length });
    const mark = this.#marks.get(restored_ms);
    const limit_ms = at_ms ?? Number.POSITIVE_INFINITY;
    const has_later = [...this.#marks.values()].some(
      (other) => other.began_ms > restored_ms && other.ended_ms <= limit_ms,
    );
    const problems =
      mark === undefined || restored_ms > limit_ms || has_later
        ? [`${restored} is not the last mark before that time`]
        : checkRestore(this.#load.ledger, mark, found);
    this.#report.violations.push(...[...problems, ...of_backlog].map((problem) => `the restore to ${at}: ${problem}`));
  }

  async #untilNewMark(): Promise<void> {
    this.#known_ms = Date.now();
    await this.#targets.follower.untilMarkAfter(this.#known_ms);
  }

  /** Asks for the metric at least once, and leaves out the requests that get no answer. */
  async #readAges(duration_ms: number): Promise<AgeReading[]> {
    const readings: AgeReading[] = [];
    const end_ms = Date.now() + duration_ms;
    do {
      const asked_ms = Date.now();
      const age_ms = await this.#targets.follower.markAgeMs();
      if (age_ms !== undefined) readings.push({ asked_ms, answered_ms: Date.now(), age_ms });
      await delay(READ_AGE_EVERY_MS);
    } while (Date.now() < end_ms);
    return readings;
  }

  #checkAges(event: string, readings: readonly AgeReading[], stored: readonly MarkTimes[], answers: boolean): void {
    const problems = checkAges(readings, this.#known_ms, stored);
    if (answers && (readings.length === 0 || readings.some(({ age_ms }) => age_ms === null)))
      problems.push('the metric was absent');
    this.#report.violations.push(...problems.map((problem) => `${event}: ${problem}`));
  }

  /** Lists the bucket, and resolves to all marks so far. */
  async #listMarks(): Promise<MarkTimes[]> {
    const destination = await this.#targets.bucket.open(PREFIX);
    const list = listerOf(destination);
    try {
      for (const name of await listSeriesNames(destination)) {
        const { restorable_marks, origin } = await list(name);
        if (origin === null && restorable_marks.length > 0) this.#report.bases = this.#with_base.add(name.id).size;
        for (const { times } of restorable_marks) this.#marks.set(times.began_ms, times);
      }
    } finally {
      destination.close();
    }
    return [...this.#marks.values()];
  }
}
