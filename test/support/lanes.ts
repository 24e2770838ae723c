/** AVA starts all tests of a file at once. Too many would starve each other until they reach their time limits. */

/** Returns a function that runs at most `count` tasks at a time, in the order of the calls. */
export function lanes(count: number): <Result>(task: () => Promise<Result>) => Promise<Result> {
  let free = count;
  const waiting: (() => void)[] = [];
  return async (task) => {
    if (free > 0) free -= 1;
    else await new Promise<void>((resolve) => waiting.push(resolve));
    try {
      return await task();
    } finally {
      const next = waiting.shift();
      if (next === undefined) free += 1;
      else next();
    }
  };
}
