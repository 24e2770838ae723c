// Each program in this folder is a small script that calls `launch` with its compiled module.
import { existsSync } from 'node:fs';

// Without a listener, Node.js answers SIGUSR1, which log rotation often sends, by opening its inspector. Anyone who
// connects to that port can run code in the process. `--inspect` still opens it.
process.on('SIGUSR1', () => undefined);

/** Calls `main` of a module under dist/src/ts/ with the command-line arguments. */
export async function launch(module) {
  const program = new URL(`../dist/src/ts/${module}`, import.meta.url);
  if (!existsSync(program)) {
    console.error('PhxQueue is not built yet; run: npm ci && npm run build');
    process.exitCode = 1;
    return;
  }
  const { main } = await import(program.href);
  await main(process.argv.slice(2));
}
