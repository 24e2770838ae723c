/**
 * The Node.js options and environment of a worker process. A worker inherits options such as `--import` and
 * `--max-old-space-size`, but not those that choose the parent's program or attach a debugger, watch mode (`--watch`)
 * or the test runner.
 */

const PARENT_ONLY_OPTION = /^(-[ceip]|-pe|--(eval|print|check|interactive|input-type|entry-url|run|debug-port))$/;
const PARENT_ONLY_PREFIX = /^--(inspect|watch|test|experimental-test|build-snapshot|snapshot-blob)(-|$)/;

/** Variables that Node.js's watch mode and test runner set for their own child process. */
const PARENT_ONLY_VARIABLES = ['WATCH_REPORT_DEPENDENCIES', 'NODE_TEST_CONTEXT'];

/** One argument in NODE_OPTIONS, where double quotes protect spaces. */
const NODE_OPTIONS_ARGUMENT = /(?:[^\s"]|"(?:\\.|[^"\\])*")+/g;

/** The options of `fork` that depend on how the parent was started. */
export interface WorkerLaunch {
  readonly execArgv: string[];
  readonly env: NodeJS.ProcessEnv;
}

/** Derives a worker's options and environment from the parent's. */
export function workerLaunch(exec_argv: readonly string[], parent_env: NodeJS.ProcessEnv): WorkerLaunch {
  const env = { ...parent_env };
  for (const name of PARENT_ONLY_VARIABLES) delete env[name];
  const node_options = env['NODE_OPTIONS']?.match(NODE_OPTIONS_ARGUMENT);
  if (node_options) env['NODE_OPTIONS'] = inherited(node_options).join(' ');
  return { execArgv: inherited(exec_argv), env };
}

/** An argument without a leading dash is the value of the previous option, and is kept or dropped with it. */
function inherited(args: readonly string[]): string[] {
  let keep = true;
  return args.filter((arg) => {
    const name = /^"?(-[^="]*)/.exec(arg)?.[1]?.replaceAll('_', '-');
    if (name !== undefined) keep = !PARENT_ONLY_OPTION.test(name) && !PARENT_ONLY_PREFIX.test(name);
    return keep;
  });
}
