/** Sends generated requests to every route. It needs the Python tool schemathesis: `pip install schemathesis`. */
import { spawnSync } from 'node:child_process';
import { resolve } from 'node:path';
import test from 'ava';
import { lineLogger } from '../../../../../src/ts/common/diagnostics/logger.js';
import { startHostedGateway } from '../../../../../src/ts/gateway/process/hosted_gateway.js';
import { pluck } from '../../../../gateway/api/requests.js';
import { startApi } from '../../../../gateway/fixture.js';
import { STORE_ID, TOPIC_ID } from '../../../../store/requests.js';
import { scratchFolder } from '../../../../support/folders.js';
import { Run } from '../../../../support/processes.js';

const EXAMPLES_MAX = 100;
const CHECKS = 'not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance';
const TITLE = 'generated requests get no 5xx, and no reply outside the OpenAPI document';

if (spawnSync('schemathesis', ['--version']).status !== 0) {
  test.skip(`${TITLE} (schemathesis is not on the PATH: pip install schemathesis)`, () => undefined);
} else {
  test.serial(TITLE, async (t) => {
    t.timeout(1_800_000);
    // A store from files refuses membership changes, so the server never connects to a generated address.
    const { cluster, call } = await startApi(t);
    await call('PUT', '/v1/queues/orders');
    const messages = [
      { body: 'dead', key: 'k', headers: { a: 'b' } },
      { body_base64: '/w==' },
      { body: '', delay_ms: 1e9 },
    ];
    await call('POST', '/v1/queues/orders/messages', { messages });
    const receipts = pluck((await call('POST', '/v1/queues/orders/receive')).body.messages, 'receipt');
    await call('POST', '/v1/queues/orders/nack', { receipts, dead: true });

    const errors: string[] = [];
    const topology = { topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs: cluster.addresses, scale: 1 }] };
    const logger = lineLogger((level, line) => level === 'error' && errors.push(line));
    const gateway = await startHostedGateway({ host: '127.0.0.1', port: 0 }, { topology: () => topology, logger });
    t.teardown(() => gateway.close());

    const flags = `--checks ${CHECKS} --max-examples ${EXAMPLES_MAX} --phases coverage,fuzzing --seed 1 --no-shrink`;
    // The server would connect to a generated URL.
    const excluded = ['--exclude-operation-id', 'putPush'];
    const run = new Run('schemathesis', ['run', `${gateway.url}/v1/openapi.json`, ...excluded, ...flags.split(' ')], {
      cwd: scratchFolder(t),
      env: {
        SCHEMATHESIS_HOOKS: resolve('test/system/gateway/api/schemathesis_hooks.py'),
        PYTHONDONTWRITEBYTECODE: '1',
        no_proxy: '*',
      },
    });
    t.teardown(() => run.child.kill('SIGKILL'));
    const { stdout } = await run.succeeded();
    t.log(stdout.slice(stdout.indexOf('SUMMARY')));
    t.deepEqual(errors, []);
    t.true((await call('GET', '/v1/queues/orders')).body.sent > messages.length, 'generated sends reach the queue');
  });
}
