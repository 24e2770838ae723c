/** The form of the original: `-c <client.conf> -f PHXEcho -s <text>`. */
import { loadClientConf } from '../../config/client_conf.js';
import { PhxError } from '../../errors.js';
import { decode, encode } from '../../protocol/messages.js';
import { RpcClient } from '../../rpc/client/client.js';
import { parsedArguments } from './target.js';
import { STATUS, type ToolOutput, UsageError } from './tool.js';

export const ECHO_USAGE = `  store_tool_main -c <client.conf> -f PHXEcho -s <text>
                      as in the original: any server of the file sends the text back`;

/** Returns an exit code. Throws UsageError, PhxError CONFIG. */
export async function echo(args: readonly string[], { print, printError }: ToolOutput): Promise<number> {
  const options = {
    conf: { type: 'string', short: 'c' },
    function: { type: 'string', short: 'f' },
    string: { type: 'string', short: 's' },
  } as const;
  const { values } = parsedArguments(args, options);
  if (values.conf === undefined) throw new UsageError('no file is given: add -c <client.conf>');
  if (values.function !== 'PHXEcho') throw new UsageError('with -c only -f PHXEcho is known');
  if (values.string === undefined) throw new UsageError('no text is given: add -s <text>');
  const onWarning = (line: string): void => printError(`warning: ${line}`);
  const { servers, connect_timeout_ms, socket_timeout_ms } = loadClientConf(values.conf, { onWarning });
  const server = servers[Math.floor(Math.random() * servers.length)];
  if (server === undefined) throw new UsageError(`${values.conf} lists no server`);
  const client = new RpcClient({ connect_timeout_ms, socket_timeout_ms });
  try {
    const { result, body } = await client.call(
      server,
      'store',
      'PHXEcho',
      encode('StringValue', { value: values.string }),
    );
    print(`PHXEcho return ${result}`);
    if (result === 0) print(`resp: {\n${decode('StringValue', body).value}\n}`);
    return result === 0 ? STATUS.fine : STATUS.problems;
  } catch (error) {
    if (!(error instanceof PhxError)) throw error;
    print('PHXEcho return -1');
    printError(error.message);
    return STATUS.problems;
  } finally {
    await client.close();
  }
}
