/**
 * What one message costs on the short path, with headers, an API key and an async handler. This process is the master
 * and its gateway, and a child is the client. Each phase continues from the last.
 * The file needs a process of its own, because it counts all promises.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mock } from 'node:test';
import test from 'ava';
import WebSocket from '#ws';
import { nativeAvailable } from '../../../../src/ts/wal/open.js';
import { ADMIN, addKeyedGateway, KEYS_ON, startStore } from '../../../gateway/auth/fixture.js';
import { type Creations, countCreations, MESSAGES } from './creations.js';

/** A worker makes a few when it starts. One for each message would give 1. */
const ABORT_CONTROLLERS_MAX = 0.1;
/** The periodic work of the store and the gateway. On a slow machine, it adds up during a phase. */
const PERIODIC_PROMISES_PER_S = 200;
const PERIODIC_ABORT_CONTROLLERS_PER_S = 0.5;

// The portable log makes promises of its own for each commit.
const nativeTest = nativeAvailable().available ? test : test.skip;

nativeTest('a message stays within its counts of promises, commits and frames', async (t) => {
  const store = await startStore(t, { groups: 1, engine: 'auto' });
  const { gateway } = await addKeyedGateway(t, store, KEYS_ON, undefined, store.ownStore);
  const child = fork(new URL('counts_program.js', import.meta.url), [gateway.url, ADMIN], { execArgv: [] });
  t.teardown(() => void child.kill('SIGKILL'));
  await once(child, 'message');
  const run = async (phase: string) => {
    let client: Creations | undefined;
    const began_ms = performance.now();
    const master = await countCreations(async () => {
      child.send(phase);
      [client] = await once(child, 'message');
    });
    t.log(`${phase}: master ${JSON.stringify(master)}, client ${JSON.stringify(client)}`);
    const seconds_per_message = (performance.now() - began_ms) / 1_000 / MESSAGES;
    const controllers = master.abort_controllers - PERIODIC_ABORT_CONTROLLERS_PER_S * seconds_per_message;
    t.true(controllers <= ABORT_CONTROLLERS_MAX, `${phase}: AbortControllers on the master`);
    t.true(Number(client?.abort_controllers) <= ABORT_CONTROLLERS_MAX, `${phase}: AbortControllers in the client`);
    const periodic = PERIODIC_PROMISES_PER_S * seconds_per_message;
    return { master: master.promises - periodic, client: Number(client?.promises) };
  };

  const send = await run('send');
  t.true(send.master <= 16, 'promises of a send on the master');
  t.true(send.client <= 8, 'promises of a send in the client');

  const commitsSoFar = () => store.metric(0, 'phxqueue_paxos_applied_instance');
  const [writes, events] = [mock.method(WebSocket.prototype, 'send'), mock.method(WebSocket.prototype, 'emit')];
  const commits_before = await commitsSoFar();
  await run('drain');
  const commits = (await commitsSoFar()) - commits_before;
  const frames_out = writes.mock.callCount();
  const frames_in = events.mock.calls.filter(({ arguments: [name] }) => name === 'message').length;
  mock.restoreAll();
  t.log(`drain: ${commits} commits, ${frames_in} frames in, ${frames_out} frames out`);
  for (const [name, count] of Object.entries({ commits, frames_in, frames_out })) {
    t.true(Math.abs(count - MESSAGES) <= 0.05 * MESSAGES, `${name} of a backlog`);
  }

  const cycle = await run('cycle');
  t.true(cycle.master <= 40, 'promises of an end-to-end load on the master');
  t.true(cycle.client <= 20, 'promises of an end-to-end load in the client');
});
