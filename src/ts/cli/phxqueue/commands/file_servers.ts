/** `phxqueue store`, `consumer`, `lock` and `scheduler`, which run the same servers as bin/*_main. */
import { fileURLToPath } from 'node:url';
import { type Command, Option } from 'commander';
import { SERVERS, serverCommand } from '../../../ops/server_commands.js';
import { addCommand } from '../command.js';
import { integerParser } from '../values.js';

const PROGRAMS = {
  store: () => import('../../../store/main.js'),
  consumer: () => import('../../../consumer/server/main.js'),
  lock: () => import('../../../lock/main.js'),
  scheduler: () => import('../../../scheduler/main.js'),
};

/** Adds one command per server. Its options come from the command table of the server's own program. */
export function register(program: Command): void {
  for (const name of ['store', 'consumer', 'lock', 'scheduler'] as const) {
    const table = serverCommand(SERVERS[name]);
    const command = addCommand(program, name, {
      summary: table.summary,
      details: `It is the same server as \`bin/${table.name}\`. ${table.description}`,
      examples: [`phxqueue ${name} -c ${SERVERS[name].example_conf}`],
    });
    for (const [long, entry] of Object.entries(table.options)) {
      if (long === 'version') continue;
      const short = 'short' in entry ? `-${entry.short}, ` : '';
      const value = 'placeholder' in entry ? ` <${entry.placeholder.toLowerCase()}>` : '';
      const option = new Option(`${short}--${long}${value}`, entry.description.replace(/\s+/g, ' '));
      if (long === 'level') option.argParser(integerParser(0, 3));
      command.addOption(option.makeOptionMandatory(long === 'conf'));
    }
    command.action(async () => {
      const { main } = await PROGRAMS[name]();
      // With `-d` the server runs its script again in the background, with only its own arguments.
      process.argv[1] = fileURLToPath(new URL(`../../../../../../bin/${table.name}`, import.meta.url));
      await main(program.args.slice(1));
    });
  }
}
