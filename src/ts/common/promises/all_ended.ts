/** Like `Promise.all`, but it rejects only once all promises have settled, so no work continues after the failure. */
export async function allEnded<Result>(promises: readonly Promise<Result>[]): Promise<Result[]> {
  await Promise.allSettled(promises);
  return Promise.all(promises);
}
