/**
 * The program consumer_main: a `Consumer` with worker processes, metrics and an admin port. It runs the handler modules
 * of its configuration file, or the sample handlers if the file names none.
 */

import { formatAddress } from '../../common/net/address.js';
import { type ConsumerConf, loadConsumerConf } from '../../config/server/server_conf.js';
import { AdminServer } from '../../ops/admin.js';
import { type RunningServer, runServer, type ServerContext } from '../../ops/lifecycle.js';
import { SERVERS } from '../../ops/server_commands.js';
import { tlsMetrics } from '../../ops/tls_metrics.js';
import { Consumer } from '../consumer.js';
import { consumerMetrics } from './metrics.js';
import { consumerStatus } from './status.js';

/** The sample handlers by handle_id: 1 accepts every item, and 2 prints it. */
const SAMPLES = {
  1: new URL('../handlers/simple.js', import.meta.url),
  2: new URL('../handlers/echo.js', import.meta.url),
};

/** Long enough for the workers to load their modules, so that the first line says whether they could. */
const READY_GRACE_MS = 10_000;

/** Starts a consumer server. Throws PhxError CONFIG. */
async function startConsumer(conf: ConsumerConf, { logger, registry }: ServerContext): Promise<RunningServer> {
  const consumer = new Consumer({
    global_config_path: conf.global_config_path,
    topic: conf.topic,
    ip: conf.ip,
    port: conf.port,
    nproc: conf.nproc,
    handler_modules: Object.keys(conf.handler_modules).length === 0 ? SAMPLES : conf.handler_modules,
    handlers_concurrent_max: conf.handlers_concurrent_max,
    in_flight_items_max: conf.in_flight_items_max,
    on_error: conf.on_error,
    tls: conf.tls,
    logger,
  });
  consumerMetrics(consumer, registry);
  tlsMetrics(registry, 'server', conf);
  const ready = (): { ok: boolean; reason: string } => {
    const reason = consumer.not_ready_reason;
    return { ok: reason === null, reason: reason ?? '' };
  };
  const admin =
    conf.admin === null
      ? null
      : await AdminServer.listen({
          host: conf.admin.ip,
          port: conf.admin.port,
          registry,
          health: () => ({ ok: true, reason: '' }),
          ready,
          status: () => consumerStatus(consumer, conf),
        });
  consumer.start();
  const page = admin === null || conf.admin === null ? '' : `, admin port ${formatAddress(conf.admin.ip, admin.port)}`;
  return {
    description: `serves ${consumer.queues.length} queues in ${conf.nproc} workers${page}`,
    ready,
    ready_grace_ms: READY_GRACE_MS,
    close: async () => {
      await consumer.stop();
      await admin?.close();
    },
  };
}

/** Runs consumer_main with its command-line arguments. */
export function main(argv: readonly string[]): Promise<void> {
  return runServer(
    {
      ...SERVERS.consumer,
      loadConf: (path, onWarning) => loadConsumerConf(path, { onWarning }),
      start: startConsumer,
    },
    argv,
  );
}
