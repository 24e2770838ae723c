/**
 * An application with in-process handlers that prints each delivery. The item "poison" kills it. Its argument is the
 * consumer options as JSON.
 */
import { writeSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { Consumer } from '../../../../src/ts/consumer/consumer.js';

await new Consumer({
  handlers: {
    1: async ({ buffer }, { attempt }) => {
      const text = Buffer.from(buffer).toString();
      writeSync(1, `begin ${text} ${attempt}\n`);
      if (text === 'poison') process.kill(process.pid, 'SIGKILL');
      await delay(20);
      writeSync(1, `end ${text}\n`);
      return 'OK';
    },
  },
  ...JSON.parse(process.argv[2] ?? '{}'),
}).run();
