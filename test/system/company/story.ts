/** The stages of the company's life. The operator's commands are those of the manual. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { skipWaits, untilIdle } from '../../../src/ts/testing.js';
import { Run } from '../../support/processes.js';
import { until } from '../../support/waiting.js';
import { type Company, type Machine, PERIOD_S, QUEUES } from './company.js';

const RIGHTS = {
  relay: '--send orders --send ledger',
  web: '--read orders',
  orders: '--receive orders',
  billing: '--receive billing-runs --receive invoices --send invoices --send mails',
  backoffice: '--receive ledger --receive mails',
  backup: '--admin *',
};
const SUBSCRIBERS = ['ada', 'bob', 'cy', 'dee'];

/** The stages by their names, in order. */
export const STAGES: Record<string, (company: Company) => Promise<void>> = {
  'the start on 0.8.0': found,
  'the upgrade': upgrade,
  deployments: deploy,
  "the providers' outage": outage,
  cancellations: cancel,
  'a redriven billing run': redriveRun,
  'a wrong purge': purge,
  'a wrong deletion': deleteQueue,
  'growth to three nodes': grow,
  'the loss of the cluster': loseCluster,
  'closing the books': closeBooks,
};

async function found(company: Company): Promise<void> {
  const { site, machines, customers, previous } = company.world;
  const keygen = (...args: string[]) => new Run('age-keygen', args, { cwd: site.folder }).succeeded();
  await keygen('-o', 'identity.txt');
  company.recipient = (await keygen('-y', 'identity.txt')).stdout.trim();
  await company.phxqueue(`certs init --nodes ${machines.map(({ name }) => name)}`);
  company.serve(machines[0], '--data first');
  await Promise.all([company.ready(machines[0]), site.script(previous, 'migrate.mjs')]);
  site.keys.set('admin', readFileSync(join(site.folder, 'first/admin.key'), 'utf8').trim());
  const createKey = async ([name, rights]: [string, string]) =>
    site.keys.set(name, await company.phxqueue(`key create ${name} ${rights}`));
  await Promise.all(Object.entries(RIGHTS).map(createKey));
  await site.deploy('web', previous, company.orders_file);
  for (const name of SUBSCRIBERS) await customers.ask('subscribe', { name });
  company.first_period = await site.script(previous, 'declare.mjs');
  await Promise.all([company.deployAll(), company.follow()]);
  customers.start();
  await customers.place('old-shipped', 'old-cancelled');
  await company.done('mail', 'old-shipped', 'old-cancelled', `ada ${company.first_period}`);
}

async function upgrade(company: Company): Promise<void> {
  const { site, machines, current } = company.world;
  await company.healthy();
  await site.stop(machines[0].name);
  company.release = current;
  company.serve(machines[0], '--data first');
  await company.ready(machines[0]);
  await company.healthy();
  await company.follow();
  await site.script(current, 'migrate.mjs');
  await company.phxqueue('cluster upgrade --dry-run');
  await company.phxqueue('cluster upgrade --yes');
  await site.check(current, 'cluster reconcile');
  await site.script(current, 'declare.mjs');
  await company.deployAll();
}

async function deploy(company: Company): Promise<void> {
  const { customers, providers } = company.world;
  const reply = providers.delayReply('charge', 'mid-deployment');
  await customers.place('mid-deployment');
  await company.done('charge', 'mid-deployment');
  company.orders_file = 'orders_v1.mjs';
  const deployed = company.deployAll();
  // The worker gets its SIGTERM while it waits for the provider.
  await customers.place('new-version');
  reply();
  await deployed;
  for (const id of ['mid-deployment', 'new-version', 'old-shipped']) await customers.ask('pack', { id });
  await customers.ask('cancel', { id: 'old-cancelled' });
  for (const id of ['mid-deployment', 'new-version', 'old-shipped', 'old-cancelled']) await customers.awaitOutcome(id);
}

/** The outage outlasts all retries, and the customers keep acting on orders and accounts that have dead letters. */
async function outage(company: Company): Promise<void> {
  const { site, customers, providers } = company.world;
  const orders = ['refund-in-outage', 'packed-while-dead', 'cancelled-while-dead'];
  await customers.place('refund-in-outage');
  await company.done('mail', 'refund-in-outage');
  // A message may have one attempt left when the outage ends, and a lost reply would end it after the redrive.
  providers.loses_replies = false;
  for (const action of ['charge', 'refund', 'bill', 'post'] as const) providers.down.add(action);
  await customers.ask('cancel', { id: 'refund-in-outage' });
  await customers.place('packed-while-dead', 'cancelled-while-dead');
  await customers.deposit('blocked-account');
  await Promise.all([
    company.exhaust('orders', ...orders),
    company.exhaust('invoices'),
    company.exhaust('ledger', 'blocked-account'),
  ]);
  await customers.ask('pack', { id: 'packed-while-dead' });
  await customers.ask('cancel', { id: 'cancelled-while-dead' });
  await company.relayed();
  const { stdout, stderr } = await site.attempt(company.release, 'cluster status');
  if (!/blocks? \d+ keys? of ledger/.test(stdout + stderr)) site.findings.push('the status names no blocked key');

  // The bank returns before the redrive, so only the blocked key keeps the second entry from passing the first.
  providers.down.delete('post');
  await customers.deposit('blocked-account');
  await customers.deposit('free-account');
  await company.done('post', 'free-account');
  await company.endOutage();
  for (const id of orders) await customers.awaitOutcome(id);
  providers.loses_replies = true;
}

async function cancel(company: Company): Promise<void> {
  await cancelAtEachStep(company, 'plain');
}

/** Cancels one order at once, one during its charge, one while it waits, and one during its shipment. */
async function cancelAtEachStep(company: Company, prefix: string): Promise<void> {
  const { customers, providers } = company.world;
  const cancelDuring = async (action: 'charge' | 'mail' | 'ship'): Promise<void> => {
    const id = `${prefix}-cancel-at-${action}`;
    const reply = action === 'mail' ? undefined : providers.delayReply(action, id);
    await customers.place(id);
    if (action === 'ship') await customers.ask('pack', { id });
    await company.done(action, id);
    await customers.ask('cancel', { id });
    await company.relayed();
    reply?.();
    await customers.awaitOutcome(id);
  };
  await customers.place(`${prefix}-cancel-at-once`);
  await customers.ask('cancel', { id: `${prefix}-cancel-at-once` });
  await Promise.all([cancelDuring('charge'), cancelDuring('mail'), cancelDuring('ship')]);
  await customers.awaitOutcome(`${prefix}-cancel-at-once`);
}

/** The run fails after it has spawned its invoices, and a subscriber leaves before the redrive. */
async function redriveRun(company: Company): Promise<void> {
  const { customers, providers } = company.world;
  providers.down.add('mail');
  await company.exhaust('billing-runs');
  await customers.ask('unsubscribe', { name: 'bob' });
  await company.endOutage();
}

/** The bank is down, so that the purge finds entries, and their successors wait until it is reversed. */
async function purge(company: Company): Promise<void> {
  const { customers, providers } = company.world;
  await customers.place('purged-shipped', 'purged-cancelled');
  await company.done('mail', 'purged-shipped', 'purged-cancelled');
  providers.down.add('post');
  for (let n = 0; n < 3; n += 1) await customers.deposit('purged-account');
  await company.relayed();
  await company.phxqueue('group purge ledger default --yes');
  await company.phxqueue('group purge orders default --force --yes');
  await customers.deposit('purged-account');
  await customers.ask('pack', { id: 'purged-shipped' });
  await customers.ask('cancel', { id: 'purged-cancelled' });
  await company.relayed();
  for (const queue of ['ledger', 'orders']) await company.phxqueue(`group replay ${queue} default --only-purged --yes`);
  await company.endOutage();
  for (const id of ['purged-shipped', 'purged-cancelled']) await customers.awaitOutcome(id);
}

async function deleteQueue(company: Company): Promise<void> {
  const { site, machines, customers } = company.world;
  await customers.place('deleted-shipped', 'deleted-cancelled');
  await company.done('mail', 'deleted-shipped', 'deleted-cancelled');
  // A restore to an earlier mark would forget that the purge was reversed.
  await company.backedUp();
  const before = new Date().toISOString();
  await company.phxqueue('queue delete orders --force --yes');
  await customers.place('after-deletion');
  for (const id of ['deleted-shipped', 'after-deletion']) await customers.ask('pack', { id });
  await customers.ask('cancel', { id: 'deleted-cancelled' });
  await company.backedUp();
  await site.stop(machines[0].name);
  await company.restore(`--at ${before} --data second`);
  company.serve(machines[0], '--data second');
  await company.ready(machines[0]);
  await company.resume();
  for (const id of ['deleted-shipped', 'after-deletion']) await customers.awaitOutcome(id);
}

function peerFlags({ self }: Machine): string {
  return `--self ${self} --tls-ca certs/ca.crt`;
}

async function grow(company: Company): Promise<void> {
  const { site, machines } = company.world;
  const [first, ...others] = machines;
  await site.stop(first.name);
  company.serve(first, `--data second ${peerFlags(first)}`);
  await company.ready(first);
  for (const machine of others) {
    company.serve(machine, `--data joined-${machine.name} --join ${first.self} ${peerFlags(machine)}`);
    await company.phxqueue(`cluster members add ${machine.self} --wait`);
  }
  site.env['PHXQUEUE_URL'] = machines.map(({ listen }) => `https://${listen}`).join();
  await Promise.all([company.deployAll(), company.follow()]);
  await company.healthy();
}

/** The follower dies first, so that the lost time has a billing run, shipments and cancellations. */
async function loseCluster(company: Company): Promise<void> {
  const { site, machines, customers, providers } = company.world;
  await customers.place('lost-shipped', 'lost-cancelled');
  await company.done('mail', 'lost-shipped', 'lost-cancelled');
  await company.backedUp();
  await site.stop('follower', 'SIGKILL');

  await customers.ask('pack', { id: 'lost-shipped' });
  await customers.ask('cancel', { id: 'lost-cancelled' });
  await cancelAtEachStep(company, 'lost');
  const period_ms = PERIOD_S * 1_000;
  const period = new Date(Math.ceil(Date.now() / period_ms) * period_ms).toISOString();
  // This mail is lost with the cluster, so the repeated run must send it, although its subscriber has left.
  providers.down.add(`mail ada ${period}`);
  await company.done('bill', ...['ada', 'cy', 'dee'].map((name) => `${name} ${period}`));
  await customers.ask('unsubscribe', { name: 'ada' });
  await customers.ask('subscribe', { name: 'eve' });
  await Promise.all(machines.map(({ name }) => site.stop(name, 'SIGKILL')));
  providers.down.clear();

  providers.stage = 'after the restore';
  const flags = (machine: Machine): string =>
    `--data restored-${machine.name} --peers ${machines.map(({ self }) => self)} ${peerFlags(machine)}`;
  const tls = ({ name }: Machine): string => `--tls-cert certs/${name}.crt --tls-key certs/${name}.key`;
  await Promise.all(machines.map((machine) => company.restore(`--with-peers ${flags(machine)} ${tls(machine)}`)));
  for (const machine of machines) company.serve(machine, flags(machine));
  await company.ready(...machines);
  await company.resume();
  await company.healthy();
}

async function closeBooks(company: Company): Promise<void> {
  const { site, customers, providers, bucket, database } = company.world;
  const client = await company.client();
  const restored_at = Date.now();
  const hasReported = () =>
    providers.ledger.some(
      ({ subject }) => subject.startsWith('accounting ') && Date.parse(subject.slice(11)) > restored_at,
    );
  await until('the restored cluster has begun a new period', hasReported);
  await client.queue('billing-runs').pauseSchedule('monthly');
  await customers.stop();
  await company.relayed();
  const isFinished = async (): Promise<boolean> => {
    let skipped = 0;
    for (const queue of QUEUES) {
      await untilIdle(client);
      skipped += await skipWaits(client.queue(queue));
    }
    return skipped === 0;
  };
  await until('no retry is left', isFinished);

  for await (const { body } of client.queue<{ id: string }>('orders').deadLetters({ reason: 'history_lost' })) {
    company.history_lost.push(body.id);
    providers.reverseByHand(body.id);
  }
  await company.phxqueue('dead-letters list orders --reason history_lost');
  await site.check(company.release, 'dead-letters drop orders --reason history_lost --yes');
  for (const queue of QUEUES) {
    for await (const { body, reason } of client.queue(queue).deadLetters())
      site.findings.push(`${queue} has the dead letter ${JSON.stringify(body)}: ${reason}`);
  }
  for (const { id } of (await database.query('select id from orders')).rows) await customers.ask('status', { id });
  site.note(`phxqueue.failed: ${JSON.stringify((await database.query('select * from phxqueue.failed')).rows)}`);
  await site.check(company.release, 'cluster reconcile');
  await site.check(
    company.release,
    `backup verify ${company.destination} --identity identity.txt`,
    bucket.env('reader'),
  );
}
