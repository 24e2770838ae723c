/** A node loads this module with `--import`. On SIGUSR2, it prints the memory that its store's thread retains. */
import { getHeapCodeStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { isMainThread } from 'node:worker_threads';

if (isMainThread) {
  setFlagsFromString('--expose-gc');
  const collect: () => void = runInNewContext('gc');
  process.on('SIGUSR2', () => {
    // The second collection waits until the first has freed its buffers.
    collect();
    collect();
    const { heapUsed, external, rss } = process.memoryUsage();
    // The code that V8 compiles meanwhile does not grow with the messages.
    const { code_and_metadata_size, bytecode_and_metadata_size } = getHeapCodeStatistics();
    const retained_bytes = heapUsed + external - code_and_metadata_size - bytecode_and_metadata_size;
    console.log(JSON.stringify({ retained_bytes, rss_bytes: rss }));
  });
}
