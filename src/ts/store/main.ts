/** store_main: a replica of a store as a server process. */
import { loadStoreConf } from '../config/server/server_conf.js';
import { runServer } from '../ops/lifecycle.js';
import { SERVERS } from '../ops/server_commands.js';
import { confirmConf } from '../replica/confirm_conf.js';
import { resolveReplica } from './config/identity.js';
import { startStore } from './store.js';

export { type Store, type StoreOptions, startStore } from './store.js';

const FORM_WITH_MAJORITY = 'form-with-majority';

/** Runs the program with its command-line arguments; sets the exit code. */
export async function main(argv: readonly string[]): Promise<void> {
  await runServer(
    {
      ...SERVERS.store,
      loadConf: (path, onWarning) => loadStoreConf(path, { onWarning }),
      start: async (conf, { logger, registry, switches, fail }) =>
        startStore(await confirmConf(conf, 'Store.NGroup', resolveReplica, logger), {
          logger,
          registry,
          form_with_majority: switches.has(FORM_WITH_MAJORITY),
          onFatal: fail,
        }),
    },
    argv,
  );
}
