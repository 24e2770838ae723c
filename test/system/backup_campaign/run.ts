/** The program that runs a backup campaign: `node dist/test/system/backup_campaign/run.js --help`. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Command, Option } from 'commander';
import { isConfined, runConfined, shell } from '../campaign/machines/namespace.js';
// This import installs the S3 server, which must happen outside the namespaces, where there is a network.
import { type Options, type Report, runCampaign } from './campaign.js';
import { FAULTS } from './faults.js';

const MEMORY_BACKLOG_MIB_MAX = 128;

const options = new Command()
  .description('Takes a continuous backup through faults, restores it, and prints a report as JSON. It needs root.')
  .option('--seed <number>', 'the seed of the faults and of the times to restore', Number, 1)
  .option('--rounds <count>', 'the rounds of random faults, which may overlap', Number, 20)
  .addOption(new Option('--faults <name...>', 'instead, one round for each of these').choices(Object.keys(FAULTS)))
  .option('--restores <count>', 'the restores to random times', Number, 5)
  .option('--keep <duration>', "the follower's --keep; a short one adds new series and pruning", '7d')
  .option('--bulk', 'also send and acknowledge large messages, so that the nodes truncate their logs', false)
  .option('--backlog <MiB>', 'first store this much in a queue that has no workers', Number, 0)
  .addOption(new Option('--folder <path>').hideHelp())
  .parse()
  .opts<Options & { folder: string }>();

process.exit(await (isConfined() ? runInside() : runOutside()));

async function runOutside(): Promise<number> {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-backup-campaign-'));
  try {
    return await runConfined(['--folder', folder]);
  } finally {
    rmSync(folder, { recursive: true });
  }
}

async function runInside(): Promise<number> {
  process.env['TMPDIR'] = options.folder;
  await shell('ip link set lo up');
  // Unless they are too large for that, the files are in memory, and disappear with the namespaces even after a kill.
  if (options.backlog <= MEMORY_BACKLOG_MIB_MAX) await shell('mount -t tmpfs tmpfs "$1"', options.folder);
  const report: Report = {
    seed: options.seed,
    violations: [],
    rounds: [],
    restores: [],
    confirmed: 0,
    spans: 0,
    bases: 0,
  };
  const interrupted = new Promise<never>((_, reject) => {
    process.stdin.resume().once('end', () => reject('its parent has ended'));
    process.once('SIGTERM', reject).once('SIGINT', reject).on('uncaughtException', reject);
  });
  await Promise.race([runCampaign(options, options.folder, report), interrupted]).catch((error: unknown) => {
    report.violations.push(`the campaign cannot continue: ${error}`);
  });
  await new Promise((resolve) => process.stdout.write(`${JSON.stringify(report, null, 1)}\n`, resolve));
  return report.violations.length === 0 ? 0 : 1;
}
