/** `store_tool_main echo`: whether the replicas answer. */
import { decode, encode } from '../../protocol/messages.js';
import { parsedArguments, TARGET_USAGE, Target, target_options } from './target.js';
import { STATUS, type ToolFunction, UsageError } from './tool.js';

const TIMEOUT_MS = 3_000;

export const ping: ToolFunction = {
  name: 'echo',
  summary: 'whether each replica answers, and how fast',
  usage: `Usage: store_tool_main [-f FILE] echo [TEXT]

Sends the text (default "hello") to each replica, which sends it back. Says nothing about whether it can serve: see status.

${TARGET_USAGE}

Exit status: 0 all answer; 1 one does not; 2 wrong usage.`,
  run: async (args, output) => {
    const { values, positionals } = parsedArguments(args, target_options);
    const [, text = 'hello', ...more] = positionals;
    if (more.length > 0) throw new UsageError(`${more.join(' ')} is too much`);
    const target = Target.open(values, output);
    try {
      const body = encode('StringValue', { value: text });
      const answers = await Promise.all(
        target.store.addrs.map(async (addr, index) => {
          const began_ms = performance.now();
          const reply = await target.call(addr, 'PHXEcho', body, TIMEOUT_MS);
          const elapsed_ms = Number((performance.now() - began_ms).toFixed(1));
          const said = { place: index + 1, address: `${addr.ip}:${addr.port}`, elapsed_ms };
          if (reply.body === null) return { ...said, text: null, reason: reply.reason };
          return { ...said, text: decode('StringValue', reply.body).value, reason: '' };
        }),
      );
      if (values.json) output.print(JSON.stringify(answers));
      else {
        for (const { place, address, elapsed_ms, text: answer, reason } of answers) {
          const what = answer === null ? `no answer: ${reason}` : `${JSON.stringify(answer)} in ${elapsed_ms} ms`;
          output.print(`replica ${place} (${address}): ${what}`);
        }
      }
      return answers.every((answer) => answer.text === text) ? STATUS.fine : STATUS.problems;
    } finally {
      await target.close();
    }
  },
};
