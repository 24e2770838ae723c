/** One round of the Node SDK. Each caller sends a message, and waits until the handler has it. cycle.py does the same. */
import { setTimeout as delay } from 'node:timers/promises';
import { connect } from '../../src/ts/client.js';
import type { Round } from '../clients.js';

const [transport, url = '', ...numbers] = process.argv.slice(2);
const [concurrency = 0, size = 0, warm_up_s = 0, seconds = 0] = numbers.map(Number);
const client = await connect(url, { transport: transport === 'http' ? 'http' : 'stream' });
const queue = await client.createQueue<string>(`cycle-${process.pid}`);
const arrivals = new Map<number, () => void>();
let messages = 0;
let is_running = true;

async function call(caller: number): Promise<void> {
  // JSON adds two quotes.
  const body = String(caller).padEnd(size - 2);
  while (is_running) {
    const arrival = new Promise<void>((resolve) => arrivals.set(caller, resolve));
    await queue.send(body);
    await arrival;
    messages += 1;
  }
}

const worker = queue.work(({ body }) => arrivals.get(Number(body))?.(), { concurrency });
const callers = Array.from({ length: concurrency }, (_, caller) => call(caller));
await delay(1000 * warm_up_s);
const [before, began_ms, cpu] = [messages, performance.now(), process.cpuUsage()];
await delay(1000 * seconds);
const { user, system } = process.cpuUsage(cpu);
const elapsed_s = (performance.now() - began_ms) / 1000;
const round: Round = { messages: messages - before, seconds: elapsed_s, cpu_s: (user + system) / 1e6 };
is_running = false;
await Promise.all(callers);
await worker.close();
await queue.delete();
await client.close();
console.log(JSON.stringify(round));
