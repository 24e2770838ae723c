/** `npm run shop`: runs examples/shop with a throw-away PostgreSQL server and node, until Ctrl-C. */
import { POSTGRES, PostgresServer } from '../harness/postgres.js';
import { startShop } from '../harness/shop.js';
import { startServer } from '../src/ts/testing.js';

/** Resolves once everything has stopped, and its data is deleted. */
export async function main(): Promise<void> {
  if (POSTGRES === undefined) {
    console.error('The shop needs PostgreSQL. Install it, for example with "apt-get install postgresql".');
    process.exitCode = 1;
    return;
  }
  const port = Number(process.env['PORT'] ?? 3000);
  // The listeners stay, because npm forwards the signal that the terminal has already sent.
  const stopping = new Promise((stop) => process.on('SIGINT', stop).on('SIGTERM', stop).on('SIGHUP', stop));
  const [postgres, node] = await Promise.all([PostgresServer.start(), startServer()]);
  const onLine = (program: string, line: string): void => {
    console.log(`${program}: ${line}`);
    if (program === 'web' && line.startsWith('listening')) console.log(thingsToTry(port, node.url, postgres.url()));
  };
  const programs = startShop({ postgres_url: postgres.url(), queue_urls: [node.url], port, onLine });
  await stopping;
  await Promise.all(Object.values(programs).map((program) => program.stop()));
  await Promise.all([postgres.close(), node.stop()]);
}

function thingsToTry(port: number, console_url: string, postgres_url: string): string {
  return `
The shop is ready, and its queues are at ${console_url}. Try this in another terminal:

  curl http://127.0.0.1:${port}/orders -d '{"id": "1001", "customer": "c-42", "product": "tea"}'
  curl http://127.0.0.1:${port}/orders/1001
  psql ${postgres_url} -c 'table phxqueue.status'

Press Ctrl-C to stop.
`;
}
