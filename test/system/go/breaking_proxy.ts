/** A proxy that breaks a connection to PostgreSQL during a COMMIT. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import type { ExecutionContext } from 'ava';

/** After this statement, the connection's next COMMIT never reaches the server. */
export const BREAK_BEFORE_COMMIT = "select 'break before'";
/** After this statement, the answer to the connection's next COMMIT never reaches the client. */
export const BREAK_AFTER_COMMIT = "select 'break after'";

/** A simple query ends with a zero byte. */
const COMMIT = /\0.commit;?\0$/is;

/** Starts the proxy for a database, and resolves to its URL. It ends with the test. */
export async function startBreakingProxy(t: ExecutionContext, database: string): Promise<string> {
  const url = new URL(database);
  const port = Number(url.port);
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ host: '127.0.0.1', port, noDelay: true });
    const cut = (): void => {
      client.destroy();
      server.destroy();
    };
    let plan: string | undefined;
    let is_committing = false;
    client.on('data', (data: Buffer) => {
      const text = data.toString('latin1');
      plan ??= [BREAK_BEFORE_COMMIT, BREAK_AFTER_COMMIT].find((statement) => text.includes(statement));
      is_committing = plan !== undefined && COMMIT.test(text);
      if (is_committing && plan === BREAK_BEFORE_COMMIT) cut();
      else server.write(data);
    });
    server.on('data', (data) => (is_committing ? cut() : client.write(data)));
    for (const socket of [client, server]) socket.on('error', cut).on('close', cut);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void proxy.close());
  url.port = String((proxy.address() as AddressInfo).port);
  return url.href;
}
