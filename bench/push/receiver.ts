/** The receiver of the `push` benchmark, in a process of its own. It answers every request with status 204. */
import { createServer } from 'node:http';

/** What the receiver tells its parent: first its port, and then the duration of each expected run of requests. */
export type ReceiverReport = { readonly port: number } | { readonly elapsed_ms: number };

let [expected, count, first_ms] = [0, 0, 0];
const report = (message: ReceiverReport): unknown => process.send?.(message);

const server = createServer((request, response) => {
  request.resume().on('end', () => {
    response.writeHead(204).end();
    count += 1;
    if (count === 1) first_ms = performance.now();
    if (count === expected) report({ elapsed_ms: performance.now() - first_ms });
  });
});
server.listen(0, '127.0.0.1', () => report({ port: Number(Reflect.get(Object(server.address()), 'port')) }));
process.on('message', (requests: number) => {
  [expected, count] = [requests, 0];
});
process.on('disconnect', () => process.exit());
