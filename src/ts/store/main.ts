/** The entry point of store_main, which runs one store replica as a server process. */

import { refusesPlainText } from '../common/net/tls_settings.js';
import { readVariable } from '../common/options/typed_values.js';
import { type ApiSettings, loadStoreConf, type StoreConf } from '../config/server/server_conf.js';
import { protectApi } from '../gateway/auth/protect_api.js';
import { checkKeysProtect } from '../gateway/process/exposure.js';
import { type RunningServer, runServer, type ServerContext } from '../ops/lifecycle.js';
import { SERVERS } from '../ops/server_commands.js';
import { describeMissingPeers } from '../replica/missing_peers.js';
import { resolveReplica, storeFromFiles } from './from_files.js';
import { type Store, startStore } from './store.js';

const FORM_WITH_MAJORITY = 'form-with-majority';

/** Runs store_main with its command-line arguments, and sets the exit code. */
export async function main(argv: readonly string[]): Promise<void> {
  await runServer(
    {
      ...SERVERS.store,
      loadConf: (path, onWarning) => loadStoreConf(path, { onWarning }),
      start: (conf, context) => (conf.api ? startWithApi(conf, conf.api, context) : startAlone(conf, context)),
    },
    argv,
  );
}

async function start(conf: StoreConf, { logger, registry, switches, fail }: ServerContext): Promise<Store> {
  return startStore({
    ...storeFromFiles(conf, logger),
    logger,
    registry,
    form_with_majority: switches.has(FORM_WITH_MAJORITY),
    onFatal: fail,
  });
}

async function startAlone(conf: StoreConf, context: ServerContext): Promise<RunningServer> {
  return serverOf(await start(conf, context), conf);
}

function serverOf(store: Store, { file }: StoreConf): RunningServer {
  return {
    description: store.description,
    ready: () => store.ready(),
    advice: async () => describeMissingPeers('store', file, await store.missingPeers()),
    close: () => store.close(),
  };
}

/** Starts the gateway while the store replays its log. If either fails, the process exits. */
async function startWithApi(conf: StoreConf, api: ApiSettings, context: ServerContext): Promise<RunningServer> {
  const { logger, registry } = context;
  const remedy = `CertFile, BehindTlsProxy = 1 or Insecure = 1 in the [Api] section of ${conf.file}`;
  const admin_key = readVariable('PHXQUEUE_ADMIN_KEY');
  const keys = protectApi({ admin_key, data: conf.data_dir, has_tls: refusesPlainText(api.tls), ...api }, remedy);
  const { tls } = conf.server;
  const store_remedy = `a [TLS] section with Mode = require, or Insecure = 1 in the [Api] section of ${conf.file}`;
  checkKeysProtect(keys, { insecure: api.insecure, tls }, store_remedy);
  const settings = { host: api.host, port: api.port, keys, tls: api.tls, peer_tls: tls };
  const { topic_name } = resolveReplica(conf, () => undefined).files.info;
  // A store without an API does not load the gateway's code.
  const { startEmbeddedGateway } = await import('../gateway/process/embedded.js');
  let started: Store | undefined;
  const [gateway, store] = await Promise.all([
    startEmbeddedGateway(settings, {
      logger,
      registry,
      topology: { global_config_path: conf.global_config_path, topic: topic_name },
      ownStore: () => started?.direct,
      health: () => started?.health() ?? { ok: true, reason: '' },
      ready: () => started?.ready() ?? { ok: false, reason: 'the log is being read' },
    }),
    start(conf, context).then((each) => {
      started = each;
      return each;
    }),
  ]);
  logger.info({ url: gateway.url }, 'serving the HTTP API');
  return {
    ...serverOf(store, conf),
    description: `${store.description}, and the HTTP API on ${gateway.url}`,
    close: () => gateway.close().finally(() => store.close()),
  };
}
