/** The one form of `store_tool_main` that the C++ original has too: `-c FILE -f PHXEcho -s TEXT`. */
import { randomInt } from 'node:crypto';
import { type CommandOutput, defineCommand, runCommand } from '../../common/options/command_line.js';
import { loadClientConf } from '../../config/client_conf.js';
import { assert, PhxError } from '../../errors.js';
import { decode, encode } from '../../protocol/messages.js';
import { RetCode } from '../../protocol/ret_code.js';
import { RpcClient } from '../../rpc/client/client.js';
import { printWarnings, TLS_OPTIONS, tlsFilesOf } from '../options.js';
import { EXIT_FAILED, EXIT_OK, EXIT_USAGE, USAGE_EXIT_CODES } from './command.js';

/** The command table of the `-c` form. */
export const PHX_ECHO_COMMAND = defineCommand({
  name: 'store_tool_main',
  summary: 'Ping a store with the syntax of the C++ original.',
  usage: ['-c FILE -f PHXEcho -s TEXT'],
  description: `The form with \`-c\` (\`--conf\`), \`-f\` (\`--function\`) and \`-s\` (\`--string\`) is the syntax of
    the C++ original. It sends TEXT to a random server from the client configuration FILE, and prints the echo.`,
  arguments_max: Number.POSITIVE_INFINITY,
  options: {
    conf: { type: 'string', short: 'c', placeholder: 'FILE', required: true, description: 'The client configuration.' },
    function: {
      type: 'string',
      short: 'f',
      placeholder: 'METHOD',
      required: true,
      choices: ['PHXEcho'],
      description: 'The RPC method.',
    },
    string: { type: 'string', short: 's', placeholder: 'TEXT', required: true, description: 'The text to send.' },
    ...TLS_OPTIONS,
  },
  examples: ['-c store_client.conf -f PHXEcho -s hello'],
  exit_codes: { 0: 'The server answered.', 1: 'The call failed.', ...USAGE_EXIT_CODES },
  usage_exit_code: EXIT_USAGE,
});

/** Runs the `-c` form and resolves to the exit code. The output format is that of the C++ original. */
export function runPhxEcho(args: readonly string[], output: CommandOutput): Promise<number> {
  return runCommand(PHX_ECHO_COMMAND, args, output, async ({ values }) => {
    const { servers, connect_timeout_ms, socket_timeout_ms } = loadClientConf(values.conf, printWarnings(output));
    const server = servers[randomInt(servers.length)];
    assert(server !== undefined, 'a client configuration lists at least one server');
    const client = new RpcClient({ connect_timeout_ms, socket_timeout_ms, tls: tlsFilesOf(values) });
    try {
      const request = encode('StringValue', { value: values.string });
      const { result, body } = await client.call(server, 'store', 'PHXEcho', request);
      output.print(`PHXEcho return ${result}`);
      if (result !== RetCode.OK) return EXIT_FAILED;
      output.print(`resp: {\n${decode('StringValue', body).value}\n}`);
      return EXIT_OK;
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      output.print('PHXEcho return -1');
      output.printError(error.message);
      return EXIT_FAILED;
    } finally {
      await client.close();
    }
  });
}
