/** The entry point of store_main, which runs one store replica as a server process. */
import { loadStoreConf } from '../config/server/server_conf.js';
import { runServer } from '../ops/lifecycle.js';
import { SERVERS } from '../ops/server_commands.js';
import { confirmConf } from '../replica/confirm_conf.js';
import { resolveReplica } from './config/identity.js';
import { startStore } from './store.js';

export { type Store, type StoreOptions, startStore } from './store.js';

const FORM_WITH_MAJORITY = 'form-with-majority';

/** Runs store_main with its command-line arguments, and sets the exit code. */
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
